// SPDX-License-Identifier: GPL-2.0-only
//! Builds the supported releases from git history, for the scenarios that upgrade from them.

use std::fs;
use std::path::Path;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::Context;
use anyhow::Result;

use crate::build::cargo;
use crate::kernel::copy;
use crate::kmod;
use crate::kmod::Kind;
use crate::kmod::Request;
use crate::paths::Layout;
use crate::programs::PRODUCT;
use crate::run::Log;
use crate::setup::Prepared;
use crate::step::Ledger;
use crate::step::Step;
use crate::step::Turn;
use crate::uml::Flavour;

/// A supported release; see docs/compatibility.md.
#[derive(Debug)]
pub(crate) struct Release {
    pub(crate) version: &'static str,
    pub(crate) commit: &'static str,
    /// The scenario that upgrades from it.
    pub(crate) scenario: &'static str,
    /// The programs that the scenario runs.
    pub(crate) programs: &'static [&'static str],
    /// A sed script that makes `kmod/dlm_main.rs` compile for today's kernel, and keeps its
    /// meaning.
    port: &'static str,
}

pub(crate) const RELEASES: [Release; 5] = [
    Release {
        version: "0.1.0",
        commit: "dfd1a6e830324458a696c96ed2dd322a68101f7b",
        scenario: "upgrade",
        programs: PRODUCT.split_at(7).0,
        port: r"s/[*]\(.*extensions.value()\) != 0/\1.ne(\&0)/",
    },
    Release {
        version: "0.2.0",
        commit: "912694695b27f7430f208fdf81676693f28e96fa",
        scenario: "upgrade-0.2.0",
        programs: PRODUCT.split_at(10).0,
        port: "",
    },
    Release {
        version: "0.3.0",
        commit: "83a630e8f29da87ff30ddf185d9794fecb72ef63",
        scenario: "upgrade-0.3.0",
        programs: PRODUCT.split_at(10).0,
        port: "",
    },
    Release {
        version: "0.4.0",
        commit: "6ec21475508ecc8fa01499d747d640483abb5308",
        scenario: "upgrade-0.4.0",
        programs: PRODUCT.split_at(10).0,
        port: "",
    },
    Release {
        version: "0.5.0",
        commit: "0ec488239fc4305403ec90cf978d7c7b98483fba",
        scenario: "upgrade-0.5.0",
        programs: PRODUCT.split_at(10).0,
        port: "",
    },
];

impl Release {
    /// The name of its directories in the setup, in `target/kmod` and in the payload.
    pub(crate) fn name(&self) -> String {
        format!("release-{}", self.version)
    }

    /// Builds the module for User Mode Linux and the programs; returns the programs' directory.
    pub(crate) fn build(&self, layout: &Layout, prepared: &Prepared) -> Result<PathBuf> {
        let place = layout.setup().join(self.name());
        let step = Step {
            name: self.name(),
            what: format!("programs of release {}", self.version),
            about: Duration::from_secs(120),
            key: self.commit.into(),
        };
        let _turn = Turn::take(layout, &self.name())?;
        Ledger::open(layout)?.ensure(&step, |log| {
            prepared.rights.remove_tree(&place)?;
            self.export(layout, &place, log)?;
            self.compile(&place, log)
        })?;
        let request = Request {
            kind: Kind::Uml(Flavour::Smp),
            source: place.join(self.name()),
            clippy: false,
        };
        kmod::build(layout, prepared, &request)?;
        Ok(place.join("bin"))
    }

    /// Unpacks the commit into `place/source`.
    fn export(&self, layout: &Layout, place: &Path, log: &Log) -> Result<()> {
        let script = r#"mkdir -p "$3/source"; git archive --output="$3/source/tar" "$1"
            cd "$3/source"; tar -xf tar; sed -i "$2" kmod/dlm_main.rs"#;
        let mut command = Command::new("sh");
        command.current_dir(layout.workspace());
        command.args(["-euc", script, "sh", self.commit, self.port]);
        log.run("exporting the commit", command.arg(place))
            .context("this needs the git history; in a shallow clone, run: git fetch --unshallow")
    }

    /// Builds the programs into `place/bin`, and keeps only the module's sources beside them.
    fn compile(&self, place: &Path, log: &Log) -> Result<()> {
        let source = place.join("source");
        let mut command = cargo(&source);
        command.args(["build", "--locked", "--target-dir=target"]);
        command.arg("--config=profile.dev.debug=false");
        command.arg("--config=profile.dev.incremental=false");
        for name in self.programs {
            command.args(["--package", name]);
        }
        log.run("building the programs", &mut command)?;
        fs::create_dir(place.join("bin")).context("creating the directory of the programs")?;
        for name in self.programs {
            copy(
                &source.join("target/debug").join(name),
                &place.join("bin").join(name),
            )?;
        }
        fs::rename(source.join("kmod"), place.join(self.name())).context("moving the module")?;
        fs::remove_dir_all(&source).with_context(|| format!("removing {}", source.display()))
    }
}
