// SPDX-License-Identifier: GPL-2.0-only
//! `cargo xtask check`: formatting, the project's rules, and lints. Changes no file.
//!
//! The checks of user space need only Rust and git. The lints of the kernel modules need the
//! prepared kernel tree, and those of the BPF programs need clang.

use std::process::Command;

use anyhow::Context;
use anyhow::Result;
use anyhow::bail;

use crate::build::cargo;
use crate::consumers;
use crate::host;
use crate::kmod;
use crate::kmod::Kind;
use crate::kmod::Request;
use crate::licences;
use crate::paths::Layout;
use crate::report::Report;
use crate::rules;
use crate::run;
use crate::scripts;
use crate::setup;
use crate::setup::Prepared;

/// Arguments of `cargo xtask check`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Only formatting and the rules, which takes seconds.
    #[arg(long)]
    quick: bool,
    /// Also lint the scripts, the kernel modules and the BPF programs; runs the setup.
    #[arg(long, conflicts_with = "quick")]
    full: bool,
}

/// Runs the checks and prints their report.
pub(crate) fn run(layout: &Layout, args: &Args) -> Result<()> {
    let mut report = Report::default();
    form(layout, &mut report);
    if !args.quick {
        report.step("clippy", |_| clippy(layout, args.full));
    }
    if args.full {
        report.step("lints of the scripts", |_| scripts::lint(layout));
        report.step("lints of the Python module", |_| consumers::lint(layout));
        report.step("clippy of the modules", |_| {
            clippy_of_modules(layout, &setup::run(layout, setup::Options::default())?)
        });
    }
    report.close()
}

/// The checks that compile nothing.
pub(crate) fn form(layout: &Layout, report: &mut Report) {
    report.step("formatting", |_| formatting(layout));
    report.step("rules", |_| none_of(rules::violations(layout)?));
    report.step("licences", |_| none_of(licences::violations(layout)?));
}

/// Prints the violations, and fails if there are any.
pub(crate) fn none_of(violations: Vec<String>) -> Result<()> {
    violations.iter().for_each(|line| eprintln!("{line}"));
    if !violations.is_empty() {
        bail!("{} violations", violations.len());
    }
    Ok(())
}

/// Lints the workspace, tests included.
pub(crate) fn clippy(layout: &Layout, with_bpf: bool) -> Result<()> {
    let mut command = cargo(layout.workspace());
    command.args(["clippy", "--quiet", "--workspace", "--all-targets"]);
    if with_bpf {
        host::install_for_bpf(&run::Log::create(&layout.own_logs(), "bpf")?)?;
        command.arg("--features=cmand/bpf");
    }
    run::visible("clippy", command.args(["--", "-D", "warnings"]))
}

/// Lints `dlm.ko` and the benchmark module.
pub(crate) fn clippy_of_modules(layout: &Layout, prepared: &Prepared) -> Result<()> {
    if layout.uses_own_runtime(&prepared.kernel) {
        eprintln!("without Rust for Linux, only the own runtime is linted, as part of its build");
        return kmod::build_all(layout, prepared, Kind::X86, &["kmod"]);
    }
    ["kmod", kmod::BENCH].into_iter().try_for_each(|source| {
        let request = Request {
            kind: Kind::X86,
            source: layout.workspace().join(source),
            clippy: true,
        };
        kmod::build(layout, prepared, &request)
    })
}

fn formatting(layout: &Layout) -> Result<()> {
    let mut command = cargo(layout.workspace());
    // Names only: the remedy is the same for every difference.
    command.args(["fmt", "--all", "--", "--check", "-l"]);
    run::visible("cargo fmt", &mut command).context("remedy: cargo fmt --all")?;
    for root in rules::kernel_roots(layout) {
        let mut command = Command::new("rustfmt");
        command
            .args(["--check", "-l", "--edition", "2021"])
            .arg(&root);
        run::visible("rustfmt of a module", &mut command)
            .with_context(|| format!("remedy: rustfmt --edition 2021 {}", root.display()))?;
    }
    Ok(())
}
