# SPDX-License-Identifier: GPL-2.0-only
# Adds arm64 libraries and kernel headers to the cross root, and unpacks a node's files in /node.
# $1 is the kernel's release, $2 its version, and the rest are the modules that a node loads.
set -eu
release=$1 version=$2
shift 2
dpkg --add-architecture arm64
apt-get update --error-on=any
apt-get install -y --no-install-recommends \
	libdlm-dev:arm64 libelf-dev:arm64 libstd-rust-web-dev:arm64

# Installing the other packages would run arm64 programs.
cd "$(mktemp -d)"
apt-get download "linux-headers-$release:arm64=$version" "linux-image-$release:arm64=$version" \
	"linux-headers-${release%-arm64}-common=$version" "linux-kbuild-${release%-arm64}=$version"
for deb in linux-headers-*.deb linux-kbuild-*.deb; do
	dpkg-deb --fsys-tarfile "$deb" | tar -xC / ./usr
done
mkdir -p archives/partial
apt-get install -y --download-only --no-install-recommends -o APT::Architecture=arm64 \
	-o Dir::State::status=/dev/null -o Dir::Cache="$PWD" \
	base-files base-passwd coreutils dash grep iproute2 kmod libdlm3 procps sed util-linux
for deb in archives/*.deb linux-image-*.deb; do
	dpkg-deb -x "$deb" /node
done
rm -r "$PWD"

cd /node
cp usr/share/base-passwd/passwd.master etc/passwd
cp usr/share/base-passwd/group.master etc/group
depmod -b /node "$release"
modprobe -d /node -S "$release" --show-depends -a "$@" | awk '$1 == "insmod" { print $2 }' |
	sort -u | xargs xz -d
find usr/lib/modules -name '*.ko.xz' -delete
depmod -b /node "$release"
