#!/bin/sh
# SPDX-License-Identifier: GPL-2.0-only
# A fence agent with the habits of many: /lab/habit says which one it has now. What it is asked is
# in /lab/asked, what it does to a machine in /lab/power.
case "$*" in *metadata*) cat /lab/metadata.xml; exit 0 ;; esac
options=$(cat)
get() { echo "$options" | sed -n "s/^$1=//p"; }
plug=$(get plug) action=$(get action) feed=$(get feed)
habit=$(cat /lab/habit)

# All other habits are those of "off".
case $habit:$action in
feeds:* | *:off) ;;
*:status) test "$plug" = n9 -o -e /lab/$plug/cmand.pid && exit 0 || exit 2 ;;
*) exit 0 ;;
esac
echo "$habit $action $plug$feed" >>/lab/asked

case $habit in
hangs) sleep 1000 ;;
deaf)
	trap '' TERM INT HUP
	while :; do sleep 1000; done
	;;
child)
	# Keeps the output open, and has a process group of its own.
	sleep 1000 &
	/lab/off $plug
	;;
loud)
	dd if=/dev/zero bs=1M count=60 2>/dev/null
	/lab/off $plug
	;;
lies) ;;
slow)
	sleep 1
	/lab/off $plug
	;;
fails-first)
	test -e /lab/failed || { touch /lab/failed; echo "try again" >&2; exit 1; }
	/lab/off $plug
	;;
leaks)
	echo "options read: $options" >&2
	exit 1
	;;
late)
	touch /lab/begun
	sleep 1000
	/lab/off $plug
	;;
prompt) /lab/off $plug ;;
feeds)
	# The machine has power while one of its two feeds has.
	case $action in
	off)
		touch /lab/$plug.$feed.off
		! test -e /lab/$plug.a.off -a -e /lab/$plug.b.off || /lab/off $plug
		;;
	on) rm -f /lab/$plug.$feed.off ;;
	status) ! test -e /lab/$plug.$feed.off || exit 2 ;;
	esac
	;;
*) exit 1 ;;
esac
exit 0
