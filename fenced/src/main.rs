// SPDX-License-Identifier: GPL-2.0-only
//! fenced, the fence daemon: it fences failed nodes, and tells `dlm_controld` when their locks can
//! be recovered.
//!
//! This crate is the shell around the state machine in `fenced-core`, which makes the decisions.
//! It runs agents through `fence-agent` and serves the protocol of `fenced-client`.
//!
//! - `daemon`: the event loop and client requests. Start reading here.
//! - `settings`, `reload`: the active configuration and its replacement.
//! - `agent`, `operations`, `devices`: fencing operations and device monitors, as tasks.
//! - `power`: switches fenced nodes on again.
//! - `liveness`: the liveness probe, which checks that a node no longer answers heartbeats.
//! - `unfencing`: the agents for this node, which `readiness` waits for.
//! - `storage`: the helper process for shared disks, and fencing by reservation.
//! - `state_file`, `tie_mark`: the state that survives a restart.
//! - `journal`: the log lines and the last failure, derived from the core's effects.
//! - `report`, `replies`: conversions from the core's types to those of the control socket.
//!
//! `docs/internals/fencing.md` describes the design.

mod agent;
mod daemon;
mod devices;
mod events;
mod failed_tests;
mod journal;
mod monitor;
mod operations;
mod permit;
mod power;
mod queries;
mod readiness;
mod reload;
mod replies;
mod report;
mod settings;
mod state_file;
mod storage;
mod successor;
mod tie_mark;
mod unfencing;
mod watchdog;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;
use cluster_rt::config;
use cluster_rt::exit;
use cluster_rt::signals::Signals;

use crate::daemon::Daemon;
use crate::daemon::DaemonError;
use crate::daemon::Paths;
use crate::settings::Settings;

/// Fence failed cluster nodes, so that their locks can be recovered.
#[derive(Debug, Parser)]
#[command(name = "fenced", version, after_help = EXIT_STATUS)]
struct Options {
    /// Configuration file
    #[arg(long, value_name = "PATH", default_value = config::PATH)]
    config: PathBuf,
    /// Name of this node in the configuration, instead of the host name
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    /// Control socket to listen on
    #[arg(long, value_name = "PATH", default_value = fenced_client::SOCKET)]
    socket: PathBuf,
    /// Control socket of cmand
    #[arg(long, value_name = "PATH", default_value = cmand_client::SOCKET)]
    cmand: PathBuf,
    /// Directory for the state file
    #[arg(long, value_name = "DIR", default_value = "/var/lib/cluster")]
    state: PathBuf,
    /// Also log debug messages
    #[arg(long)]
    debug: bool,
}

/// Foot of `--help`; the man page repeats it.
const EXIT_STATUS: &str = "Exit status:\n\
    \x20 0  stopped on request\n\
    \x20 1  runtime failure, for example the connection to cmand was lost\n\
    \x20 2  invalid command line\n\
    \x20 3  invalid configuration\n\
    \x20 4  another fenced is running\n\
    \x20 5  this node was expelled from the cluster and must be reset";

fn main() -> ExitCode {
    let helper = fence_agent::become_helper_if_asked();
    if let Some(status) = helper.or_else(storage::helper::serve_if_asked) {
        return status;
    }
    let options = Options::parse();
    let serve = async |log, mut signals: Signals, manager| {
        let config = config::load(&options.config).map_err(|error| (exit::CONFIG, error.into()))?;
        cluster_rt::realtime::stay_resident();
        // The agents' options must not end in a core file or a debugger's hands.
        if let Err(error) = nix::sys::prctl::set_dumpable(false) {
            tracing::warn!(%error, "cannot disable core dumps; they may contain fence device secrets");
        }
        let credentials = std::env::var_os("CREDENTIALS_DIRECTORY").map(PathBuf::from);
        let settings = Settings::new(&config, options.node.as_deref(), credentials.as_deref())
            .map_err(|error| (exit::CONFIG, error.into()))?;
        let failure = |error: DaemonError| (error.status(), error.into());
        let paths = Paths {
            socket: options.socket,
            cmand: options.cmand,
            state: options.state,
            config: options.config,
            node: options.node,
        };
        let start = Daemon::start(settings, &paths, log);
        let daemon = tokio::select! {
            daemon = start => daemon.map_err(failure)?,
            signal = signals.told_to_end() => {
                tracing::info!(signal, "stopping during startup");
                return Ok(());
            }
        };
        daemon.run(signals, manager).await.map_err(failure)
    };
    cluster_rt::daemon::run("fenced", options.debug, serve)
}
