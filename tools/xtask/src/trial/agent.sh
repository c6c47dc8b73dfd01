#!/bin/sh
# SPDX-License-Identifier: GPL-2.0-only
# Fence agent of `cargo xtask try`. A node is a process group, whose id is in the file NODE/power
# beside this script while the node is on. Fencing kills the group and waits until it is gone.
if [ "$*" = "-o metadata" ]; then
	echo '<resource-agent name="fence_try">
<parameters><parameter name="plug"/></parameters>
<actions><action name="reboot"/><action name="off"/><action name="status"/>
<action name="on"/><action name="metadata"/></actions></resource-agent>'
	exit
fi

action='' plug=''
while IFS='=' read -r name value; do
	case $name in
	action) action=$value ;;
	plug) plug=$value ;;
	esac
done
if [ -z "$plug" ] || [ ! -d "${0%/*}/$plug" ]; then
	echo "there is no node '$plug'" >&2
	exit 1
fi
power=${0%/*}/$plug/power

case $action in
status) [ -e "$power" ] || exit 2 ;;
on) ;; # The user starts a node again.
reboot | off)
	[ -e "$power" ] || exit 0
	read -r group <"$power" || exit 1
	kill -9 "-$group" 2>/dev/null
	polls=0
	while kill -0 "-$group" 2>/dev/null; do
		if [ $((polls += 1)) -gt 600 ]; then
			echo "the processes of $plug do not exit" >&2
			exit 1
		fi
		sleep 0.05
	done
	rm -f "$power"
	;;
*)
	echo "unknown action '$action'" >&2
	exit 1
	;;
esac
