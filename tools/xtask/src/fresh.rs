// SPDX-License-Identifier: GPL-2.0-only
//! Installs a release with apt and DKMS on a fresh Debian, as docs/install.md says.
//!
//! DKMS would take an hour on an emulated machine, so the installation runs in a root on this one.
//! It leaves an image of that root, which the scenarios `debian-12` and `debian-13` boot.

use std::time::Duration;

use anyhow::Result;

use crate::apt;
use crate::dist;
use crate::paths::Layout;
use crate::root;
use crate::root::Recipe;
use crate::run::Log;
use crate::series;
use crate::series::Series;
use crate::setup;
use crate::step::Ledger;
use crate::step::Step;

const SCRIPT: &str = include_str!("../packages/fresh.sh");

/// The pages whose commands the script runs.
const PAGES: [&str; 3] = [
    include_str!("../../../README.md"),
    include_str!("../../../docs/install.md"),
    include_str!("../../../docs/guide.md"),
];

/// A minimal server, with the simulator of management controllers and the tool that packs it.
const PACKAGES: &[&str] = &[
    "ca-certificates",
    "erofs-utils",
    "iproute2",
    "kmod",
    "openipmi",
    "openssh-server",
    "procps",
    "systemd",
    "udev",
];

/// A Debian release on which the installation is tested.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Debian {
    /// The name of its scenario and of its image.
    pub(crate) name: &'static str,
    suite: &'static str,
    series: Series,
}

pub(crate) const DEBIAN_12: Debian = Debian {
    name: "debian-12",
    suite: apt::OLDER_SUITE,
    series: series::OLDEST,
};

pub(crate) const DEBIAN_13: Debian = Debian {
    name: "debian-13",
    suite: apt::SUITE,
    series: series::STOCK,
};

impl Debian {
    /// Installs `target/dist/test`, updates the kernel, and removes Conclave again.
    pub(crate) fn install(self, layout: &Layout) -> Result<()> {
        let layout = &layout.for_stock().for_series(Some(self.series));
        let options = setup::Options {
            image: true,
            ..setup::Options::default()
        };
        let prepared = setup::run(layout, options)?;
        let recipe = Recipe {
            suite: self.suite,
            packages: PACKAGES,
            finish: "",
        };
        let root = layout.setup().join(format!("{}-root", self.name));
        let step = Step {
            name: format!("{}-root", self.name),
            what: format!("a fresh Debian {}", self.suite),
            about: Duration::from_secs(30),
            key: recipe.key(),
        };
        let make = |log: &Log| root::make(prepared.rights, &recipe, &root, log);
        Ledger::open(layout)?.ensure(&step, make)?;

        let log = Log::create(&layout.logs(), self.name)?;
        let release = &prepared.kernel.release;
        let words = [
            &["sh", "-euc", SCRIPT, "sh", release, self.name],
            &PAGES[..],
        ]
        .concat();
        let place = dist::place(layout);
        let mut command = prepared.rights.fresh(&root, Some(&place), &words);
        log.run("installing the release", &mut command)?;
        for line in log.lines()? {
            if line.starts_with("conclave-dlm") {
                eprintln!("{line}");
            }
        }
        Ok(())
    }
}
