// SPDX-License-Identifier: GPL-2.0-only
//! `cman_tool corosync`: corosync's files propose, and `cluster.toml` decides.
//!
//! - `local` compares this node's files with the active configuration. Start reading there.
//! - `record` tells an edited file from an outdated one.
//! - `reload` pushes the difference, in the steps that [`cluster_admin::pushes`] finds.
//! - `start` prepares a stopped node.
//! - `render` writes a configuration into a `corosync.conf`.
//!
//! `docs/internals/reconfiguration.md` explains why this is safe.

mod local;
mod record;
mod reload;
mod render;
pub(crate) mod start;

use std::path::PathBuf;

use anyhow::Result;
use clap::Args;
use clap::Subcommand;
use cluster_rt::exit;
use cmand_config::corosync::PATH;

use self::local::Local;
use crate::Options;
use crate::expected;
use crate::push;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Push the changes in this node's files to the running cluster
    Reload(File),
    /// Update the files after a push, and fail if they have changes that are not active
    Sync(File),
    /// Before cmand starts, configure a node without state from the files
    Prepare {
        /// Leave the fencing of a new configuration to Pacemaker or other software
        #[arg(long)]
        without_fenced: bool,
    },
    /// On a stopped node, accept changes that a reload refuses; all listed nodes must then start
    Adopt,
}

#[derive(Debug, Args)]
pub(crate) struct File {
    /// corosync's configuration
    #[arg(value_name = "FILE", default_value = PATH)]
    path: PathBuf,
}

pub(crate) fn run(options: &Options, command: &Command) -> Result<u8> {
    let result = match command {
        Command::Reload(file) => match reload::run(options, &Local::new(&file.path)) {
            Err(error) if reload::is_premature(&error) => {
                cluster_cli::complain("cman_tool", &error);
                return Ok(exit::NO);
            }
            result => result,
        },
        Command::Sync(file) => {
            let local = Local::new(&file.path);
            let _lock = local.lock()?;
            let active = push::parse(&expected::present(options)?)?;
            local.check_applied(&local.sync(&active)?, &active)
        }
        Command::Prepare { without_fenced } => start::prepare(options, *without_fenced),
        Command::Adopt => start::adopt(options),
    };
    result.map(|()| exit::OK)
}
