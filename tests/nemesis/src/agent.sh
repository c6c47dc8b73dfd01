#!/bin/sh
# SPDX-License-Identifier: GPL-2.0-only
# The fence agent of the nemesis, which removes the request when it has cut the power.
action=${2-}
[ -n "$action" ] || while IFS='=' read -r key value; do
    case $key in
    action) action=$value ;;
    plug) request=$(dirname "$0")/reset-$value ;;
    esac
done
case $action in
metadata)
    echo '<resource-agent name="agent"><parameters><parameter name="plug"/></parameters><actions>'
    printf '<action name="%s"/>' reboot monitor metadata
    echo '</actions></resource-agent>'
    ;;
reboot)
    : >"$request"
    for _ in $(seq 100); do [ ! -e "$request" ] || sleep 0.1; done
    [ ! -e "$request" ]
    ;;
esac
