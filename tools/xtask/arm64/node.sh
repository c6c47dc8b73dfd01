# SPDX-License-Identifier: GPL-2.0-only
# Makes the kernel and the root image of an arm64 node in /mnt/node. The daemons, the tools and the
# module come from the packages. $1 is the kernel's release.
set -eu
mkdir -p /mnt/node/stock
cd /node
mv "boot/vmlinuz-$1" /mnt/node/stock/vmlinuz
cp -a "usr/lib/modules/$1" /mnt/node/stock/modules
for package in conclave conclave-base "conclave-dlm-module-$1"; do
	dpkg-deb -x /mnt/deb/out/"$package"_*_arm64.deb .
done
mkdir -p etc/cluster opt/conclave/clients
ln -s /usr/sbin opt/conclave/bin
ln -s "/usr/lib/modules/$1/updates" opt/conclave/kmod
aarch64-linux-gnu-gcc -O2 -o opt/conclave/clients/dlmtest /mnt/source/tests/clients/dlmtest.c -ldlm
mkfs.erofs --quiet /mnt/node/root.erofs .
