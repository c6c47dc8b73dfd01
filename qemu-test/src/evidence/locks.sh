# SPDX-License-Identifier: GPL-2.0-only
# The DLM's locks, GFS2's glocks, and the stacks of the tasks that cannot be interrupted.
cd /sys/kernel/debug && grep -s '' dlm/*_locks dlm/*_waiters gfs2/*/glocks
for status in $(grep -ls '^State:.D' /proc/[0-9]*/status); do
    grep -H '' "${status%status}stack"
done
