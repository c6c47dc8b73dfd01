# SPDX-License-Identifier: GPL-2.0-only
# A line for each program, and for each thread of the kernel that cannot be interrupted: its state,
# the number of its system call, where in the kernel it waits, and the signals it has not taken.
# The shell's `read` would make a system call for each byte, which is too slow on a busy node.
set -- /proc/[0-9]*/syscall /proc/[0-9]*/wchan /proc/[0-9]*/status
grep -s '' "$@" | awk -F '[/: \t]+' -v own=$$ '
$4 != "status" { value[$3, $4] = $5; next }
{ value[$3, $5] = $6 }
$5 == "Name" { value[$3, $5] = substr($0, index($0, "\t") + 1) }
$5 == "ShdPnd" && $3 != own && (value[$3, "Kthread"] != 1 || value[$3, "State"] == "D") {
    print $3, value[$3, "Name"], "state=" value[$3, "State"], "call=" value[$3, "syscall"],
        "wchan=" value[$3, "wchan"], "pending=" $6
}'
