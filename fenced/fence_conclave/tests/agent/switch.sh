#!/bin/sh
# SPDX-License-Identifier: GPL-2.0-only
# A fence agent that records each reset, and succeeds when the test releases it.
if [ "$*" = '-o metadata' ]; then
    echo '<resource-agent><parameter name="plug"/><parameter name="directory"/>
        <parameter name="password"/><action name="reboot"/></resource-agent>'
    exit 0
fi
while IFS='=' read -r name value; do
    case $name in
    action) action=$value ;;
    plug) plug=$value ;;
    directory) directory=$value ;;
    password) password=$value ;;
    esac
done
[ "$action" = reboot ] || exit 1
echo "$plug" >>"$directory/resets"
if [ -e "$directory/broken" ]; then
    echo "cannot log in with $password" >&2
    exit 1
fi
for _ in $(seq 600); do
    [ -e "$directory/released" ] && exit 0
    [ -d "$directory" ] || break
    sleep 0.05
done
exit 1
