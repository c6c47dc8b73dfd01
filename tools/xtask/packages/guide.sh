# SPDX-License-Identifier: GPL-2.0-only
# Follows docs/guide.md in three containers with a systemd each: the commands come out of the
# document. It ends before the file system, which needs a kernel of the nodes' own.
#
#   $1 root of Debian with systemd   $2 the packages   $3 the document   $4 a place for copies of $1
#
# To be called as root, in mount, process and network namespaces of its own; all ends with it.
root=$1 packages=$2 guide=$3 place=$4
nodes="1 2 3"

# PID 1 of a node and everything below it: $1 number, $2 root, $3 packages, $4 copy of the root.
node='
	mount -t tmpfs tmpfs "$4"
	mkdir "$4/upper" "$4/work" "$4/root"
	mount -t overlay overlay -o "lowerdir=$2,upperdir=$4/upper,workdir=$4/work" "$4/root"
	cp "$3"/conclave*.deb "$4/root/root"
	cd "$4/root"
	hostname "n$1"
	echo "n$1" >etc/hostname
	: >etc/machine-id
	mount -t proc proc proc
	mount -t sysfs sysfs sys
	mount -t cgroup2 cgroup2 sys/fs/cgroup
	mount -t tmpfs tmpfs run
	mount -t tmpfs tmpfs tmp
	mount -t tmpfs -o mode=755 tmpfs dev
	mkdir dev/pts dev/shm dev/mqueue dev/hugepages
	mount -t devpts -o newinstance,ptmxmode=666 devpts dev/pts
	for device in null zero full random urandom tty; do
		: >dev/$device
		mount --bind /dev/$device dev/$device
	done
	ln -s pts/ptmx dev/ptmx
	ln -s /proc/self/fd dev/fd
	: >dev/console
	mount --make-rprivate /
	mkdir old
	pivot_root . old
	umount -l /old
	rmdir /old
	mount --make-rshared /
	exec env -i container=guide PATH=/usr/sbin:/usr/bin /usr/lib/systemd/systemd \
		--unit=multi-user.target --log-target=journal'

end() {
	status=$?
	trap - EXIT
	kill -KILL $(cat "$place"/*.pid) 2>/dev/null || :
	wait
	# Empty ones only: what is left in a group is no business of this script.
	find "$place"/groups/conclave-guide-* -depth -type d -exec rmdir {} + 2>/dev/null || :
	exit $status
}

# on NODE COMMAND: as root's shell there.
on() {
	nsenter --target "$(cat "$place/$1.pid")" --mount --uts --ipc --net --pid --cgroup \
		env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin HOME=/root DEBIAN_FRONTEND=noninteractive \
		sh -euc "cd; $2"
}

# The containers have no ssh, so `cman_tool init` writes a folder, as docs/changes.md describes.
init() {
	on n1 'for id in 1 2 3; do echo "10.77.1.$id n$id"; done >/etc/hosts'
	on n1 "$1 --output folder"
	for one in n1 n2 n3; do
		on n1 'tar c -C folder .' | on $one 'tar x -C /etc/cluster; cman_tool config check'
		on $one 'systemctl enable --now cmand'
	done
	on n1 'until [ "$(cman_tool nodes | grep -c " M ")" = 3 ]; do sleep 0.2; done'
	for one in n1 n2 n3; do
		on $one 'systemctl enable --now fenced'
	done
}

mkdir -p "$place/groups"
mount -t tmpfs tmpfs /run
mkdir /run/netns
mount -t cgroup2 cgroup2 "$place/groups"
rm -f "$place"/*.pid
trap end EXIT
ip link add switch type bridge
ip link set switch up
for id in $nodes; do
	ip netns add "n$id"
	ip link add "port$id" type veth peer name e0 netns "n$id"
	ip link set "port$id" master switch up
	ip -n "n$id" address add "10.77.1.$id/24" dev e0
	ip -n "n$id" link set e0 up
	ip -n "n$id" link set lo up
	mkdir -p "$place/n$id" "$place/groups/conclave-guide-n$id"
	sh -euc 'echo $$ >"$1/cgroup.procs"; shift; exec "$@"' sh "$place/groups/conclave-guide-n$id" \
		ip netns exec "n$id" unshare --mount --pid --uts --ipc --cgroup --fork --kill-child \
		sh -euc "$node" sh "$id" "$root" "$packages" "$place/n$id" &
	# The child of unshare is PID 1 there.
	until pgrep --parent $! >"$place/n$id.pid"; do sleep 0.1; done
done
for id in $nodes; do
	until on "n$id" 'systemctl is-active multi-user.target' 2>/dev/null; do sleep 0.2; done
done

sed -nE 's/^(all|n[0-9]+)# /\1 /p' "$guide" >"$place/steps"
while read -r who line <&3; do
	case $line in
	"cman_tool init "*) init "$line"; break ;;
	# The containers have no package archive.
	"apt install "*) line="apt install -y ./conclave_*.deb ./conclave-base_*.deb" ;;
	esac
	[ "$who" != all ] || who="n1 n2 n3"
	for one in $who; do
		echo "$one# $line"
		on "$one" "$line"
	done
done 3<"$place/steps"
on n1 'until fence_tool ls | grep -q "victim count  0"; do sleep 0.2; done'
on n1 'cman_tool status; cman_tool nodes; fence_tool ls'
# An upgrade restarts no daemon: that could have a node reset.
on n1 'before=$(systemctl show -P MainPID cmand fenced)
	dpkg -i /root/conclave_*.deb /root/conclave-base_*.deb
	[ "$(systemctl show -P MainPID cmand fenced)" = "$before" ]'
# The daemons see mounts of their own; one that stayed there would keep a file system in use.
on n1 'mkdir /srv/x; mount -t tmpfs x /srv/x; systemctl restart fenced
	mounts=/proc/$(systemctl show -P MainPID fenced)/mountinfo
	grep -q " /srv/x " "$mounts"; umount /srv/x
	[ "$(grep -c " /srv/x " "$mounts")" = 0 ]'
# groupd as corosync.service, with stand-ins for Debian's units.
on n3 'mkdir -p /etc/corosync; echo original >/etc/corosync/corosync.conf
	cd /etc/systemd/system
	printf "[Service]\nExecStart=false\nExecStop=false\n" >corosync.service
	printf "[Unit]\nRequires=corosync.service\nAfter=corosync.service\n" >pacemaker.service
	printf "[Service]\nExecStart=sleep infinity\n" >>pacemaker.service
	mkdir corosync.service.d
	ln -s /usr/lib/systemd/system/groupd.service corosync.service.d/conclave.conf
	systemctl daemon-reload; systemctl start pacemaker
	grep "Updated by groupd" /etc/corosync/corosync.conf'
crash='pid() { systemctl show -P MainPID $1; }
	# crash UNIT SURVIVOR
	crash() {
		old=$(pid $1) survivor=$(pid $2)
		kill -KILL $old
		until [ $(pid $1) != $old ] && systemctl -q is-active $1; do sleep 0.2; done
		[ $(pid $2) = $survivor ]
	}'
on n3 "$crash; crash corosync pacemaker"
on n1 'fence_tool ls | grep "victim count  0"'
for id in 1 2; do
	on "n$id" 'systemctl stop cmand; ! systemctl is-failed cmand fenced'
done
on n3 "$crash; crash cmand corosync"
# Removal is refused while groupd runs. Afterwards it restores corosync, and the original of a file
# that groupd has generated.
on n3 'dpkg --remove conclave; ! dpkg --remove conclave-base'
on n3 'systemctl stop corosync; echo "# Generated by groupd" >/etc/corosync/corosync.conf
	dpkg --remove conclave-base
	[ ! -e /etc/systemd/system/corosync.service.d ]
	grep -x original /etc/corosync/corosync.conf'
