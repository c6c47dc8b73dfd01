// SPDX-License-Identifier: GPL-2.0-only
//! Failure detection, membership, quorum and totally ordered group messages, as a deterministic
//! state machine without I/O. `docs/internals/membership.md` explains the design.
//!
//! A [`Core`] is one incarnation of one node. Its inputs are datagrams ([`Core::handle_datagram`]),
//! timeouts ([`Core::handle_timeout`], due at [`Core::next_timeout`]) and requests from local
//! clients ([`Core::join_group`], [`Core::send`], [`Core::leave`], …). Its outputs are [`Effect`]s.
//! The daemon and the simulator both run this crate. They also run [`changes`], which drives
//! configuration pushes and key rotation from outside the real-time thread.
//!
//! # Layers
//! From the bottom: `wire`, `transport`, `detector`, `membership` and `services`. `node` routes
//! between them. `docs/internals/cmand-layers.md` follows a message and a view change through them.
//!
//! # View agreement
//! ```text
//!             a quorum is reachable         all promised        all accepted
//!   proposer: idle ---------------> PROPOSE ------------> ACCEPT ------------> COMMIT
//!                                      |                    |                    |
//!                                      v      FILL          v                    v
//!   acceptor:                       promised ----> flushed -> pending -----> installed
//! ```
//! One instance of Paxos decides the successor of each view. Ballots are ordered by round and
//! proposer. The acceptors are the members of the proposed view, and they must hold a quorum. Two
//! ballots that can succeed therefore share an acceptor, which reports its accepted value
//! (`pending`) to the later proposer. Between the two phases, a flush (`FILL`) gives all continuing
//! members the same messages of the old view. A member that misses the commit installs its pending
//! view as soon as it sees another node in that view.
//!
//! # Node states
//! ```text
//!   Joining --(view with this incarnation)--> Member --(own leave delivered)--> Left
//!      ^                                        |
//!      |                                        | the cluster continued without this node
//!      +--(in no group: new incarnation)--------+--(otherwise)--> Expelled
//! ```
//!
//! # Rules the checkers test
//! 1. Quorate views with the same number are identical. A view has one predecessor and at most one
//!    quorate successor, and a node moves only from a view to its successor, or leaves. An
//!    inquorate view (rule 2) can share its number with a view that other nodes bootstrapped; their
//!    tags differ. While nodes are leaving, a view can have an inquorate successor as well as a
//!    quorate one: see [`cmand_quorum`].
//! 2. Every view is legal: its members have quorum, or it differs from its predecessor only by
//!    members that left cleanly.
//! 3. Virtual synchrony: members that move together from view V to view W have delivered the same
//!    messages in V, in the same order. No member delivers a message twice.
//! 4. Uniform delivery: a message is delivered only when every member of the view has received it.
//! 5. While a node remains a member, its messages are delivered in the order in which it sent them,
//!    also across view changes.
//! 6. Once faults stop, all nodes that can reach each other end up in one view.
//! 7. A core that knows which boots were fenced reports those that are still running, and no other.
//! 8. No view is formed with a node that another of its members has barred from rejoining.
//! 9. Reachable members are evicted one at a time, and not at all if half of the members or more
//!    would have to go.
//! 10. Unauthenticated, replayed or stale packets and those of other clusters change no state.
//! 11. A node is reachable if any link to it works. A link that fails, loses packets, flaps or
//!     works in only one direction causes no view change.
//!
//! The core asserts its part of rules 2 to 4 before it sends and after it receives. The assertions
//! cover only its own state: invalid input is rejected before it reaches them.

mod aead;
pub mod agreement;
#[cfg(feature = "serde")]
mod call;
mod config;
mod detector;
mod effect;
mod endpoint;
mod env;
pub mod event;
mod file_parts;
#[cfg(test)]
mod fixture;
pub mod groups;
pub mod handover;
mod membership;
mod node;
mod open_vote;
mod order;
pub mod precedence;
pub mod rotation;
pub mod seal;
mod services;
mod transport;
pub mod wire;

pub use cmand_quorum::Breaker;
pub use cmand_quorum::Ties;
pub use cmand_view::BootId;
pub use cmand_view::Departed;
pub use cmand_view::Departure;
pub use cmand_view::Fencing;
pub use cmand_view::GROUP_NAME_LIMIT;
pub use cmand_view::GroupView;
pub use cmand_view::Incarnation;
pub use cmand_view::Instant;
pub use cmand_view::Member;
pub use cmand_view::NodeId;
pub use cmand_view::PAYLOAD_LIMIT;
pub use cmand_view::Tie;
pub use cmand_view::View;
#[cfg(feature = "serde")]
pub use cmand_view::protocols;
pub use config::Absent;
pub use config::Config;
pub use config::LiveConfig;
pub use config::NodeConfig;
pub use config::Priorities;
pub use config::RememberedConfig;
pub use effect::Effect;
pub use effect::KeyNews;
pub use effect::Petition;
pub use effect::RequestError;
pub use effect::Sink;
pub use effect::StateWrite;
pub use endpoint::Endpoint;
pub use endpoint::HeardOn;
pub use endpoint::LinkId;
pub use endpoint::LinkSet;
pub use event::Event;
pub use event::Level;
pub use membership::DeadWire;
pub use membership::Standing;
pub use membership::WINDOW_MS_MAX;
pub use membership::WindowStatus;
pub use membership::explain::Need;
pub use node::Core;
pub use node::PeerStatus;
pub use node::Status;
pub use open_vote::OpenVote;
pub use services::changes;
pub use services::reconfig::member_cannot_move;
pub use services::tokens;
pub use transport::LinkState;
pub use transport::LinkStatus;

/// The identity of a view. Views of the same number with different tags are views of different
/// clusters, grown after a majority lost its memory.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ViewId {
    /// Larger in each following view.
    pub number: u64,
    /// Drawn at random by whoever proposed it.
    pub tag: u64,
}

impl ViewId {
    /// The upper half of a provisional view's tag.
    const PROVISIONAL: u64 = 0x7072_6f76;

    pub(crate) fn new(number: u64, random: u64, is_provisional: bool) -> Self {
        let tag = match is_provisional {
            true => (Self::PROVISIONAL << 32) | (random >> 32),
            false if random >> 32 == Self::PROVISIONAL => !random,
            false => random,
        };
        Self { number, tag }
    }

    /// Whether the view exists only by the permissive rules, so that another cluster may be quorate
    /// beside it. It issues no fencing tokens.
    pub(crate) fn is_provisional(self) -> bool {
        self.tag >> 32 == Self::PROVISIONAL
    }
}
