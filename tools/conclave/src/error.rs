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
        "{daemon} is not listening on {}; start {daemon}, upgrade it, or see its log if it is \
         running",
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
    /// A name is empty, too long or reserved.
    #[error("invalid {what}: {reason}")]
    InvalidName {
        /// The kind of name.
        what: &'static str,
        /// The rule that it breaks.
        reason: String,
    },
    /// The bytes do not fit a value block.
    #[error("the value has {length} bytes; a value block holds at most 32")]
    ValueTooLong {
        /// Their number.
        length: usize,
    },
    /// This node has not joined the lockspace.
    #[error("no lockspace {name:?} on this node; run `dlm_tool join {name}` as root")]
    NoLockspace {
        /// The lockspace's name.
        name: String,
    },
    /// The process may not open the lockspace's device.
    #[error(
        "no permission to open {}; run as root, or give this user read and write access to it",
        path.display()
    )]
    Permission {
        /// The device.
        path: PathBuf,
    },
    /// The process has run out of file descriptors.
    #[error("too many open files for another lock; close some, or raise `ulimit -n`")]
    TooManyLocks,
    /// A request that must not queue conflicts with another lock.
    #[error("the lock is in use; try again later, or wait for it")]
    WouldBlock,
    /// The DLM refused the operation to break a deadlock. A converting lock keeps its mode.
    #[error("waiting would deadlock; release the locks that are held, and try again")]
    Deadlock,
    /// The object was inherited through `fork`. The parent's locks are unaffected.
    #[error("this lock or lockspace belongs to the parent process; open the lockspace again")]
    Forked,
    /// All locks in the lockspace are lost for good.
    #[error("locks are lost because {reason}; stop their work, and reopen after rejoining")]
    LockLost {
        /// The cause.
        reason: &'static str,
    },
    /// The call is not valid in the object's state. Nothing has changed.
    #[error("{reason}")]
    Misuse {
        /// The cause and the remedy.
        reason: &'static str,
    },
    /// A group service has failed.
    #[error(transparent)]
    Group(#[from] conclave_services::GroupError),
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
