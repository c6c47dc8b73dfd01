// SPDX-License-Identifier: GPL-2.0-only
//! witnessd, the quorum witness: the daemon, and the commands that manage its enrolments.
//!
//! The commands work on the state directory, whether or not the daemon runs.

mod clusters;
mod commands;
mod server;
mod socket;
mod store;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;
use clap::Subcommand;
use cluster_rt::exit;

/// Decide which half of a partitioned cluster keeps quorum.
#[derive(Debug, Parser)]
#[command(name = "witnessd", version)]
struct Args {
    /// Directory of the records
    #[arg(long, value_name = "DIRECTORY", default_value = store::PATH, global = true)]
    state: PathBuf,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run the daemon
    Serve {
        /// Listen here instead of on UDP port 5406 of all addresses
        #[arg(long, value_name = "ADDRESS:PORT")]
        listen: Option<SocketAddr>,
    },
    /// Enrol a cluster, and print the secret token for `cman_tool witness add`
    Enrol {
        /// Name of the cluster
        cluster: String,
    },
    /// List the enrolments and their latest grants
    List {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Delete an enrolment permanently
    Remove {
        /// Id of the enrolment, from `witnessd list`
        id: String,
    },
}

fn main() -> ExitCode {
    let args = Args::parse();
    let store = store::Store::new(args.state);
    let out = &mut std::io::stdout();
    let result = match args.command {
        Command::Serve { listen } => return server::run(store, listen),
        Command::Enrol { cluster } => commands::enrol(out, &store, &cluster),
        Command::List { json } => commands::list(out, &store, json),
        Command::Remove { id } => commands::remove(&store, &id),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => exit::report("witnessd", &*error, exit::FAILED),
    }
}
