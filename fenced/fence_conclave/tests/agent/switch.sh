#!/bin/sh
# SPDX-License-Identifier: GPL-2.0-only
# A fence agent that records each reset, and succeeds when the test releases it.
while IFS='=' read -r name value; do
    case $name in
    action) action=$value ;;
    plug) plug=$value ;;
    directory) directory=$value ;;
    esac
done
[ "$action" = reboot ] || exit 1
echo "$plug" >>"$directory/resets"
for _ in $(seq 600); do
    [ -e "$directory/released" ] && exit 0
    [ -d "$directory" ] || break
    sleep 0.05
done
exit 1
