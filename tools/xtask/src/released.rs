// SPDX-License-Identifier: GPL-2.0-only
//! Builds the last release from git history, for the scenarios that upgrade from it.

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

/// The release from which a cluster can be upgraded; see docs/compatibility.md.
pub(crate) const VERSION: &str = "0.5.0";

pub(crate) const COMMIT: &str = "0ec488239fc4305403ec90cf978d7c7b98483fba";

/// The name of its directories in the setup, in `target/kmod` and in the payload.
pub(crate) const NAME: &str = "release-0.5.0";

/// The scenarios that upgrade from it.
pub(crate) const SCENARIOS: [&str; 2] = ["upgrade", "upgrade-0.5.0"];

/// Builds the module for User Mode Linux and the programs; returns the programs' directory.
pub(crate) fn build(layout: &Layout, prepared: &Prepared) -> Result<PathBuf> {
    let place = layout.setup().join(NAME);
    let step = Step {
        name: NAME.into(),
        what: format!("programs of release {VERSION}"),
        about: Duration::from_secs(120),
        key: COMMIT.into(),
    };
    let _turn = Turn::take(layout, NAME)?;
    Ledger::open(layout)?.ensure(&step, |log| {
        prepared.rights.remove_tree(&place)?;
        export(layout, &place, log)?;
        compile(&place, log)
    })?;
    let request = Request {
        kind: Kind::Uml(Flavour::Smp),
        source: place.join(NAME),
        clippy: false,
    };
    kmod::build(layout, prepared, &request)?;
    Ok(place.join("bin"))
}

/// Unpacks the commit into `place/source`.
fn export(layout: &Layout, place: &Path, log: &Log) -> Result<()> {
    let script = r#"mkdir -p "$2/source"; git archive --output="$2/source/tar" "$1"
        cd "$2/source"; tar -xf tar"#;
    let mut command = Command::new("sh");
    command.current_dir(layout.workspace());
    command.args(["-euc", script, "sh", COMMIT]);
    log.run("exporting the commit", command.arg(place))
        .context("this needs the git history; in a shallow clone, run: git fetch --unshallow")
}

/// Builds the programs into `place/bin`, and keeps only the module's sources beside them.
fn compile(place: &Path, log: &Log) -> Result<()> {
    let source = place.join("source");
    let mut command = cargo(&source);
    command.args(["build", "--locked", "--target-dir=target"]);
    command.arg("--config=profile.dev.debug=false");
    command.arg("--config=profile.dev.incremental=false");
    for name in PRODUCT {
        command.args(["--package", name]);
    }
    log.run("building the programs", &mut command)?;
    fs::create_dir(place.join("bin")).context("creating the directory of the programs")?;
    for name in PRODUCT {
        copy(
            &source.join("target/debug").join(name),
            &place.join("bin").join(name),
        )?;
    }
    fs::rename(source.join("kmod"), place.join(NAME)).context("moving the module")?;
    fs::remove_dir_all(&source).with_context(|| format!("removing {}", source.display()))
}
