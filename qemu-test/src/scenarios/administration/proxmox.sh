# SPDX-License-Identifier: GPL-2.0-only
# The calls of Proxmox's pvecm, for proxmox.txt. cpgfs stands in for pmxcfs.

# conf VERSION ID...: a corosync.conf as pvecm writes it, with a token that suits a busy host.
conf() {
	printf 'logging {\n  debug: off\n  to_syslog: yes\n}\n\nnodelist {\n'
	version=$1; shift
	for id; do
		printf '  node {\n    name: n%s\n    nodeid: %s\n    quorum_votes: 1\n' "$id" "$id"
		printf '    ring0_addr: %s\n  }\n' "$(getent hosts "n$id" | cut -d' ' -f1)"
	done
	printf '}\n\nquorum {\n  provider: corosync_votequorum\n}\n\ntotem {\n  cluster_name: pve\n'
	printf '  config_version: %s\n  interface {\n    linknumber: 0\n  }\n' "$version"
	printf '  ip_version: ipv4-6\n  link_mode: passive\n  secauth: on\n  token: 10000\n'
	printf '  version: 2\n}\n'
}

start_fs() {
	: >/run/cpgfs
	systemd-run --unit cpgfs -p StandardOutput=append:/run/cpgfs /opt/conclave/clients/cpgfs "$1"
}

# says NODE PATTERN: waits until the last line of cpgfs there matches.
says() {
	ssh "$1" "for _ in \$(seq 300); do
		tail -n 1 /run/cpgfs | grep -x '$2' && exit; grep failed /run/cpgfs && break; sleep 1
	done; cat /run/cpgfs; exit 1"
}

# propose "NODE..." VERSION ID...: these nodes reload a new file at the same time.
propose() {
	members=$1; shift
	conf "$@" >/run/proposal
	for node in $members; do ssh "$node" 'echo proposed >>/run/cpgfs'; done
	systemctl kill --kill-whom main --signal HUP cpgfs
	for node in $members; do
		says "$node" 'reloaded.*' | grep 'reloaded 0' || ! ssh "$node" cat /run/cpgfs || return
	done
}

# Succeeds if a start of corosync.service ends, with a failure, while cmand keeps failing.
fails_without_cmand() {
	[ -e /etc/systemd/system/cmand-prepare.service ] || return 0
	cd /run/systemd/system && mkdir -p cmand.service.d corosync.service.d || return
	printf '[Service]\nExecStart=\nExecStart=/bin/false\n' >cmand.service.d/broken.conf
	printf '[Service]\nTimeoutStartSec=10\n' >corosync.service.d/broken.conf
	systemctl daemon-reload
	timeout 120 systemctl start corosync && return 1
	[ $? = 1 ] && rm ./*.service.d/broken.conf && systemctl stop cmand && systemctl daemon-reload
}

join() {
	scp n1:/etc/corosync/authkey n1:/etc/corosync/corosync.conf /etc/corosync &&
		systemctl start corosync
}
