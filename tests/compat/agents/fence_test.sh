#!/bin/sh
# SPDX-License-Identifier: GPL-2.0-only
#
# A fence agent without a device, linked as fence_power and fence_fabric. It succeeds, except for
# the plug "broken". An agent without the action reboot is a fabric agent.
case "$0" in *fence_power) reboot='<action name="reboot"/>' ;; *) reboot= ;; esac
case "$*" in *metadata)
	echo "<resource-agent name=\"test\"><parameters>
<parameter name=\"ip\"/><parameter name=\"plug\"/></parameters>
<actions><action name=\"on\"/><action name=\"off\"/>$reboot</actions></resource-agent>"
	exit 0 ;;
esac
case "$(cat)" in *plug=broken*) exit 1 ;; esac
