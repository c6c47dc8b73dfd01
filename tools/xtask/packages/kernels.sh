# SPDX-License-Identifier: GPL-2.0-only
# Changes kernels and module packages with apt, and checks that it warns exactly when a kernel would
# boot without the module. apt, dpkg and DKMS are real. The kernel packages are stand-ins, and the
# DKMS build copies the prebuilt module; `cargo xtask deb --dkms` runs the real build.

module=$(echo /mnt/out/conclave-dlm-module-*.deb)
release=$(dpkg-deb -f "$module" Package | sed 's/^conclave-dlm-module-//')
series=$(echo "$release" | cut -d. -f1,2)
config=/etc/cluster/cluster.toml
mkdir -p /tmp/debs /boot
cd /tmp/debs || exit
dpkg-deb --fsys-tarfile "$module" | tar -xO --wildcards '*/dlm.ko' >/tmp/dlm.ko
# Like the real in-tree module, its stand-in has no version. DKMS compares the versions.
LC_ALL=C sed 's/version=conclave/comment=stand-in/' /tmp/dlm.ko >/tmp/in-tree.ko

# The host name and the running kernel are those of a node.
cat >/usr/local/bin/uname <<'END'
#!/bin/sh
case $1 in -n) echo n2.example.org ;; -r) cat /tmp/running ;; *) exec /usr/bin/uname "$@" ;; esac
END
chmod +x /usr/local/bin/uname
echo "$release" >/tmp/running
echo 'DPkg::Path "/usr/local/bin:/usr/sbin:/usr/bin";' >/etc/apt/apt.conf.d/00path
PATH=/usr/local/bin:$PATH

# pack NAME VERSION [FIELD]: makes NAME.deb of the directory NAME.
pack() {
	mkdir -p "$1/DEBIAN"
	printf '%s\n' "Package: $1" "Version: $2" "Architecture: all" "Maintainer: none" \
		"Description: stand-in" ${3:+"$3"} >"$1/DEBIAN/control"
	dpkg-deb -Znone --build "$1" "$1.deb" >/dev/null
}

# pack_hooked NAME RELEASE HOOKS: a package that runs the kernel hooks, as Debian's do.
pack_hooked() {
	mkdir -p "$1/DEBIAN"
	printf '#!/bin/sh\ndepmod %s\nexec run-parts --exit-on-error --arg=%s /etc/kernel/%s\n' \
		"$2" "$2" "$3" >"$1/DEBIAN/postinst"
	chmod +x "$1/DEBIAN/postinst"
	pack "$1" "${2%%+*}-1"
}

# kernel RELEASE [OPTION]: makes linux-image-RELEASE.deb and linux-headers-RELEASE.deb.
kernel() {
	mkdir -p "linux-image-$1/boot" "linux-headers-$1/usr/lib/modules/$1/build/include"
	install -D /tmp/in-tree.ko "linux-image-$1/usr/lib/modules/$1/kernel/fs/dlm/dlm.ko"
	: >"linux-image-$1/boot/vmlinuz-$1"
	printf 'CONFIG_%s=y\n' X86_64 CONFIGFS_FS CRYPTO_LIB_CHACHA20POLY1305 ${2:+"$2"} \
		>"linux-headers-$1/usr/lib/modules/$1/build/.config"
	pack_hooked "linux-image-$1" "$1" postinst.d
	pack_hooked "linux-headers-$1" "$1" header_postinst.d
}

# run ARGUMENTS: apt-get, with its output in /tmp/said and its exit status in $status.
run() {
	echo "=== apt-get $*"
	status=0
	apt-get -y "$@" >/tmp/said 2>&1 || status=$?
	cat /tmp/said
}

# silent ARGUMENTS: apt-get succeeds without a warning.
silent() {
	run "$@"
	test "$status" = 0
	test "$(grep -c 'conclave: WARNING' /tmp/said)" = 0
}

# warns RELEASE REMEDY ARGUMENTS: apt-get succeeds. It and the login message warn about this kernel
# only.
warns() {
	about=$1 remedy=$2
	shift 2
	run "$@"
	test "$status" = 0
	test "$(sed -n 's/^conclave: WARNING: kernel \([^ ]*\).*/\1/p' /tmp/said)" = "$about"
	grep -qF "$remedy" /tmp/said
	/etc/update-motd.d/90-conclave | grep -F "$remedy"
}

# configure NODE: the sample configuration, with wire = "in-tree" for the nodes that match.
configure() {
	sed "/^name = \"$1\"/a wire = 'in-tree' # comment" /tmp/sample.toml >"$config"
}

next=$series.900+test-amd64 later=$series.901+test-amd64
old=5.10.0+test-amd64 realtime=$series.902+test-rt-amd64
for one in "$old" "$release" "$next" "$later"; do kernel "$one"; done
kernel "$realtime" PREEMPT_RT
dpkg-deb --fsys-tarfile /mnt/out/conclave-base_*.deb |
	tar -xO --wildcards '*/examples/cluster.toml' >/tmp/sample.toml

echo "A machine without a configuration, and then the prebuilt module."
silent install /mnt/out/conclave_*.deb /mnt/out/conclave-base_*.deb \
	"./linux-image-$old.deb" "./linux-image-$release.deb"
configure none
silent install "$module"
warns "$release" "Install conclave-dlm-module-$release" remove "conclave-dlm-module-$release"
silent install "$module"
warns "$next" "Install conclave-dlm-module-$next" install "./linux-image-$next.deb"

echo "Only this node's wire counts."
configure 'n[13]'
warns "$next" "Install conclave-dlm-module" install --reinstall "./linux-image-$next.deb"
configure n2
silent remove "conclave-dlm-module-$release" "linux-image-$release"
configure none

# program NAME SCRIPT
program() {
	printf '#!/bin/sh\n%s\n' "$2" >"/usr/local/bin/$1"
	chmod +x "/usr/local/bin/$1"
}

echo "DKMS: no headers, an old compiler, a failed build, a good build."
pack compilers 1 "Provides: bindgen (= 0.71), libc6-dev, rust-src (= 1.85), rustc (= 1.85)"
program bindgen 'echo bindgen 0.71.1'
program rustc 'echo rustc 1.63.0'
warns "$next" "linux-headers-$next" install ./compilers.deb /mnt/out/conclave-dlm-dkms_*.deb
warns "$next" "Rust 1.85 or later is missing" install "./linux-headers-$next.deb"
program rustc 'case $1 in --version) echo rustc 1.100.0 ;; *) echo /tmp ;; esac'
warns "$next" "and rust-src" install --reinstall "./linux-headers-$next.deb"
install -D /dev/null /tmp/lib/rustlib/src/rust/library/core/src/lib.rs
warns "$next" make.log install --reinstall "./linux-image-$next.deb"
echo 'MAKE[0]="cp /tmp/dlm.ko kmod/"' >/etc/dkms/conclave-dlm.conf
silent install --reinstall "./linux-headers-$next.deb"
echo "$next" >/tmp/running

echo "DKMS: a point release, an upgrade of the module, and unsupported kernels."
silent install "./linux-image-$later.deb" "./linux-headers-$later.deb"
silent install --reinstall /mnt/out/conclave-dlm-dkms_*.deb
echo "$old" >/tmp/running
warns "$old" "is too old" install "./linux-headers-$old.deb"
echo "$later" >/tmp/running
warns "$realtime" CONFIG_PREEMPT_RT \
	install "./linux-image-$realtime.deb" "./linux-headers-$realtime.deb"
silent remove "linux-image-$realtime"

echo "Secure Boot with an unsigned module."
program mokutil 'echo SecureBoot enabled'
warns "$later" "not signed" install --reinstall ./compilers.deb
rm /usr/local/bin/mokutil
warns "$later" "Install conclave-dlm-module" remove conclave-dlm-dkms

echo "The hook is a conffile and outlives the package."
silent remove conclave
