#!/bin/sh
# SPDX-License-Identifier: GPL-2.0-only
# The fence agent of the nemesis. Like a stock agent, it sends a command and polls until the device
# has acted: the nemesis carries out the file request-PLUG, and keeps the file off-PLUG while the
# outlet is off. With the option faulty, it obeys the files slow-PLUG and moved-PLUG.
action=${2-}
[ -n "$action" ] || while IFS='=' read -r key value; do
    case $key in
    action) action=$value ;;
    plug) plug=$value ;;
    faulty) faulty=$value ;;
    esac
done
cd "$(dirname "$0")" || exit 1
if [ "$action" = metadata ]; then
    echo '<resource-agent name="agent"><parameters>'
    printf '<parameter name="%s"/>' plug faulty
    echo '</parameters><actions>'
    printf '<action name="%s"/>' off on status reboot monitor metadata
    echo '</actions></resource-agent>'
    exit
fi
if [ -n "${faulty-}" ]; then
    [ ! -e "slow-$plug" ] || sleep 2.6
    # The device knows only an old definition of the guest, which is always off.
    if [ -e "moved-$plug" ]; then
        [ "$action" != status ] || exit 2
        exit
    fi
fi
request() { echo "$action" >"request-$plug.$$" && mv "request-$plug.$$" "request-$plug"; }
case $action in
off)
    rm -f "was-off-$plug"
    request
    # fenced kills an agent at its timeout.
    until [ -e "was-off-$plug" ]; do sleep 0.05; done
    ;;
on) request ;;
status) [ ! -e "off-$plug" ] || exit 2 ;;
reboot) exit 1 ;;
esac
