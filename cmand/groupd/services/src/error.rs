// SPDX-License-Identifier: MIT OR Apache-2.0
//! The errors of the group services.

use serde::Deserialize;
use serde::Serialize;

use crate::Member;
use crate::protocol::MESSAGE_LIMIT;
use crate::protocol::NAME_LIMIT;

/// The result of a request.
pub type Result<T, E = GroupError> = std::result::Result<T, E>;

/// Why a call of a group service failed. Unless stated, nothing has changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum GroupError {
    /// The user may not open groupd's socket.
    #[error(
        "permission denied by groupd; run as root, or as a member of the Unix group that socket_group in [groupd] names"
    )]
    Denied,
    /// A name, topic or key has this invalid length.
    #[error("a name has {0} bytes; use 1 to {NAME_LIMIT}")]
    NameLength(usize),
    /// A message or value has this excessive length.
    #[error("a message has {0} bytes; split it into parts of at most {MESSAGE_LIMIT}")]
    TooLong(usize),
    /// An argument is invalid, for this reason.
    #[error("{0}")]
    Invalid(String),
    /// A limit is reached. The text names it, and the remedy.
    #[error("{0}")]
    Full(String),
    /// One side cannot decode a packet of the other.
    #[error("groupd and this program do not understand each other; upgrade the older one")]
    Protocol,
    /// The membership has ended. The last request may or may not have taken effect.
    #[error("the connection to groupd has ended; check that groupd runs, and join again")]
    Disconnected,
    /// The membership has ended, because too many messages were unread.
    #[error(
        "this member was removed because it has too many unread messages; join again, and receive more often"
    )]
    Lagged,
    /// The handle was inherited through `fork`. The parent is still a member.
    #[error("this membership belongs to the parent process; join again after a fork")]
    Forked,
    /// The members of the barrier have joined with this other size.
    #[error("the barrier's members have set its size to {0}; use that size, or another name")]
    SizeMismatch(u32),
    /// This member of the barrier has failed, and all arrivals are withdrawn.
    #[error("the barrier is broken because {0} failed; replace that member, and wait again")]
    BarrierBroken(Member),
    /// This member has joined under the same participant name.
    #[error("{0} has the same participant name; stop it, or use another name")]
    NameInUse(Member),
    /// This participant of a new transaction is not a member.
    #[error("the participant {0:?} has not joined; start it, and try again")]
    Absent(String),
    /// The transaction log cannot be used, for this reason. The membership has ended.
    #[error("cannot use the transaction log {0}")]
    Log(String),
}

pub(crate) fn require(holds: bool, reason: &str) -> Result<()> {
    holds
        .then_some(())
        .ok_or_else(|| GroupError::Invalid(reason.to_owned()))
}

pub(crate) fn require_room(has_room: bool, reason: &str) -> Result<()> {
    has_room
        .then_some(())
        .ok_or_else(|| GroupError::Full(reason.to_owned()))
}
