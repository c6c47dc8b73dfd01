// SPDX-License-Identifier: GPL-2.0-only
//! Builds programs of the workspace with cargo, and shows progress instead of cargo's own lines.
//!
//! Cargo resolves features per invocation, so each new selection of packages compiles some crates
//! again. A command therefore builds all that it needs in one call and runs the programs by path.

use std::io::IsTerminal;
use std::path::Path;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;
use std::time::Instant;

use anyhow::Result;

use crate::paths::Layout;
use crate::run;
use crate::step::seconds;

/// A cargo profile.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Profile {
    /// Quick to build, with assertions.
    Dev,
    /// What users install.
    Release,
    /// Optimized, with overflow checks and assertions.
    Checked,
    /// The quickest to build, for a first look.
    Trial,
}

impl Profile {
    /// The directory that holds the programs of this profile.
    pub(crate) fn dir(self, layout: &Layout) -> PathBuf {
        layout.target().join(match self {
            Profile::Dev => "debug",
            Profile::Release => "release",
            Profile::Checked => "checked",
            Profile::Trial => "trial",
        })
    }
}

/// Builds programs, each from the package of its name, and returns their directory.
pub(crate) fn programs(layout: &Layout, profile: Profile, names: &[&str]) -> Result<PathBuf> {
    let selection = names
        .iter()
        .flat_map(|name| ["--package", name, "--bin", name]);
    targets(layout, profile, &names.join(", "), selection)
}

/// Builds all programs and tests of the workspace, as `cargo test --workspace` would, and returns
/// the directory of the programs.
pub(crate) fn workspace(layout: &Layout) -> Result<PathBuf> {
    let selection = ["--workspace", "--bins", "--tests", "--examples"];
    targets(
        layout,
        Profile::Dev,
        "the workspace with its tests",
        selection,
    )
}

/// Builds what the cargo arguments `selection` select, and returns the directory of the programs.
pub(crate) fn targets<'a>(
    layout: &Layout,
    profile: Profile,
    what: &str,
    selection: impl IntoIterator<Item = &'a str>,
) -> Result<PathBuf> {
    let mut command = cargo(layout.workspace());
    command.args([
        "build",
        "--quiet",
        "--message-format=json-render-diagnostics",
    ]);
    command.args(match profile {
        Profile::Dev => &[][..],
        Profile::Release => &["--release"],
        Profile::Checked => &["--profile", "checked"],
        Profile::Trial => &["--profile", "trial"],
    });
    command.args(selection);
    eprintln!("build: {what}");
    let mut progress = Progress::new();
    let result = run::each_line("the build", &mut command, |line| {
        if line.contains(r#""reason":"compiler-artifact""#) && line.contains(r#""fresh":false"#) {
            progress.advance();
        }
    });
    progress.finish();
    result.map(|()| profile.dir(layout))
}

/// The cargo that started this program, in `dir`.
pub(crate) fn cargo(dir: &Path) -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.current_dir(dir);
    // `cargo run` sets these for xtask. Build scripts that watch them would run again.
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            command.env_remove(name);
        }
    }
    // Relative to the caller's directory, which `dir` need not be.
    if std::env::var_os("CARGO_TARGET_DIR").is_some() {
        command.env("CARGO_TARGET_DIR", Layout::find().target());
    }
    command
}

/// The number of compiled crates: one updating line on a terminal, an occasional line in a log.
#[derive(Debug)]
struct Progress {
    begin: Instant,
    shown: Instant,
    crates: u32,
    is_terminal: bool,
}

impl Progress {
    /// The time between two lines in a log.
    const INTERVAL: Duration = Duration::from_secs(60);

    fn new() -> Progress {
        Progress {
            begin: Instant::now(),
            shown: Instant::now(),
            crates: 0,
            is_terminal: std::io::stderr().is_terminal(),
        }
    }

    fn advance(&mut self) {
        self.crates += 1;
        if self.is_terminal {
            eprint!("\r{}\x1b[K", self.line());
        } else if self.shown.elapsed() >= Self::INTERVAL {
            self.shown = Instant::now();
            eprintln!("{}", self.line());
        }
    }

    fn finish(self) {
        if self.crates > 0 {
            let start = if self.is_terminal { "\r\x1b[K" } else { "" };
            eprintln!("{start}{}", self.line());
        }
    }

    fn line(&self) -> String {
        let time = seconds(self.begin.elapsed());
        format!("build: {} crates compiled in {time}", self.crates)
    }
}
