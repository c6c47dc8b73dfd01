// SPDX-License-Identifier: GPL-2.0-only
//! fenced-watchdog holds the watchdog device, and feeds it while this node has a lease.
//!
//! It is the shell around `watchdog_core::Holder`. `daemon` is the event loop, `device` operates
//! the watchdog, and `mailboxes` reads the poison-pill disks in other threads.

mod daemon;
mod device;
mod mailboxes;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;
use watchdog_core::protocol;

use crate::daemon::Daemon;

/// Feed the watchdog while this node has a lease, and reset the node on a poison pill.
#[derive(Debug, Parser)]
#[command(name = protocol::DAEMON, version, after_help = EXIT_STATUS)]
struct Options {
    /// Control socket to listen on
    #[arg(long, value_name = "PATH", default_value = protocol::SOCKET)]
    socket: PathBuf,
    /// For tests: use regular files as device and disks, and never reset the machine
    #[arg(long)]
    simulate: bool,
}

/// Foot of `--help`; the man page repeats it.
const EXIT_STATUS: &str = "Exit status:\n\
    \x20 0  stopped on request\n\
    \x20 1  runtime failure\n\
    \x20 2  invalid command line\n\
    \x20 4  another fenced-watchdog is running\n\
    \x20 5  this node must be reset";

fn main() -> ExitCode {
    let options = Options::parse();
    cluster_rt::daemon::run(protocol::DAEMON, false, async |log, signals, manager| {
        cluster_rt::log::abort_on_panic(&log);
        // The watchdog-device crate logs every open and close as a warning.
        log::set_max_level(log::LevelFilter::Off);
        let daemon = Daemon::start(&options.socket, options.simulate)?;
        daemon.run(signals, manager).await
    })
}
