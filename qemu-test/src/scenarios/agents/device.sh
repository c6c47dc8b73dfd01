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
pdu) exec /lab/pdu /lab/outlet ;;
esac
