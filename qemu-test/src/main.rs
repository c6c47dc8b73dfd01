// SPDX-License-Identifier: GPL-2.0-only
//! The scenario runner's command line. `cargo xtask vm` builds its prerequisites and runs it.

use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context;
use clap::Parser;
use clap::Subcommand;
use qemu_test::bench::command;
use qemu_test::bench::command::BenchArgs;
use qemu_test::cli;
use qemu_test::cli::VmCommand;
use qemu_test::oracle;
use qemu_test::oracle::OracleArgs;

/// Clusters of virtual machines.
#[derive(Debug, Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask", max_term_width = 100)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Virtual machines: scenarios, and clusters to play with
    #[command(subcommand)]
    Vm(VmCommand),
    /// The main job as a story: a cluster, its locks, a failure and a return
    Demo {
        /// Leave the cluster at work afterwards, until interrupted
        #[arg(long)]
        shell: bool,
    },
    /// Measure our lock manager beside the distribution's
    Bench(BenchArgs),
    /// Compare what our lock manager and the distribution's answer to the same operations
    Oracle(OracleArgs),
}

async fn dispatch(command: Command) -> anyhow::Result<ExitCode> {
    let target = target()?;
    match command {
        Command::Vm(command) => cli::run(command, &target).await,
        Command::Demo { shell } => cli::demo(&target, shell).await,
        Command::Bench(args) => command::run(args, &target).await,
        Command::Oracle(args) => oracle::run(args, &target).await,
    }
}

#[tokio::main]
async fn main() -> ExitCode {
    match dispatch(Cli::parse().command).await {
        Ok(code) => code,
        Err(error) => {
            // Standard error may be closed; the exit code says it as well.
            let _ = writeln!(std::io::stderr(), "error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Cargo's target directory, in which this program is `debug/qemu-test`.
fn target() -> anyhow::Result<PathBuf> {
    let program = std::env::current_exe().context("finding this program")?;
    let target = program
        .ancestors()
        .nth(2)
        .context("not in a target directory")?;
    Ok(target.to_owned())
}
