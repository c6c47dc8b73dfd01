#!/bin/sh
# SPDX-License-Identifier: GPL-2.0-only
# The fence agent of the nemesis. Like a real device, it accepts a command and acts later: the
# nemesis carries out the file request-PLUG, and keeps the file off-PLUG while the outlet is off.
action=${2-}
[ -n "$action" ] || while IFS='=' read -r key value; do
    case $key in
    action) action=$value ;;
    plug) plug=$value ;;
    esac
done
cd "$(dirname "$0")" || exit 1
case $action in
metadata)
    echo '<resource-agent name="agent"><parameters><parameter name="plug"/></parameters><actions>'
    printf '<action name="%s"/>' off on status reboot monitor metadata
    echo '</actions></resource-agent>'
    ;;
off | on) echo "$action" >"request-$plug.$$" && mv "request-$plug.$$" "request-$plug" ;;
status) [ ! -e "off-$plug" ] || exit 2 ;;
reboot) exit 1 ;;
esac
