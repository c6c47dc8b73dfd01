#!/bin/sh
# SPDX-License-Identifier: GPL-2.0-only
# A SAN with $LUNS LUNs and two paths: `san scsi|nvme|tgt FUNCTION [ARGUMENT...]`.
# Path N leads to the address 10.99.N.4. On the hosts, the LUNs are /dev/lun1 and /dev/lun2.
# With $BACKING, any node can serve that device as its SCSI LUN.
# shellcheck disable=SC2086 # The variables hold numbers, and paths without spaces.
set -eu
protocol=$1
shift
luns=$(seq "${LUNS:-2}")
node=$(uname -n)
iqn=iqn.2026-01.org.conclave
nqn=nqn.2026-01.org.conclave
lio=/sys/kernel/config/target
nvmet=/sys/kernel/config/nvmet

# addresses ADDRESS: adds both paths to the interface that has this address.
addresses() {
	nic=$(ip -o address show to "$1" | cut -d' ' -f2)
	for path in 1 2; do ip address add "10.99.$path.${node#n}/24" dev "$nic"; done
	# The kernel's targets and initiators have lock inversions, and the tests stall I/O.
	sysctl -eq kernel.prove_locking=0 kernel.hung_task_timeout_secs=0
}

serve() {
	node=n4
	addresses "$1"
	for lun in $luns; do truncate -s 128M "/run/lun$lun"; done
	"serve_$protocol"
}

# LIO accepts writes on an unregistered path unless each path has its own portal group.
serve_scsi() {
	mkdir -p /etc/target/pr
	modprobe -a target_core_file iscsi_target_mod
	for lun in $luns; do
		disk=$lio/core/fileio_1/$lun
		mkdir -p $disk $lio/iscsi/$iqn:san/tpgt_1/lun/lun_$lun $lio/iscsi/$iqn:san/tpgt_2/lun/lun_$lun
		echo "fd_dev_name=${BACKING:-/run/lun$lun},fd_dev_size=134217728" >$disk/control
		printf 1234567%02d $lun >$disk/wwn/vpd_unit_serial
		echo 1 >$disk/enable
		for path in 1 2; do ln -s $disk $lio/iscsi/$iqn:san/tpgt_$path/lun/lun_$lun/disk; done
	done
	for path in 1 2; do
		group=$lio/iscsi/$iqn:san/tpgt_$path
		echo 0 >$group/attrib/authentication
		echo 1 >$group/attrib/generate_node_acls
		echo 0 >$group/attrib/demo_mode_write_protect
		up $path
	done
}

serve_tgt() {
	setsid tgtd -f >/run/tgtd.log 2>&1 &
	until tgtadm --mode system --op show; do sleep 0.2; done
	tgtadm --mode target --op new --tid 1 --targetname $iqn:san
	for lun in $luns; do
		tgtadm --mode logicalunit --op new --tid 1 --lun $lun --backing-store /run/lun$lun
	done
	tgtadm --mode target --op bind --tid 1 --initiator-address ALL
}

serve_nvme() {
	modprobe nvmet-tcp
	for lun in $luns; do
		disk=$nvmet/subsystems/$nqn:san/namespaces/$lun
		mkdir -p $disk
		echo /run/lun$lun >$disk/device_path
		echo 00000000-0000-4000-8000-00000000000$lun >$disk/device_uuid
		for flag in buffered_io resv_enable enable; do echo 1 >$disk/$flag; done
	done
	echo 1 >$nvmet/subsystems/$nqn:san/attr_allow_any_host
	for path in 1 2; do
		mkdir -p $nvmet/ports/$path
		for it in trtype=tcp adrfam=ipv4 traddr=10.99.$path.4 trsvcid=4420; do
			echo "${it#*=}" >"$nvmet/ports/$path/addr_${it%=*}"
		done
		up $path
	done
}

up() {
	if [ "$protocol" = nvme ]; then
		ln -s $nvmet/subsystems/$nqn:san "$nvmet/ports/$1/subsystems/"
	else
		echo 1 >"$lio/iscsi/$iqn:san/tpgt_$1/enable"
		mkdir "$lio/iscsi/$iqn:san/tpgt_$1/np/10.99.$1.4:3260"
	fi
}

down() {
	if [ "$protocol" = nvme ]; then
		rm "$nvmet/ports/$1/subsystems/"*
	else
		rmdir "$lio/iscsi/$iqn:san/tpgt_$1/np/"*
		echo 0 >"$lio/iscsi/$iqn:san/tpgt_$1/enable"
	fi
}

# The data stays, and all keys are lost.
restart() {
	down 1
	down 2
	if [ "$protocol" = nvme ]; then
		rmdir $nvmet/subsystems/$nqn:san/namespaces/*
	else
		rm $lio/iscsi/$iqn:san/tpgt_?/lun/*/disk
		rmdir $lio/iscsi/$iqn:san/tpgt_?/lun/* $lio/iscsi/$iqn:san/tpgt_? $lio/core/fileio_1/?
	fi
	"serve_$protocol"
}

attach() {
	addresses "$1"
	"attach_$protocol"
	until [ -b /dev/lun1 ] && [ -b /dev/lun2 ]; do sleep 0.2; done
}

# login PATH...
login() {
	modprobe -a sd_mod iscsi_tcp
	mkdir -p /run/lock/iscsi
	echo "InitiatorName=$iqn:$node" >/etc/iscsi/initiatorname.iscsi
	# As a daemon it needs System V IPC, which the kernel for benchmarks lacks.
	setsid iscsid -f >/run/iscsid.log 2>&1 &
	until grep -q @ISCSIADM /proc/net/unix; do sleep 0.2; done
	for path; do iscsiadm -m node -T $iqn:san -p 10.99.$path.4 -o new; done
	iscsiadm -m node --login
	until [ "$(find /dev -name 'sd*' | wc -l)" = $(($# * ${LUNS:-2})) ]; do sleep 0.2; done
}

# Only the first SCSI path, without multipathd.
attach_directly() {
	addresses "$1"
	login 1
	for lun in $luns; do ln -s "$(ls /sys/class/scsi_disk/*:$lun/device/block)" /dev/lun$lun; done
}

attach_scsi() {
	modprobe -a dm-multipath dm-service-time
	printf '%s\n' 'defaults {' 'reservation_key file' 'find_multipaths no' 'polling_interval 1' '}' \
		'overrides {' 'no_path_retry queue' 'path_grouping_policy multibus' 'path_checker tur' '}' \
		>/etc/multipath.conf
	/usr/lib/systemd/systemd-udevd --daemon >/run/udev.log 2>&1
	login 1 2
	udevadm settle
	setsid multipathd -d >/run/multipathd.log 2>&1 &
	for lun in $luns; do ln -s mapper/3600140512345670${lun}0000000000000000 /dev/lun$lun; done
}

attach_nvme() {
	modprobe nvme-tcp
	host=hostnqn=$nqn:$node,hostid=00000000-0000-4000-8000-00000000010${node#n}
	for path in 1 2; do
		target=transport=tcp,traddr=10.99.$path.4,trsvcid=4420,nqn=$nqn:san
		echo "$target,$host,reconnect_delay=1,nr_io_queues=1" >/dev/nvme-fabrics
	done
	for lun in $luns; do
		until file=$(grep -lx $lun /sys/block/nvme0n?/nsid); do sleep 0.2; done
		ln -s "$(basename "${file%/*}")" /dev/lun$lun
	done
}

# Writes a counter to a preallocated image, and now and then grows a thin one.
guest() {
	exec python3 -uc '
import itertools, mmap, os, sys, time
flags = os.O_RDWR | os.O_CREAT | os.O_DIRECT | os.O_DSYNC
full, thin = (os.open(sys.argv[1] + end, flags) for end in ("", ".thin"))
block = mmap.mmap(-1, 4096)
for count in itertools.count(1):
    block[:16] = b"%16d" % count
    try:
        os.pwrite(full, block, 0)
        if count % 50 == 0:
            os.pwrite(thin, block, count * 4096)
        print(count)
    except OSError as error:
        print(error, file=open("/run/failed", "a"), flush=True)
    time.sleep(0.1)' "$1"
}

"$@"
