#!/bin/sh
# SPDX-License-Identifier: GPL-2.0-only
#
# Stands in for the stock agents that cluster.toml(5) uses, and only prints metadata. It lists the
# options that matter there, required or not as in fence-agents.
case "$0" in
*fence_apc_snmp) required='ip plug' optional='community' ;;
*fence_ipmilan) required='' optional='ip lanplus password plug port_as_ip username' ;;
*) exit 1 ;;
esac
[ "$*" = '-o metadata' ] || exit 1

echo '<resource-agent><parameters>'
for name in $required; do echo "<parameter name='$name' required='1'/>"; done
for name in $optional; do echo "<parameter name='$name'/>"; done
echo '</parameters><actions>'
for name in on off reboot status monitor; do echo "<action name='$name'/>"; done
echo '</actions></resource-agent>'
