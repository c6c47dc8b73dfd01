// SPDX-License-Identifier: GPL-2.0-only
//! The fence domain as a replicated state machine: which nodes must be fenced, which daemon fences
//! them, and when all members can rely on the result.
//!
//! A [`Node`] takes cmand's events, the clients' requests, the results of agents, and the time. It
//! does no I/O and reads no clock, so the daemon and the simulator run the same code. Its largest
//! part is the [`Domain`].
//!
//! # Invariants
//! The simulator's checkers test these rules. The domain also asserts its part of rules 1, 3, 4
//! and 6.
//!
//! 1. A member that a cluster view reports as failed is a victim from that view on, at every
//!    daemon that has the domain's state.
//! 2. A member that left cleanly is not a victim.
//! 3. A victim is cleared only at a point in the total order: by a group message, or by a view in
//!    which it has rejoined after a reboot.
//! 4. The fence master starts the agents, only while it is quorate, and never against itself. The
//!    next daemon takes over after a failure, or if a victim stays unfenced for long. While there
//!    is quorum and another victim remains, there is a master. The exception is a tie between two
//!    voters (`domain/tie.rs`), in which the two nodes take [`turns`]. An expelled node is also
//!    reset without quorum, at its own request (`domain/resets.rs`).
//! 5. A node that is reachable in a boot that was fenced becomes a victim again, and the method
//!    that reported the false success is not used against that boot (`domain/refuted.rs`). A node
//!    that is reachable in an earlier boot also becomes a victim (`domain/revived.rs`).
//! 6. Each agent is announced to all daemons, with its timeout, before it starts. No other daemon
//!    starts an agent against that victim until the timeout expires or the operation ends.
//! 7. The replicated state survives a restart of all fence daemons. Each daemon saves it, and a
//!    newly formed domain has no state until all its initial members have sent their saved copies.
//!    For a limited time it reports none until all cluster members have (`domain/unheard.rs`).
//! 8. A daemon reports a state ([`Domain::state`] with a view above 0) only after it has received
//!    the domain's state or has formed the domain.
//! 9. What a daemon has switched off, it switches on again or reports, and others do that if it is
//!    lost ([`power`]).
//! 10. A method that says "off" for a running member is not used against it ([`plugs`]).
//! 11. Evidence that a node is off shortens waits, and never replaces its fencing ([`sequence`]).

pub mod domain;
pub mod node;
mod outcome;
pub mod past;
pub mod plugs;
pub mod power;
pub mod run;
pub mod sequence;
pub mod snapshot;
pub mod turns;
pub mod victim;
pub mod wire;

pub use cmand_view::BootId;
pub use cmand_view::Departed;
pub use cmand_view::Departure;
pub use cmand_view::Fencing;
pub use cmand_view::GroupView;
pub use cmand_view::Incarnation;
pub use cmand_view::Instant;
pub use cmand_view::Member;
pub use cmand_view::NodeId;
pub use cmand_view::Tie;
pub use cmand_view::View;
pub use domain::Config;
pub use domain::Domain;
pub use domain::Effect;
pub use domain::Effort;
pub use domain::State;
pub use domain::TieWait;
pub use domain::Wait;
pub use node::Node;
pub use outcome::Outcome;
pub use run::RunId;
pub use victim::Success;
