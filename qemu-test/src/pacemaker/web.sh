#!/bin/sh
# SPDX-License-Identifier: GPL-2.0-only
# An OCF agent for a web server whose page names the node. Stopping fails if /run/web.stuck exists.
set -e
case $1 in
start)
	hostname >"${OCF_RESKEY_root:?}/index.html"
	/opt/busybox httpd -h "$OCF_RESKEY_root" ;;
stop)
	[ ! -e /run/web.stuck ]
	start-stop-daemon --stop --oknodo --retry 10 --name busybox ;;
monitor) pidof busybox || exit 7 ;;
meta-data)
	echo '<resource-agent name="web"><version>1.1</version><parameters/><actions/></resource-agent>' ;;
*) exit 3 ;;
esac
