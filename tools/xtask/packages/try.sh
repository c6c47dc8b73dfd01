# SPDX-License-Identifier: GPL-2.0-only
# Installs the packages of /mnt/out, tries them as far as that goes without a machine, and purges
# them: nothing may be left.

# This root's dpkg leaves out manual pages.
rm -f /etc/dpkg/dpkg.cfg.d/*mmdebstrap*

files() {
	find / -xdev \( -path /proc -o -path /sys -o -path /dev -o -path /mnt -o -path /tmp -o -path /run \
		-o -path /var/lib/dpkg -o -path /var/cache -o -path /var/log \) -prune -o -print | sort
}

files >/tmp/before
# The witness needs no other package.
dpkg -i /mnt/out/conclave-witness_*.deb
man --warnings=all --where witnessd
zgrep -q "^Copyright.*Tokio" /usr/share/doc/conclave-witness/THIRD-PARTY.gz
witnessd enrol alpha >/dev/null
(cd /usr/lib/systemd/system && systemd-analyze verify --man=no witnessd.service)
systemd-analyze security --offline=true --threshold=20 --no-pager witnessd.service
dpkg --remove conclave-witness
test -n "$(ls /var/lib/conclave-witness)"
dpkg --purge conclave-witness

dpkg -i /mnt/out/conclave-exporter_*.deb
conclave-exporter --version
man --warnings=all --where conclave-exporter
test -s /usr/share/conclave-exporter/alerts.yaml
(cd /usr/lib/systemd/system && systemd-analyze verify --man=no conclave-exporter.service)
systemd-analyze security --offline=true --threshold=20 --no-pager conclave-exporter.service
dpkg --purge conclave-exporter

dpkg -i /mnt/out/conclave-base_*.deb
# Debian's dlm-controld has these files.
test -z "$(dpkg -L conclave-base | grep -E '(sbin|man8)/dlm_')"
dpkg -i /mnt/out/conclave_*.deb
test -z "$(files | comm -13 /tmp/before - | grep -E '^/etc/(systemd|corosync)')"
for program in cmand groupd fenced dlm_controld fence_conclave fence_vm cman_tool dlm_tool \
	fence_tool fenced-watchdog; do
	$program --version
	man --warnings=all --where "$program"
done
man --where cluster.toml
bash -n /usr/share/bash-completion/completions/cman_tool
# The sample is a configuration; only this machine is not in it.
cp /usr/share/doc/conclave/examples/cluster.toml /etc/cluster
chmod 0600 /etc/cluster/cluster.toml
cman_tool config check --node n1 --json >/tmp/checked || grep -q fence_ipmilan /tmp/checked
# Only a build with the BPF programs links libelf.
for program in cmand dlm_tool; do
	ldd "/usr/sbin/$program" | grep libelf
done
cman_tool keygen
units="cmand.service groupd.service fenced.service fenced-watchdog.service dlm_controld.service"
units="$units cman-hooks.service"
(cd /usr/lib/systemd/system && systemd-analyze verify --man=no $units)
systemd-analyze security --offline=true --threshold=40 --no-pager \
	cmand.service groupd.service dlm_controld.service
systemctl --root=/ enable $units
systemctl --root=/ disable $units

release=$(echo /mnt/out/conclave-dlm-module-*.deb | sed 's/.*-module-//; s/_.*//')
dpkg -i --force-depends /mnt/out/conclave-dlm-module-*.deb
modinfo -k "$release" dlm | grep -q 'license: *GPL'

dpkg --purge "conclave-dlm-module-$release" conclave conclave-base
# What depmod has written belongs to the kernel, which is not here.
rm -rf "/usr/lib/modules/$release"
rmdir --ignore-fail-on-non-empty /usr/lib/modules
files >/tmp/after
diff /tmp/before /tmp/after

echo "An upgrade from the last release, here a stand-in with its version and today's files."
for package in conclave-base conclave; do
	dpkg-deb -R /mnt/out/"$package"_*.deb "/tmp/old-$package"
	version=$(dpkg-deb -f /mnt/out/"$package"_*.deb Version)
	sed -i "s/$version/0.5.0/" "/tmp/old-$package/DEBIAN/control"
	dpkg-deb -Znone --build "/tmp/old-$package" "/tmp/old-$package.deb"
done
dpkg -i /tmp/old-*.deb
cman_tool keygen
systemctl --root=/ enable cmand fenced dlm_controld
apt-get install -y /mnt/out/conclave_*.deb /mnt/out/conclave-base_*.deb
for daemon in cmand fenced dlm_controld; do
	$daemon --version
	test "$(systemctl --root=/ is-enabled $daemon)" = enabled
done

echo "Making room for Debian's dlm-controld keeps the rest of the node."
dpkg --remove conclave
test ! -L /etc/systemd/system/dlm.service
dpkg --purge conclave
test -s /etc/cluster/cluster.key
test -s /etc/needrestart/conf.d/conclave.conf
test "$(systemctl --root=/ is-enabled cmand)" = enabled
