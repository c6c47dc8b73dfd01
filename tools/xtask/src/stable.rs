// SPDX-License-Identifier: GPL-2.0-only
//! The kernels of Debian's earlier releases, for the scenarios that use their in-tree lock manager.
//!
//! Only the image and its modules are downloaded; Conclave's module is not built for them.

use std::fs;

use anyhow::Context;
use anyhow::Result;

use crate::apt::Kernel;
use crate::apt::SUITE;
use crate::kernel;
use crate::kernel::Kernels;
use crate::run::Log;
use crate::series::Series;

/// Downloads the current kernel of suite `$2` into `$1/image`, from the mirrors that the root uses
/// for suite `$3`, and writes its release to `$1/release`. apt keeps its state in `$1`.
const FETCH: &str = r#"dir=$1; rm -rf $dir; mkdir -p $dir/lists/partial $dir/debs; cd $dir/debs
    grep -hv -e -backports /etc/apt/sources.list.d/*.list | sed "s/ $3/ $2/" >$dir/sources.list
    set -- -o Dir::Etc::SourceList=$dir/sources.list -o Dir::Etc::SourceParts=- \
        -o Dir::State::Lists=$dir/lists -o Dir::Cache=$dir -o APT::Sandbox::User=root
    apt-get "$@" update --error-on=any
    package=$(apt-cache "$@" depends linux-image-amd64 | grep -om1 'linux-image-[0-9].*')
    apt-get "$@" download $package
    dpkg-deb -x $package*.deb $dir/image
    cd $dir; rm -r debs lists
    [ -d image/usr/lib/modules ] || { mkdir -p image/usr/lib; mv image/lib/modules image/usr/lib; }
    echo ${package#linux-image-} >release"#;

/// The kernel of one Debian release.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Stable {
    pub(crate) series: Series,
    suite: &'static str,
}

/// The kernel of Debian 12.
pub(crate) const BOOKWORM: Stable = Stable {
    series: Series::new(6, 1),
    suite: "bookworm",
};

impl Stable {
    /// Downloads the kernel and unpacks its modules.
    pub(crate) fn fetch(self, kernels: &Kernels<'_>, log: &Log) -> Result<()> {
        let args = [&kernel::unpacked(self.series), self.suite, SUITE];
        kernels.shell("downloading the kernel", FETCH, &args, log)?;
        kernels.stock(&self.fetched(kernels)?, log)
    }

    /// The kernel that [`Stable::fetch`] downloaded.
    pub(crate) fn fetched(self, kernels: &Kernels<'_>) -> Result<Kernel> {
        let path = kernels
            .in_root(&kernel::unpacked(self.series))
            .join("release");
        let release =
            fs::read_to_string(&path).with_context(|| format!("reading {}", path.display()))?;
        Ok(Kernel {
            release: release.trim().to_owned(),
            version: String::new(),
            series: self.series,
            has_source: false,
        })
    }
}
