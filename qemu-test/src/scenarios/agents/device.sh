#!/bin/sh
# SPDX-License-Identifier: GPL-2.0-only
# device ipmi|redfish|pdu: serves /lab/outlet on 127.0.0.1. The other forms are the servers' hooks.
case $1 in
ipmi) exec ipmi_sim -n -c /lab/lan.conf -f /lab/bmc.emu -s /lab/bmc-state ;;
chassis)
	case "$2 $3 $4" in
	"get power ") [ "$(/lab/outlet get)" = on ] && echo power:1 || echo power:0 ;;
	"set power 0") /lab/outlet off ;;
	"set power 1") /lab/outlet on ;;
	esac
	;;
redfish)
	openssl req -x509 -newkey ed25519 -nodes -subj /CN=bmc -keyout /lab/redfish.pem -out /lab/cert
	cat /lab/cert >>/lab/redfish.pem
	exec python3 /lab/redfish.py
	;;
pdu)
	# The control of outlet 3 of an APC MasterSwitch, which is 1 for on and 2 for off.
	printf '%s\n' 'rwcommunity private 127.0.0.1' \
		'pass_persist .1.3.6.1.4.1.318.1.1.4.4.2.1.3.3 /lab/device control' >/lab/snmpd.conf
	MIBS='' exec snmpd -f -Le -C -c /lab/snmpd.conf udp:127.0.0.1:161
	;;
control)
	# Unlike those of `pass`, these answers are not cached.
	while read -r request; do
		[ -n "$request" ] || continue
		[ "$request" = PING ] || read -r oid
		case $request in
		PING) echo PONG ;;
		get)
			printf '%s\n' "$oid" integer
			[ "$(/lab/outlet get)" = on ] && echo 1 || echo 2
			;;
		set)
			read -r _ value
			if [ "$value" = 1 ]; then /lab/outlet on; else /lab/outlet off; fi
			echo DONE
			;;
		*) echo NONE ;;
		esac
	done
	;;
esac
