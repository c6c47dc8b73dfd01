// SPDX-License-Identifier: GPL-2.0-only
//! The command line.

use std::path::PathBuf;

use clap::CommandFactory;
use clap::Parser;
use clap::ValueEnum;
use clap::error::ErrorKind;
use cmand_core::BootId;

/// Cluster membership daemon
///
/// Detects node failures, agrees on the membership with the other nodes, and
/// provides quorum and totally ordered group messages to the other cluster daemons.
/// Runs in the foreground and logs to stderr; start it with a service manager.
#[derive(Debug, Clone, Parser)]
#[command(name = "cmand", version, max_term_width = 100)]
pub struct Args {
    /// Configuration file
    #[arg(long, value_name = "FILE", default_value = cluster_rt::config::PATH)]
    pub config: PathBuf,

    /// Name of the local node, if it differs from the host name
    #[arg(long, value_name = "NAME")]
    pub node: Option<String>,

    /// Control socket
    #[arg(long, value_name = "FILE", default_value = cmand_client::SOCKET)]
    pub socket: PathBuf,

    /// Directory for persistent state
    #[arg(long, value_name = "DIR", default_value = "/var/lib/cluster")]
    pub state: PathBuf,

    /// Whether to send nodes and quorum to the DLM kernel module
    #[arg(long, value_name = "USE", default_value = "auto")]
    pub kernel: KernelUse,

    /// Boot id instead of the kernel's, for test clusters on one machine; needs --kernel off
    #[arg(long, value_name = "UUID")]
    pub boot: Option<BootId>,

    /// Also log debug messages
    #[arg(long)]
    pub debug: bool,
}

impl Args {
    /// Checks the rules that involve the values of several options.
    ///
    /// # Errors
    /// `--boot` without `--kernel off`. A new boot id tells the cluster that the node's locks are
    /// gone, which only the kernel's own boot id proves.
    pub fn check(&self) -> Result<(), clap::Error> {
        if self.boot.is_some() && self.kernel != KernelUse::Off {
            let message = "--boot needs --kernel off: with a false boot id, a node that still \
                           holds locks could escape fencing";
            return Err(Self::command().error(ErrorKind::ArgumentConflict, message));
        }
        Ok(())
    }
}

/// Use of the kernel's lock manager.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum KernelUse {
    /// Whenever the module is loaded, in a cluster with fenced
    Auto,
    /// Never; for clusters that do not use the DLM
    Off,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_boot_id_is_accepted_only_without_the_lock_manager() {
        let accepts = |line: &str| {
            let line = line.replace("ID", &BootId([7; 16]).to_string());
            let args = Args::try_parse_from(line.split(' '));
            args.and_then(|args| args.check()).is_ok()
        };
        assert!(accepts("cmand"));
        assert!(accepts("cmand --boot ID --kernel off"));
        assert!(!accepts("cmand --boot ID"));
        assert!(!accepts("cmand --boot ID --kernel auto"));
        assert!(!accepts("cmand --boot 7 --kernel off"));
    }
}
