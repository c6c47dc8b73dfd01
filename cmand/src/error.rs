// SPDX-License-Identifier: GPL-2.0-only
//! Why the daemon ends, and with which exit status.

use std::io;
use std::path::PathBuf;

use cluster_rt::client::CallError;
use cluster_rt::client::RefusalKind;
use cluster_rt::config::IdentityError;
use cluster_rt::config::LoadError;
use cluster_rt::exit;
use cluster_rt::key::KeyError;
use cluster_rt::server::BindError;

/// Why the daemon ends.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The configuration cannot be used.
    #[error(transparent)]
    Config(#[from] LoadError),
    /// This machine cannot be identified as one of the configured nodes.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The key cannot be used.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// An address of this node is that of a whole network.
    #[error("{0} is a broadcast address; configure the node's own address")]
    Broadcast(std::net::IpAddr),
    /// Somebody has the UDP port.
    #[error("UDP port {address} is in use; is another instance running?")]
    PortInUse {
        /// Address and port that this node needs for heartbeats, from the configuration.
        address: std::net::SocketAddr,
    },
    /// The control socket cannot be opened.
    #[error(transparent)]
    Socket(#[from] BindError),
    /// The kernel still has lockspaces of an earlier incarnation.
    #[error(
        "the kernel still has lockspaces from a previous run of the cluster daemons: {}; reset \
         this node",
        lockspaces.join(", ")
    )]
    LeftoverLockspaces {
        /// Names of the lockspaces that are still in the kernel.
        lockspaces: Vec<String>,
    },
    /// The configuration asks for a watchdog, and its holder refuses or does not answer.
    #[error("cannot arm the watchdog: {0}{remedy}", remedy = arm_remedy(.0))]
    Watchdog(CallError),
    /// This node has adopted a configuration that needs different watchdog settings.
    #[error("the cluster's configuration needs other watchdog settings; start cmand again")]
    Rearm,
    /// The cluster does not take this node.
    #[error("join rejected: {0}")]
    Refused(String),
    /// A leave was asked for, and the others could not be told in time.
    #[error(
        "exiting without a clean leave: {0}; the other nodes will treat this as a node failure"
    )]
    NotLeft(String),
    /// The system failed.
    #[error("{what}: {source}")]
    System {
        /// The operation that failed.
        what: &'static str,
        /// The system's reason.
        source: io::Error,
    },
    /// A file or directory failed.
    #[error("{what} {path}: {source}")]
    File {
        /// The operation that failed.
        what: &'static str,
        /// The file that the operation used.
        path: PathBuf,
        /// The system's reason.
        source: io::Error,
    },
    /// The real-time thread is gone.
    #[error("the membership thread exited unexpectedly")]
    EngineGone,
}

fn arm_remedy(error: &CallError) -> &'static str {
    if matches!(error, CallError::NotRunning { .. }) {
        ", and enable that unit"
    } else {
        ""
    }
}

impl Error {
    /// The exit status; see [`cluster_rt::exit`].
    #[must_use]
    pub fn status(&self) -> u8 {
        match self {
            Self::Config(_) | Self::Identity(_) | Self::Key(_) | Self::Broadcast(_) => exit::CONFIG,
            Self::PortInUse { .. } | Self::Socket(BindError::Running { .. }) => exit::RUNNING,
            Self::LeftoverLockspaces { .. } => exit::RESET,
            Self::Watchdog(CallError::Refused(it)) if it.kind == RefusalKind::Busy => exit::RESET,
            Self::Refused(_) => exit::REFUSED,
            Self::Socket(BindError::System { .. })
            | Self::NotLeft(_)
            | Self::Watchdog(_)
            | Self::Rearm
            | Self::System { .. }
            | Self::File { .. }
            | Self::EngineGone => exit::FAILED,
        }
    }
}
