#!/bin/sh
# SPDX-License-Identifier: GPL-2.0-only
# pdu OUTLET: an APC MasterSwitch on 127.0.0.1. It runs `OUTLET get|off|on N` for outlet N.
CONTROL=.1.3.6.1.4.1.318.1.1.4.4.2.1.3
if [ $# = 1 ]; then
	# Unlike those of `pass`, these answers are not cached.
	printf '%s\n' 'rwcommunity private 127.0.0.1' "pass_persist $CONTROL $0 $1 hook" >"$0.conf"
	MIBS='' exec snmpd -f -Le -C -c "$0.conf" udp:127.0.0.1:161
fi
# The control of an outlet is 1 for on, and 2 for off.
while read -r request; do
	[ -n "$request" ] || continue
	[ "$request" = PING ] || read -r oid
	case $request in
	PING) echo PONG ;;
	get)
		printf '%s\n' "$oid" integer
		[ "$("$1" get "${oid##*.}")" = on ] && echo 1 || echo 2
		;;
	set)
		read -r _ value
		if [ "$value" = 1 ]; then "$1" on "${oid##*.}"; else "$1" off "${oid##*.}"; fi
		echo DONE
		;;
	*) echo NONE ;;
	esac
done
