// SPDX-License-Identifier: MIT OR Apache-2.0
//! The errors of all calls.

use std::io;
use std::path::PathBuf;

/// The result of a call.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Why a call failed. Each message names the cause and the remedy.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The daemon that provides the service is not running on this node.
    #[error(
        "{daemon} is not listening on {}; start {daemon} of Conclave 0.2.0 or later",
        path.display()
    )]
    NoDaemon {
        /// The daemon's name.
        daemon: &'static str,
        /// Its socket.
        path: PathBuf,
    },
    /// This node is not part of a quorate cluster.
    #[error("this node is not quorate; `cman_tool status` shows why")]
    NoQuorum,
    /// cmand is running, but has not issued a token.
    #[error("cannot get a fencing token: {reason}")]
    NoToken {
        /// The cause and the remedy.
        reason: String,
    },
    /// The timeout expired.
    #[error("the timeout expired; try again, or allow more time")]
    Timeout,
    /// A system call failed for another reason.
    #[error("cannot {action}: {source}")]
    System {
        /// What the library was doing.
        action: &'static str,
        /// The system's error.
        source: io::Error,
    },
}

impl Error {
    /// For `map_err`: the failure of a system call during `action`.
    pub(crate) fn system<E: Into<io::Error>>(action: &'static str) -> impl Fn(E) -> Self {
        move |source| Self::System {
            action,
            source: source.into(),
        }
    }
}
