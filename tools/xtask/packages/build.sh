# SPDX-License-Identifier: GPL-2.0-only
# Makes packages of /mnt/work (tree/ and debian/) into /mnt/out and has lintian judge them.
# $1 is their architecture.
mkdir /build
cp -a /mnt/work /build/conclave
cd /build/conclave
export DEB_BUILD_OPTIONS="parallel=$(nproc) noautodbgsym"
dpkg-buildpackage --host-arch "$1" --build=binary --no-sign --no-check-builddeps
lintian --allow-root --fail-on error ../*.changes
cp ../*.deb ../*.changes ../*.buildinfo /mnt/out
