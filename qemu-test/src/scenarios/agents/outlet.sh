#!/bin/sh
# SPDX-License-Identifier: GPL-2.0-only
# outlet get|off|on: the power of the lab's n3, behind whichever protocol a device speaks.
# /lab/fault names the device's fault. The scenario boots the machine.
cut() {
	# A client repeats a command whose answer is slow.
	flock /lab/outlet.lock sh -c '[ "$(cat /lab/outlet.state)" = on ] || exit 0
		/lab/off n3
		echo off >/lab/outlet.state'
}
case $1:$(cat /lab/fault) in
get:*) cat /lab/outlet.state ;;
off:late) (sleep 4 && cut) </dev/null >/dev/null 2>&1 & ;;
off:slow) sleep 0.8 && cut ;;
off:*) cut ;;
on:dead) ;;
on:slow) (sleep 4 && echo on >/lab/outlet.state) </dev/null >/dev/null 2>&1 & ;;
on:*) echo on >/lab/outlet.state ;;
esac
