#!/bin/sh
# SPDX-License-Identifier: GPL-2.0-only
# What an operator sees of commands under `dlm_tool lock`, and what a leave does to them.
# shellcheck disable=SC2016 # The commands expand their own variables.
set -eux
cd "$(mktemp -d)"
await() { until eval "$*"; do sleep 0.1; done; }

# The report names the background process that keeps a lock. This lockspace breaks no deadlock.
dlm_tool join jobs
dlm_tool lock jobs a -c 'sleep 999 >/dev/null 2>&1 & echo $! >background'
dlm_tool lock jobs a true &
await 'dlm_tool blockers jobs | grep "pid $(cat background) (sleep)"'
kill $!

cross() {
    dlm_tool lock jobs "$1" -c "touch $1; until test -e $2; do sleep 0.1; done
        dlm_tool lock jobs $2 true"
}
cross x y &
cross y x &
await 'dlm_tool blockers jobs | grep deadlock'

# A leave waits for a command that ignores SIGTERM, and ends all processes that have a lock.
dlm_tool lock --kill-after 2 jobs b -c 'trap "" TERM; (sleep 999 & echo $! >orphan)
    echo $$ >stubborn; exec sleep 999' &
await test -s stubborn
# One that only undoes a second join ends nothing.
dlm_tool join jobs
dlm_tool leave jobs
test -e "/proc/$(cat background)/exe"
dlm_tool leave jobs
for process in background orphan stubborn; do
    test ! -e "/proc/$(cat $process)/exe"
done
test ! -e /dev/.dlm_jobs

# It is refused while a program runs that nothing ends.
dlm_tool join jobs
dlm_tool lock -F jobs a -c 'touch unwatched; exec env -i sleep 999' &
await test -e unwatched
dlm_tool --timeout 2 leave jobs 2>&1 | grep "end the processes $!"
dlm_tool lock -n -E 0 jobs a false
kill $!
wait $! || true
dlm_tool leave jobs
