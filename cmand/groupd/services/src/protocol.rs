// SPDX-License-Identifier: MIT OR Apache-2.0
//! The packets on groupd's `SOCK_SEQPACKET` socket.
//!
//! A connection is one membership. It starts with a join, and has at most one unanswered join or
//! call. The notices that a request causes precede its answer.

use serde::Deserialize;
use serde::Serialize;

use crate::GroupError;
use crate::Member;
use crate::Result;

/// The name of the socket, in the directory of cmand's.
pub const SOCKET: &str = "groupd.sock";

/// The most bytes in a name, topic or key.
pub const NAME_LIMIT: usize = 64;

/// The most bytes in a message or value.
pub const MESSAGE_LIMIT: usize = 28_000;

/// The most bytes in a packet. With groupd's header, it fits one cmand message.
pub const PACKET_LIMIT: usize = 32_700;

/// The most bytes of unread packets that groupd or the library keeps for one member.
pub const BACKLOG_LIMIT: usize = 4 << 20;

/// What each stored item counts against a limit, besides its content.
pub const OVERHEAD: usize = 64;

/// The services. Each has its own name space.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    /// [`crate::group`].
    Group,
    /// [`crate::barrier`].
    Barrier,
    /// [`crate::vote`].
    Vote,
    /// [`crate::transaction`].
    Transaction,
    /// [`crate::events`].
    Events,
    /// [`crate::queue`].
    Queue,
    /// [`crate::checkpoint`].
    Checkpoint,
}

impl Kind {
    /// The name in listings and messages.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Group => "group",
            Self::Barrier => "barrier",
            Self::Vote => "vote",
            Self::Transaction => "transaction",
            Self::Events => "events",
            Self::Queue => "queue",
            Self::Checkpoint => "checkpoint",
        }
    }
}

/// A packet from a program.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ToDaemon<'a> {
    /// Joins the group of this name, with encoded [`crate::Service::Terms`].
    Join(Kind, &'a str, &'a [u8]),
    /// An encoded [`crate::Service::Request`].
    Call(#[serde(serialize_with = "as_bytes")] &'a [u8]),
    /// Ends the membership, without an answer. Any other end of the connection is a failure.
    Leave,
    /// In place of a join: asks for one notice with a [`crate::Summary`] for each group. The node
    /// answers from its own replica.
    List,
}

/// A packet from groupd.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ToProgram<'a> {
    /// The answer to a join.
    Joined(Member),
    /// The answer to a call. The request defines the number; by default it is zero.
    Done(u64),
    /// The negative answer to either.
    Refused(GroupError),
    /// An encoded [`crate::Service::Notice`].
    Notice(#[serde(serialize_with = "as_bytes")] &'a [u8]),
    /// The last packet: the node is outside the primary component.
    Inquorate,
    /// The last packet, for another reason.
    Closed(GroupError),
}

/// Serializes bytes in one piece. The encoding is that of a sequence.
///
/// # Errors
/// Those of the serializer.
pub fn as_bytes<S: serde::Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}

/// Encodes a value.
pub fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::to_extend(value, Vec::new()).expect("all sequences have a known length")
}

/// Decodes a value. Trailing bytes are ignored.
///
/// # Errors
/// [`GroupError::Protocol`].
pub fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T> {
    postcard::from_bytes(bytes).map_err(|_| GroupError::Protocol)
}

/// Validates a name, topic or key.
///
/// # Errors
/// [`GroupError::NameLength`].
pub fn check_name(name: &str) -> Result<()> {
    match name.len() {
        1..=NAME_LIMIT => Ok(()),
        length => Err(GroupError::NameLength(length)),
    }
}

pub(crate) fn check_message(message: &[u8]) -> Result<()> {
    match message.len() {
        0..=MESSAGE_LIMIT => Ok(()),
        length => Err(GroupError::TooLong(length)),
    }
}
