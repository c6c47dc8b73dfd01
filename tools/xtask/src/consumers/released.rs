// SPDX-License-Identifier: GPL-2.0-only
//! Runs each release's own Python tests and documented examples against today's library.
//!
//! They come from git history, so a change of today's tests or manual cannot hide a break.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;

use super::PYTHON_PAGE;
use super::PYTHON_TESTS;
use super::RUST_PAGE;
use super::StandIn;
use super::first_rust_example;
use crate::paths::Layout;
use crate::released::RELEASES;
use crate::released::Release;
use crate::run;

/// A test of a release that today's library need not pass.
struct Excluded {
    version: &'static str,
    test: &'static str,
    reason: &'static str,
}

const REFUSAL: &str = "it expects the plain Lock to refuse a caller that 0.3.0 serves";

const EXCLUDED: [Excluded; 3] = [
    Excluded {
        version: "0.2.0",
        test: "test_bad_input_has_typed_errors",
        reason: "it expects a lockspace to be missing, but the stand-in has every lockspace",
    },
    Excluded {
        version: "0.4.0",
        test: "test_tokens_belong_to_one_acquisition",
        reason: REFUSAL,
    },
    Excluded {
        version: "0.4.0",
        test: "test_no_helper_gets_a_token_for_a_block_that_has_ended",
        reason: REFUSAL,
    },
];

/// The first program of a release's manual for Rust.
pub(super) struct RustExample {
    /// The name of the program that is built from it.
    pub(super) name: String,
    pub(super) source: String,
}

/// The releases that have the library and its Python module.
fn with_library() -> impl Iterator<Item = &'static Release> {
    RELEASES.iter().filter(|release| release.version != "0.1.0")
}

/// The releases' Rust examples, without duplicates.
pub(super) fn rust_examples(layout: &Layout) -> Result<Vec<RustExample>> {
    let mut examples: Vec<RustExample> = Vec::new();
    for release in with_library() {
        let source = first_rust_example(&read(layout, release, RUST_PAGE)?)?;
        if examples.iter().all(|known| known.source != source) {
            let name = format!("first-lock-{}", release.version.replace('.', "-"));
            examples.push(RustExample { name, source });
        }
    }
    Ok(examples)
}

/// `rust_programs` is the directory of the programs that were built from [`rust_examples`].
pub(super) fn test(layout: &Layout, stand_in: &StandIn<'_>, rust_programs: &Path) -> Result<()> {
    for release in with_library() {
        test_python(layout, release, stand_in)
            .with_context(|| format!("a Python program of {} fails", release.version))?;
    }
    for example in rust_examples(layout)? {
        let mut command = stand_in.command()?;
        let output = run::output(
            &example.name,
            command.arg(rust_programs.join(&example.name)),
        )?;
        ensure!(
            output.starts_with("token "),
            "{} printed {output:?}",
            example.name
        );
    }
    Ok(())
}

fn test_python(layout: &Layout, release: &Release, stand_in: &StandIn<'_>) -> Result<()> {
    eprintln!("test: the Python tests and examples of {}", release.version);
    let dir = stand_in.python.dir.join(release.name());
    fs::create_dir_all(&dir)?;

    let source = read(layout, release, PYTHON_TESTS)?;
    let tests = dir.join("test_node.py");
    fs::write(&tests, &source)?;
    stand_in.run_tests(&tests, &selected_tests(release, &source)?)?;

    let page = dir.join("python.md");
    fs::write(&page, read(layout, release, PYTHON_PAGE)?)?;
    stand_in.run_examples(&page)
}

/// The tests in `source` that are not excluded, as unittest names them.
fn selected_tests(release: &Release, source: &str) -> Result<Vec<String>> {
    let mut tests: Vec<&str> = source
        .lines()
        .filter_map(|line| line.strip_prefix("    def ")?.strip_suffix("(self):"))
        .filter(|method| method.starts_with("test"))
        .collect();
    for excluded in EXCLUDED
        .iter()
        .filter(|excluded| excluded.version == release.version)
    {
        ensure!(
            tests.contains(&excluded.test),
            "there is no {} to exclude",
            excluded.test
        );
        eprintln!("skipping {}: {}", excluded.test, excluded.reason);
        tests.retain(|test| *test != excluded.test);
    }
    Ok(tests.iter().map(|test| format!("Node.{test}")).collect())
}

/// The text of a file in the release's commit.
fn read(layout: &Layout, release: &Release, path: &str) -> Result<String> {
    let mut git = Command::new("git");
    git.current_dir(layout.workspace());
    git.arg("show").arg(format!("{}:{path}", release.commit));
    run::output(&format!("reading {path} of {}", release.version), &mut git)
        .context("this needs the git history; in a shallow clone, run: git fetch --unshallow")
}
