# SPDX-License-Identifier: GPL-2.0-only
# Has DKMS build the module from its package for kernel $1, with the archive's packages.
release=$1
apt-get update
# The source must have exactly the version of the kernel, which need not be the newest.
version=$(apt-cache show --no-all-versions "linux-headers-$release" | sed -n 's/^Version: //p')
source=linux-source-$(echo "$release" | cut -d. -f1,2)=$version
apt-get install -y --no-install-recommends \
	"linux-headers-$release" "$source" /mnt/out/conclave-dlm-dkms_*.deb ||
	{
		cat /var/lib/dkms/conclave-dlm/*/build/make.log
		exit 1
	}
dkms status
# DKMS leaves the index alone for a kernel whose image is not installed.
depmod "$release"
module=$(modinfo -k "$release" -n dlm)
echo "conclave-dlm: $module, $(modinfo -F vermagic "$module")"
cp "$module" /mnt/out/
