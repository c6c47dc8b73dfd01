// SPDX-License-Identifier: GPL-2.0-only
//! What the core needs from its shell.

use cmand_view::Member;

use crate::NodeId;
use crate::Ring;

/// One connection of a client. Ids are never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClientId(pub u64);

/// Why a request was not carried out. No state has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rejected {
    /// Back-pressure: offer the same request again after the next input.
    Throttled,
    /// The client violates the protocol and must be disconnected.
    Invalid(&'static str),
}

/// An infrequent action for the shell.
#[derive(Debug, Clone, PartialEq, Eq, strum::VariantNames)]
pub enum Effect {
    /// Clients see a new ring, or a new quorum state in the same ring.
    Ring(Ring),
    /// Ask fenced to fence a member, and pass the result to [`crate::Groupd::handle_fenced`].
    Fence {
        /// The node and boot to fence.
        member: Member,
        /// The client's reason.
        reason: String,
    },
    /// Apply the local files to the cluster, and pass them to [`crate::Groupd::handle_reloaded`].
    Reload,
    /// Another node reloads. Read the local files again, and pass them to [`crate::Groupd::load`].
    Reread,
    /// Change the expected votes, and pass the result to [`crate::Groupd::handle_expected`].
    Expect(u32),
    /// Let cmand bootstrap without the nodes that it waits for.
    Unblock,
    /// Tell fenced that an operator has confirmed this node to be off.
    Confirm(NodeId),
    /// Log why a request was refused; its error code cannot say that.
    Warn(String),
    /// Exit, for the given reason.
    Stop(String),
}

/// The shell. Calls that name a client that is gone do nothing.
pub trait Host {
    /// Queues the response to a client's request.
    fn respond(&mut self, client: ClientId, response: &[u8]);
    /// Queues an event, which consists of `head` followed by `payload`.
    fn notify(&mut self, client: ClientId, head: &[u8], payload: &[u8]) {
        self.notify_all(&[client], head, payload);
    }
    /// Queues one event for several different clients.
    fn notify_all(&mut self, clients: &[ClientId], head: &[u8], payload: &[u8]);
    /// The largest fragmented message. Its sender reads no events until it has sent all of it, so
    /// the whole message must fit its backlog.
    fn message_limit(&self) -> usize;
    /// Sends a message to [`crate::GROUP`].
    fn multicast(&mut self, message: &[u8]);
    /// Disconnects a client. A call of [`crate::Groupd::disconnect`] follows.
    fn disconnect(&mut self, client: ClientId, reason: &str);
    /// Queues an action.
    fn push(&mut self, effect: Effect);
    /// Whether the kernel has DLM lockspaces.
    fn has_lockspaces(&self) -> bool;
    /// Whether a client may use this process id.
    fn is_own_pid(&self, client: ClientId, pid: u32) -> bool;
    /// Opens a zero-copy buffer and writes its token into it, unless it must be refused.
    fn open_buffer(&mut self, client: ClientId, path: &[u8]);
    /// The request that is stored in a zero-copy buffer.
    fn read_buffer(&mut self, client: ClientId, token: u64) -> Option<Vec<u8>>;
    /// Closes a zero-copy buffer.
    fn close_buffer(&mut self, client: ClientId, token: u64);
}
