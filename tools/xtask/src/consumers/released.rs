// SPDX-License-Identifier: GPL-2.0-only
//! Runs the documented examples of the last release against today's library.
//!
//! They come from git history, so a change of today's manual cannot hide a break.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;

use super::PYTHON_PAGE;
use super::RUST_PAGE;
use super::StandIn;
use super::first_rust_example;
use crate::paths::Layout;
use crate::released::COMMIT;
use crate::released::VERSION;
use crate::run;

/// The name of the program that is built from [`rust_example`].
pub(super) const RUST_PROGRAM: &str = "first-lock-released";

/// The first program of the release's manual for Rust.
pub(super) fn rust_example(layout: &Layout) -> Result<String> {
    first_rust_example(&read(layout, RUST_PAGE)?)
}

/// `rust_programs` is the directory of [`RUST_PROGRAM`].
pub(super) fn test(layout: &Layout, stand_in: &StandIn<'_>, rust_programs: &Path) -> Result<()> {
    eprintln!("test: the examples of {VERSION}");
    let page = stand_in.python.dir.join("python-released.md");
    fs::write(&page, read(layout, PYTHON_PAGE)?)?;
    stand_in
        .run_examples(&page)
        .with_context(|| format!("a Python example of {VERSION} fails"))?;

    let mut command = stand_in.command()?;
    let output = run::output(RUST_PROGRAM, command.arg(rust_programs.join(RUST_PROGRAM)))?;
    ensure!(
        output.starts_with("token "),
        "{RUST_PROGRAM} printed {output:?}"
    );
    Ok(())
}

/// The text of a file in the release's commit.
fn read(layout: &Layout, path: &str) -> Result<String> {
    let mut git = Command::new("git");
    git.current_dir(layout.workspace());
    git.arg("show").arg(format!("{COMMIT}:{path}"));
    run::output(&format!("reading {path} of {VERSION}"), &mut git)
        .context("this needs the git history; in a shallow clone, run: git fetch --unshallow")
}
