#!/bin/sh
# SPDX-License-Identifier: MIT OR Apache-2.0
# `dlm_tool lock` on one node or on the stand-in, with deadlock detection. Another holds the lock "t".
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
lock --require-token apps a true
exits 64 lock -s --require-token apps a true
for n in $(seq 10); do lock -w 0.000001 apps "free$n" true; done
test "$(seq -f 'lock many%g EX' 200 | prlimit --nofile=32 console apps | grep -c granted)" = 200

if test -z "${CONCLAVE_LOCAL-}"; then
    exits 66 lock none a true
    CONCLAVE_RUNTIME_DIR=/none dlm_tool lock apps a -c 'test -z "$CONCLAVE_TOKEN"'
    exits 75 env CONCLAVE_RUNTIME_DIR=/none dlm_tool lock --require-token apps a true
    exits 66 nobody apps a true
    chgrp 65534 /dev/dlm_apps
    chmod 0660 /dev/dlm_apps
    nobody apps a printenv CONCLAVE_TOKEN
fi

# The lock outlives a killed wrapper, even if the command has not inherited it.
for option in -x -o; do
    exits 137 sh -c 'exec dlm_tool lock "$0" apps a -c "kill -KILL $$; read l <go"' "$option"
    exits 1 lock -w 0.5 apps a true
    echo >go
    lock apps a true
done

# A command does not outlive its watcher. Nor do the children that it starts while it is ended.
exits 75 lock apps a -c '
    for n in $(seq 100); do sleep 999 >&- 2>&- & test $n != 10 || kill -KILL $PPID; done; wait'
lock -w 20 apps a true
exits 75 lock --kill-after 0 apps a -c 'trap "" TERM; kill -KILL $PPID; sleep 999'

# A killed waiter leaves no request.
dlm_tool lock apps t touch never &
until waiter=$(pgrep -P $! dlm-lock-watch); do sleep 0.1; done
kill $!
exits 143 wait $!
while grep -qs 'State:.[RSD]' "/proc/$waiter/status"; do sleep 0.1; done

# It inherits nothing of the pipe to the watcher.
test "$(lock -o apps a ls /proc/self/fd)" = "$(ls /proc/self/fd)"
exits 1 lock apps a printenv CONCLAVE_WATCHER_FD

# A background process keeps the lock, except with -o. Its watcher keeps no pipe of the caller.
test "$(lock apps a -c 'cat go >/dev/null 2>&1 3>&- & echo done' 2>&1 3>&1 | tail -n 1)" = 'done'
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

# A script that traps SIGTERM finishes its step. Without a trap, the step is ended too.
step='sh -c "echo >ready; until test -e trapped; do sleep 0.1; done; touch finished"'
dlm_tool lock apps a -c "trap 'touch trapped' TERM; $step & wait; wait" &
read -r _ <ready
kill $!
wait $!
rm trapped finished
dlm_tool lock apps a -c "$step; true" &
read -r _ <ready
kill $!
exits 143 wait $!
lock -n apps a test ! -e finished

# Nested scripts that wait for each other are a deadlock, at any depth. Parallel steps are not.
nest() {
    first=$1 second=$2
    shift 2
    status=0
    lock apps "$first" "$@" sh -c "touch $first; until test -e $second; do sleep 0.1; done
        dlm_tool lock -w 60 apps $second true" || status=$?
    echo "$status" >>statuses
}
lock apps outer -c 'for step in 1 2; do
    dlm_tool lock apps turn -c "until test -e over; do sleep 0.1; done" || touch refused &
done; wait' &
parallel=$!
for middle in env 'dlm_tool lock -s apps middle'; do
    # shellcheck disable=SC2086 # The words of a command.
    nest x y $middle &
    # shellcheck disable=SC2086
    nest y x $middle
    wait $!
    test "$(sort statuses | xargs)" = '0 75'
    rm x y statuses
done
touch over
wait $parallel
test ! -e refused
