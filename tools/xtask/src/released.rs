// SPDX-License-Identifier: GPL-2.0-only
//! Builds the oldest supported release from git history, for the scenario `upgrade`.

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
use crate::payload::RELEASED;
use crate::run::Log;
use crate::setup::Prepared;
use crate::step::Ledger;
use crate::step::Step;
use crate::step::Turn;
use crate::uml::Flavour;

/// The commit of the oldest supported release; see docs/compatibility.md.
const COMMIT: &str = "dfd1a6e830324458a696c96ed2dd322a68101f7b";

/// Builds the release's module for User Mode Linux and its programs; returns their directory.
pub(crate) fn build(layout: &Layout, prepared: &Prepared) -> Result<PathBuf> {
    let place = layout.setup().join("release");
    let step = Step {
        name: "release".into(),
        what: format!("programs of the released commit {}", &COMMIT[..7]),
        about: Duration::from_secs(120),
        key: COMMIT.into(),
    };
    let _turn = Turn::take(layout, "release")?;
    Ledger::open(layout)?.ensure(&step, |log| {
        prepared.rights.remove_tree(&place)?;
        export(layout, &place, log)?;
        programs(&place, log)
    })?;
    let request = Request {
        kind: Kind::Uml(Flavour::Smp),
        source: place.join("released"),
        clippy: false,
    };
    kmod::build(layout, prepared, &request)?;
    Ok(place.join("bin"))
}

/// Unpacks the commit into `place/source`. Its module is for kernel 7.2; one expression is
/// replaced by an equivalent one that also compiles for 7.3.
fn export(layout: &Layout, place: &Path, log: &Log) -> Result<()> {
    let script = "mkdir -p \"$2/source\"; git archive --output=\"$2/source/tar\" \"$1\"
        cd \"$2/source\"; tar -xf tar
        sed -i 's/[*]\\(.*extensions.value()\\) != 0/\\1.ne(\\&0)/' kmod/dlm_main.rs";
    let mut command = Command::new("sh");
    command.current_dir(layout.workspace());
    command.args(["-euc", script, "sh", COMMIT]).arg(place);
    log.run("exporting the commit", &mut command)
        .context("this needs the git history; in a shallow clone, run: git fetch --unshallow")
}

/// Builds the programs into `place/bin`, and keeps the module's sources as `place/released`.
fn programs(place: &Path, log: &Log) -> Result<()> {
    let source = place.join("source");
    let mut command = cargo(&source);
    command.args(["build", "--locked", "--target-dir=target"]);
    command.arg("--config=profile.dev.debug=false");
    command.arg("--config=profile.dev.incremental=false");
    for name in RELEASED {
        command.args(["--package", name]);
    }
    log.run("building the programs", &mut command)?;
    fs::create_dir(place.join("bin")).context("creating the directory of the programs")?;
    for name in RELEASED {
        copy(
            &source.join("target/debug").join(name),
            &place.join("bin").join(name),
        )?;
    }
    fs::rename(source.join("kmod"), place.join("released")).context("moving the module")?;
    fs::remove_dir_all(&source).with_context(|| format!("removing {}", source.display()))
}
