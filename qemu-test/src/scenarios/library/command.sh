#!/bin/sh
# SPDX-License-Identifier: GPL-2.0-only
# `dlm_tool lock` on one node. Another node holds the lock "t".
# shellcheck disable=SC2016 # The commands expand their own variables.
set -eux
cd "$(mktemp -d)"
mkfifo ready go

lock() { dlm_tool lock "$@"; }
nobody() { setpriv --reuid 65534 --regid 65534 --clear-groups dlm_tool lock "$@"; }
exits() {
    expected=$1 status=0
    shift
    "$@" || status=$?
    test "$status" = "$expected"
}

exits 7 lock apps a -- sh -c 'exit 7'
exits 7 env --ignore-signal=CHLD dlm_tool lock apps a -c 'exit 7'
exits 143 lock -e apps a -c 'kill $$'
exits 69 lock apps a /none
exits 69 lock -F apps a /none
exits 66 lock none a true
exits 64 lock apps "$(printf %065d 0)" true
exits 1 lock -n apps t true
exits 1 lock -w 0 apps t true
exits 9 lock -w 0.1 -E 9 apps t true
lock -s apps a dlm_tool lock -sn apps a true
exits 1 lock -s apps a dlm_tool lock -s -xn apps a true
exits 1 lock -F apps a dlm_tool lock -n apps a true
lock --verbose apps a true | grep 'getting the lock took'
test "$(echo input | lock apps a cat)" = input

test "$(lock apps a printenv CONCLAVE_TOKEN)" -lt "$(lock -n apps a printenv CONCLAVE_TOKEN)"
lock apps a dlm_tool lock -s apps b -c 'test -z "$CONCLAVE_TOKEN"'
CONCLAVE_RUNTIME_DIR=/none dlm_tool lock apps a -c 'test -z "$CONCLAVE_TOKEN"'

exits 66 nobody apps a true
chgrp 65534 /dev/dlm_apps
chmod 0660 /dev/dlm_apps
nobody apps a printenv CONCLAVE_TOKEN
seq -f 'lock many%g EX' 20 | prlimit --nofile=16 /opt/conclave/examples/console apps | grep ulimit

# The lock outlives a killed wrapper, even if the command has not inherited it.
for option in -x -o; do
    # With real-time priority, the command can kill the wrapper before that runs again.
    exits 137 chrt -f 1 taskset 1 dlm_tool lock "$option" apps a -c 'kill -KILL $PPID; read l <go'
    exits 1 lock -w 0.5 apps a true
    echo >go
    lock apps a true
done

# A command does not outlive its watcher. Nor do the children that it starts while it is ended.
exits 75 lock apps a -c 'watcher=$(pgrep -P $PPID -f ^dlm_tool-watcher)
    for n in $(seq 100); do sleep 999 >&- 2>&- & test $n != 10 || kill -KILL $watcher; done; wait'
lock -w 20 apps a true
exits 75 lock --kill-after 0 apps a -c 'trap "" TERM
    pkill -KILL -P $PPID -f ^dlm_tool-watcher; sleep 999'

# It inherits nothing of the pipe to the watcher.
test "$(lock -o apps a ls /proc/self/fd)" = "$(ls /proc/self/fd)"
exits 1 lock apps a printenv CONCLAVE_WATCHER_FD

# A background process keeps the lock, except with -o.
lock apps a -c 'cat go &'
exits 1 lock -n apps a true
echo >go
lock -o apps a -c 'cat go &'
lock -n apps a true
echo >go

# SIGTERM arrives once, whether it is sent to the wrapper or to its process group.
for group in '' -; do
    setsid dlm_tool lock apps a -c 'trap "echo TERM; stop=1" TERM; echo >ready
        until test "$stop"; do sleep 0.1; done; sleep 1.5; exit 7' >signals &
    read -r _ <ready
    until grep -q 'SigBlk.*4000$' /proc/$!/status; do sleep 0.1; done
    kill -TERM "$group$!"
    exits 7 wait $!
    test "$(cat signals)" = TERM
done
