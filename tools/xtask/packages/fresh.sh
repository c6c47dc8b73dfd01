# SPDX-License-Identifier: GPL-2.0-only
# Installs the release in /mnt/test on a fresh Debian that runs the point release before kernel $1,
# with apt's defaults and the commands of the pages. Then updates to $1, packs the system as
# /mnt/$2.erofs, and removes Conclave again. All other packages are the archive's, and the builds
# are real.
#
#   $3 README.md   $4 docs/install.md   $5 docs/guide.md, each as text
release=$1 image=/mnt/$2.erofs readme=$3 manual=$4 guide=$5
series=$(echo "$release" | cut -d. -f1,2)
apt-get update
previous=$(apt-cache pkgnames "linux-headers-$series." | sed 's/^linux-headers-//' |
	grep -E '[0-9]-amd64$' | sort -V | grep -Fx -B1 "$release" | head -n 1)
test "$previous" != "$release"
# The test boots nothing, and needs no initramfs.
export INITRD=No
dpkg-divert --no-rename /usr/sbin/update-initramfs
ln -s /bin/true /usr/sbin/update-initramfs

add() {
	apt-get install -y "$@" >/tmp/apt.log 2>&1 ||
		{ cat /tmp/apt.log /var/lib/dkms/conclave-dlm/*/build/make.log; return 1; }
	cat /tmp/apt.log
	# A build that succeeds must not alarm the administrator.
	alarms='bad exit status|Deprecated feature|conclave-dlm: (kernel|WARNING)'
	! grep -E "$alarms" /tmp/apt.log || exit 1
}

# The kernel $1 would load Conclave's module, and its gfs2.ko would accept each symbol's version.
check() {
	test "$(modinfo -k "$1" -F build dlm)" = own-runtime
	modinfo -k "$1" -F vermagic dlm | grep -F "$1 "
	! depmod -e -E "/lib/modules/$1/build/Module.symvers" "$1" 2>&1 | grep dlm || exit 1
	logs=$(cat /var/lib/dkms/conclave-dlm/*/"$1"/*/log/make.log)
	! echo "$logs" | grep -i warning || exit 1
	echo "conclave-dlm: $(modinfo -k "$1" -n dlm)"
}

# The words after `apt install` in a page's first such command, on the running kernel.
packages_of() {
	printf '%s\n' "$1" | sed -nE 's/^( {4}|all# )apt install (-y )?//p' | head -n 1 |
		sed "s/\$(uname -r)/$previous/"
}

# What apt would install for these packages.
plan() {
	apt-get install -s "$@" | awk '$1 == "Inst" { print $2 }' | sort
}

enabled_services() {
	find /etc/systemd/system /etc/rc2.d -type l \
		\( -name '*.service' -o -name '*.socket' -o -name 'S*' \) -printf '%f\n' |
		sed -E 's/^S[0-9]+//; s/\.service$//' | sort -u
}

add "linux-image-$previous"
conclave_files() {
	find /etc /usr /var -iname '*conclave*' ! -path '/var/lib/apt/*' ! -path '/var/cache/*'
}
test -z "$(conclave_files)"

echo "apt refuses the repository until it has the key."
printf '%s\n' "$manual" | grep "^ *echo 'deb " | sed 's|URL|file:/mnt/test|' | sh -e
if apt-get update --error-on=any; then exit 1; fi
install -Dm 0644 /mnt/test/conclave.asc /etc/apt/keyrings/conclave.asc
apt-get update --error-on=any
(cd /mnt/test && sha256sum --check --quiet SHA256SUMS)

echo "The README, the manual and the guide have the same command."
packages=$(packages_of "$readme")
test "$(packages_of "$manual")" = "$packages"
test "$(packages_of "$guide")" = "$packages"
plan $packages >/tmp/all
for_the_module=$(printf '%s\n' $packages | grep -E '^linux-headers|dkms$')
plan $for_the_module >/tmp/for-the-module
enabled_services >/tmp/services
add $packages
check "$previous"
fence_ipmilan -o metadata >/dev/null
command -v ipmitool

size_mb=$(comm -23 /tmp/all /tmp/for-the-module | xargs dpkg-query -Wf '${Installed-Size}\n' |
	awk '{ sum += $1 } END { printf "%d", sum * 1024 / 1e6 }')
echo "conclave-dlm: beyond the compiler and the headers: $size_mb MB"
test "$size_mb" -lt 200
add conclave-exporter conclave-witness
# These are scripts that exit. They build modules, load the IPMI drivers, and clear time stamps.
! enabled_services | comm -13 /tmp/services - | grep -vxE 'dkms|openipmi|sudo' || exit 1

touch /etc/cluster/cluster.toml
/usr/lib/conclave/check-module

echo "A kernel update. The headers' metapackage has brought that kernel, so it goes first."
module=conclave-dlm/$(dpkg-query -Wf '${Version}' conclave-dlm-dkms)
dkms remove "$module" -k "$release"
apt-get purge -y "linux-image-$release" "linux-headers-$release"
apt-get clean
apt-get install --print-uris -qq "linux-headers-$release" |
	awk '$2 !~ /^linux-image/ { sum += $3 } END { print "conclave-dlm: update:", sum / 1e6, "MB" }'
# Time only the build.
cat >/usr/local/bin/timed <<'END'
#!/bin/bash
TIMEFORMAT='conclave-dlm: build: %U s user, %S s system'
time "$@"
END
chmod +x /usr/local/bin/timed
echo 'MAKE[0]="/usr/local/bin/timed ${MAKE[0]}"' >/etc/dkms/conclave-dlm.conf
add "linux-image-$release" "linux-headers-$release"
rm /etc/dkms/conclave-dlm.conf
check "$release"
echo "$logs" | grep '^conclave-dlm: build'
/usr/lib/conclave/check-module
test -z "$(find /usr/src -maxdepth 1 -name 'linux-source*')"

# The nodes boot without the compilers, and the rig needs a place for its programs.
rm /etc/cluster/cluster.toml
mkdir -p /opt/conclave /tmp/root
mount --bind / /tmp/root
mkfs.erofs --quiet --exclude-regex='^(boot|tmp|usr/src|usr/lib/(gcc|rustlib)|var/cache)/.' \
	--exclude-regex='kernel/(sound|drivers/(gpu|media|net/(wireless|ethernet)))/' \
	"$image.part" /tmp/root
mv "$image.part" "$image"
umount /tmp/root
rmdir /opt/conclave
touch /etc/cluster/cluster.toml

echo "Secure Boot without DKMS's key."
cat >/usr/bin/mokutil <<'END'
#!/bin/sh
case $1 in --sb-state) echo SecureBoot enabled ;; *) echo "$2 is not enrolled" ;; esac
END
chmod +x /usr/bin/mokutil
/usr/lib/conclave/check-module | grep 'mokutil --import'
rm /usr/bin/mokutil

# The module cannot be built for the reason $1. The kernel's installation must finish nevertheless.
check_refusal() {
	dpkg-reconfigure "linux-image-$release" >/tmp/refusal.log 2>&1 ||
		{ cat /tmp/refusal.log && false; }
	grep "WARNING: kernel $release lacks" /tmp/refusal.log
	/usr/lib/conclave/check-module | grep "$1"
	modinfo -k "$release" -n dlm | grep /kernel/fs/dlm/
}
dkms remove "$module" -k "$release"

echo "A changed prototype."
echo parallel_jobs=1 >>/etc/dkms/framework.conf
sed -i 's/^int dlm_unlock(/&int extra, /' /usr/src/linux-headers-*-common/include/linux/dlm.h
check_refusal 'this kernel has changed dlm_unlock'

echo "The library's source of another Rust."
rust_source=$(readlink -f /usr/lib/rustlib/src/rust)
mv "$rust_source" /usr/src/rustc-1.2.0
ln -s /usr/src/rustc-1.2.0 "$rust_source"
check_refusal 'cannot compile the library of Rust 1.2'

echo "An unsupported kernel."
echo CONFIG_PREEMPT_RT=y >>"/lib/modules/$release/build/.config"
check_refusal 'has CONFIG_PREEMPT_RT'
grep 'has CONFIG_PREEMPT_RT' /tmp/refusal.log

apt-get purge -y 'conclave*'
rm /etc/apt/sources.list.d/conclave.list /etc/apt/keyrings/conclave.asc
! conclave_files | grep . || exit 1
modinfo -k "$previous" -n dlm | grep /kernel/fs/dlm/
