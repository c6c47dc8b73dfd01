#!/bin/sh
# SPDX-License-Identifier: GPL-2.0-only
# Runs under conclave-local. $0 is the directory of the programs.
# shellcheck disable=SC2016 # The commands expand their own variables.
set -eu
PATH=$0:$PATH
cd "$CONCLAVE_LOCAL"

dlm_tool lock apps report sh -c 'echo $CONCLAVE_TOKEN >old; exec sleep 600' 2>said &
holder=$!
until test -s old; do
    kill -0 $holder || { cat said; exit 1; }
    sleep 0.1
done
echo '    $ dlm_tool lock apps report JOB &'
echo "    The job holds the lock, with the fencing token $(cat old)."

dlm_tool lock --timeout 120 apps report printenv CONCLAVE_TOKEN >new &
waiter=$!
dlm_tool lock --nonblock --conflict-exit-code 0 apps report false
echo '    $ dlm_tool lock apps report JOB &'
echo '    A second job waits.'

echo "    \$ conclave-local fail $holder"
conclave-local fail $holder
wait $waiter
wait $holder || test $? = 75
test "$(cat new)" -gt "$(cat old)"
echo "    The first job has lost the lock, and was ended. The second ran with token $(cat new)."
