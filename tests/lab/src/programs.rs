// SPDX-License-Identifier: GPL-2.0-only
//! Finds the programs that a test runs, after bringing them up to date.
//!
//! `cargo test -p groupd` builds no cmand, so the first call in a process runs `cargo build`. A
//! caller that has already built everything sets `LAB_PREBUILT` to skip that.

use std::path::Path;
use std::path::PathBuf;
use std::process::Command;
use std::sync::LazyLock;

/// The path of one of the product's programs, or of `examples/NAME`.
#[must_use]
pub fn built(program: &str) -> PathBuf {
    static DIR: LazyLock<PathBuf> = LazyLock::new(|| build(None));
    DIR.join(program)
}

/// Like [`built`], but also for the test tools.
#[must_use]
pub fn built_in_workspace(program: &str) -> PathBuf {
    static DIR: LazyLock<PathBuf> = LazyLock::new(|| build(Some("--workspace")));
    DIR.join(program)
}

/// Builds in the profile and the target directory of the running test.
fn build(selection: Option<&str>) -> PathBuf {
    let own = std::env::current_exe().expect("/proc is mounted");
    let dir = own.ancestors().skip(1).find(|it| !it.ends_with("deps"));
    let dir = dir.expect("a program is in a directory").to_owned();
    if std::env::var_os("LAB_PREBUILT").is_some() {
        return dir;
    }
    let mut cargo = Command::new(env!("CARGO"));
    cargo.current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../.."));
    cargo
        .args(["build", "--bins", "--examples"])
        .args(selection);
    cargo.arg("--target-dir").args(dir.parent());
    if !dir.ends_with("debug") {
        cargo.arg("--profile").args(dir.file_name());
    }
    // Cargo has set these for the test. Build scripts that watch them would run again.
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            cargo.env_remove(name);
        }
    }
    let output = cargo.output().expect("cargo has built this test");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{cargo:?} failed:\n{errors}");
    dir
}
