// SPDX-License-Identifier: GPL-2.0-only
//! groupd serves corosync's client libraries on top of cmand.
//!
//! This crate is the shell around `groupd-core`, which makes the decisions.
//!
//! - `daemon`: the event loop. Start reading here.
//! - `server`: libqb's shared-memory transport.
//! - `cmand`: the connection to cmand.
//! - `programs`: the thread that serves the `conclave` library.
//! - `files` and `calls`: work that can block, each on the thread of a `worker`.

mod calls;
mod cmand;
mod daemon;
mod files;
mod pending;
mod programs;
mod server;
mod uidgid;
mod worker;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;
use cluster_rt::exit;
use cluster_rt::log;
use cluster_rt::signals;
use tracing::Level;

/// Serve Pacemaker and other corosync clients on top of cmand.
#[derive(Debug, Clone, Parser)]
#[command(name = "groupd", version, after_help = EXIT_STATUS)]
struct Options {
    /// Control socket of cmand
    #[arg(long, value_name = "PATH", default_value = cmand_client::SOCKET)]
    cmand: PathBuf,
    /// Control socket of fenced
    #[arg(long, value_name = "PATH", default_value = fenced_client::SOCKET)]
    fenced: PathBuf,
    /// Directory on a tmpfs for the files that are shared with clients
    #[arg(long, value_name = "DIR", default_value = "/dev/shm")]
    buffers: PathBuf,
    /// Memory for the clients' unread events [default: 1024, or half of the RAM if that is less]
    #[arg(long, value_name = "MIB", value_parser = clap::value_parser!(u32).range(64..))]
    queue_limit: Option<u32>,
    /// Keep this corosync.conf in step with the cluster's configuration
    #[arg(long, value_name = "PATH")]
    corosync_conf: Option<PathBuf>,
    /// Serve only the group services, and leave corosync's sockets alone
    #[arg(long, conflicts_with = "corosync_conf")]
    no_corosync: bool,
    /// Also log debug messages
    #[arg(long)]
    debug: bool,
}

/// Foot of `--help`; the man page repeats it.
const EXIT_STATUS: &str = "Exit status:\n\
    \x20 0  stopped on request\n\
    \x20 1  runtime failure\n\
    \x20 2  invalid command line\n\
    \x20 4  corosync, another groupd or some other process holds one of the sockets";

fn main() -> ExitCode {
    let options = Options::parse();
    // Signals stay blocked; the event loop reads them from a descriptor.
    if let Err(error) = signals::block() {
        return exit::report("groupd", &error, exit::FAILED);
    }
    let log = log::init(if options.debug {
        Level::DEBUG
    } else {
        Level::INFO
    });
    log::abort_on_panic(&log);
    let result = daemon::run(options);
    log.flush();
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) if error.is::<server::InUse>() => exit::report("groupd", &*error, exit::RUNNING),
        Err(error) => exit::report("groupd", &*error, exit::FAILED),
    }
}
