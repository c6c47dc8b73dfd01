// SPDX-License-Identifier: GPL-2.0-only
//! `conclave-local`: a stand-in for a cluster, to develop and test programs without root.
//!
//! `daemons` runs the real cmand and groupd. `server` offers the module's device interface on a
//! socket, and `lockspace` runs the module's own lock core behind it.

mod control;
mod daemons;
mod lockspace;
mod server;

use std::ffi::OsString;
use std::os::unix::process::ExitStatusExt;
use std::process::Command;
use std::process::ExitCode;

use anyhow::Context;
use anyhow::Result;
use clap::Parser;
use clap::Subcommand;
use cluster_rt::stand_in::VARIABLE;

use self::control::Control;
use self::daemons::Daemons;
use self::server::Server;

/// Run programs that use cluster locks and group services on a local stand-in for a cluster.
#[derive(Debug, Parser)]
#[command(
    name = "conclave-local",
    version,
    after_help = "Its locks exclude only the programs that use the same stand-in.\n\n\
                  Exit status: that of the command for `run`; otherwise 0 success, 1 failure."
)]
struct Options {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Start a stand-in, and run a command or a shell on it
    Run {
        /// Break deadlocks among requests that have waited this long, as deadlock_wait_ms does
        #[arg(long, value_name = "MS", value_parser = clap::value_parser!(u32).range(100..))]
        deadlock_wait_ms: Option<u32>,
        /// The command and its arguments [default: $SHELL]
        #[arg(trailing_var_arg = true)]
        command: Vec<OsString>,
    },
    /// Take all locks from a process and its descendants, which keep running
    Fail {
        /// The process id
        #[arg(value_parser = clap::value_parser!(i32).range(1..))]
        pid: i32,
    },
    /// Make the stand-in lose quorum, and wait until it has
    LoseQuorum,
    /// Restore quorum, and wait until it is back
    RestoreQuorum,
}

fn main() -> ExitCode {
    cluster_cli::main(&[], |options: &Options| match &options.action {
        Action::Run {
            deadlock_wait_ms,
            command,
        } => run(command, *deadlock_wait_ms),
        Action::Fail { pid } => Control::Fail(*pid).request(),
        Action::LoseQuorum => Control::Quorum(false).request(),
        Action::RestoreQuorum => Control::Quorum(true).request(),
    })
}

fn run(words: &[OsString], deadlock_wait_ms: Option<u32>) -> Result<u8> {
    let daemons = Daemons::start()?;
    let server = Server::bind(&daemons, deadlock_wait_ms)?;
    let shell = [std::env::var_os("SHELL").unwrap_or("/bin/sh".into())];
    if words.is_empty() {
        cluster_cli::tell(&format!(
            "The stand-in runs until this shell exits. To use it from another terminal:\n    \
             export {VARIABLE}='{}'\n",
            daemons.dir().display()
        ));
    }
    let words = if words.is_empty() { &shell } else { words };
    let mut command = Command::new(&words[0]);
    command.args(&words[1..]).env(VARIABLE, daemons.dir());
    let child = command.spawn();
    let child = child.with_context(|| format!("cannot run {}", words[0].display()))?;
    let status = server.serve(child)?;
    let code = status.code().or(status.signal().map(|signal| 128 + signal));
    Ok(code.map_or(1, |code| code as u8))
}
