# SPDX-License-Identifier: GPL-2.0-only
# Installs the DKMS package beside the point release before kernel $1, and then updates to $1. All
# packages are the archive's, and the builds are real.
release=$1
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
	apt-get install -y --no-install-recommends "$@" ||
		{ cat /var/lib/dkms/conclave-dlm/*/build/make.log && false; }
}

# The kernel $1 would load Conclave's module, and its gfs2.ko would accept each symbol's version.
check() {
	test "$(modinfo -k "$1" -F build dlm)" = own-runtime
	modinfo -k "$1" -F vermagic dlm | grep -F "$1 "
	test -z "$(depmod -e -E "/lib/modules/$1/build/Module.symvers" "$1" 2>&1 | grep dlm)"
	logs=$(cat /var/lib/dkms/conclave-dlm/*/"$1"/*/log/make.log)
	test -z "$(echo "$logs" | grep -i warning)"
	echo "conclave-dlm: $(modinfo -k "$1" -n dlm)"
}

add "linux-image-$previous" "linux-headers-$previous" /mnt/out/conclave_*.deb \
	/mnt/out/conclave-base_*.deb
add /mnt/out/conclave-dlm-dkms_*.deb
check "$previous"
touch /etc/cluster/cluster.toml
/usr/lib/conclave/check-module

apt-get install --print-uris -qq --no-install-recommends "linux-headers-$release" |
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

echo "Secure Boot without DKMS's key."
cat >/usr/bin/mokutil <<'END'
#!/bin/sh
case $1 in --sb-state) echo SecureBoot enabled ;; *) echo "$2 is not enrolled" ;; esac
END
chmod +x /usr/bin/mokutil
/usr/lib/conclave/check-module | grep 'mokutil --import'
rm /usr/bin/mokutil

echo "A changed prototype stops the build, and the kernel has its own module again."
version=$(dpkg-query -Wf '${Version}' conclave-dlm-dkms)
dkms remove "conclave-dlm/$version" -k "$release"
sed -i 's/^int dlm_unlock(/&int extra, /' /usr/src/linux-headers-*-common/include/linux/dlm.h
if dkms install -j 1 "conclave-dlm/$version" -k "$release"; then exit 1; fi
/usr/lib/conclave/check-module | grep 'this kernel has changed dlm_unlock'
modinfo -k "$release" -n dlm | grep /kernel/fs/dlm/

apt-get remove -y conclave-dlm-dkms
modinfo -k "$previous" -n dlm | grep /kernel/fs/dlm/
