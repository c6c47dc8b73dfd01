#!/bin/sh
# SPDX-License-Identifier: GPL-2.0-only
# Enables diskless sbd on a node. sbd exits when it cannot reboot the machine, and the power switch
# then stands in for the watchdog.
set -eu
cat >/etc/default/sbd <<END
SBD_WATCHDOG_DEV=/dev/null
SBD_WATCHDOG_TIMEOUT=5
SBD_MOVE_TO_ROOT_CGROUP=no
SBD_SYNC_RESOURCE_STARTUP=yes
END
cd /etc/systemd/system
mkdir -p sbd.service.d corosync.service.d
cat >sbd.service.d/watchdog.conf <<END
[Service]
KillSignal=SIGKILL
ExecStopPost=/bin/touch /power/%H
END
# A boot removes the links of "systemctl enable".
printf '[Unit]\nRequires=sbd.service\n' >corosync.service.d/sbd.conf
systemctl daemon-reload
