#!/bin/sh
# SPDX-License-Identifier: GPL-2.0-only
# boot.sh NAME HOME ROOT: becomes a node's systemd, in new namespaces. HOME/disk/NAME is its disk.
set -eu
disk=$2/disk/$1
units=$(cat "$2/$1.units")
mkdir -p "$disk/work" "$disk/root"
mount -t overlay -o "lowerdir=$2/programs:$3,upperdir=$disk/files,workdir=$disk/work" none "$disk/root"
cd "$disk/root"
echo "$1" >etc/hostname
mount --bind "$disk/corosync" etc/corosync

mkdir -p power
mount --bind "$2/power" power

# Only the journal and the units that HOME/NAME.units lists start.
rm -rf usr/lib/systemd/system/*.target.wants usr/lib/systemd/system-generators \
	usr/lib/systemd/system/tmp.mount usr/lib/systemd/system/systemd-tmpfiles-* \
	etc/systemd/system/*.target.wants etc/systemd/system/*.requires
mkdir -p usr/lib/systemd/system/multi-user.target.wants old
for unit in systemd-journald $units; do
	ln -s "../$unit.service" usr/lib/systemd/system/multi-user.target.wants
done
printf '[Journal]\nReadKMsg=no\nAudit=\n' >etc/systemd/journald.conf

# The node can change nothing of the host's kernel.
mount -t proc proc proc
mount --bind -o ro proc/sys proc/sys
[ ! -e proc/sysrq-trigger ] || mount --bind /dev/null proc/sysrq-trigger
for directory in sys dev run; do mount -t tmpfs -o mode=755 none $directory; done
cat /proc/sys/kernel/random/uuid >run/boot_id
mount --bind run/boot_id proc/sys/kernel/random/boot_id
mkdir -p sys/fs/cgroup dev/shm dev/pts
mount -t cgroup2 none sys/fs/cgroup
mount -t devpts -o newinstance none dev/pts
ln -s pts/ptmx dev/ptmx
cp -a /dev/null /dev/zero /dev/full /dev/random /dev/urandom dev
pivot_root . old
cd /
umount -l /old
mount --make-rshared /
echo ready
exec env -i container=lab /usr/bin/setpriv \
	--bounding-set -sys_boot,-sys_module,-sys_time,-sys_rawio,-sys_nice,-sys_resource,-syslog,-mknod \
	/usr/lib/systemd/systemd --unit=multi-user.target
