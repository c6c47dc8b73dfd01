// SPDX-License-Identifier: GPL-2.0-only
//! Lockspace membership as a deterministic state machine: it decides which nodes are in each
//! lockspace, when the kernel must stop a lockspace, and when it can start it again.
//!
//! [`Controld`] takes events from cmand (views, quorum, group views and group messages, in the
//! order of one connection), the state of the fence domain, the kernel's requests and results, and
//! the time. It emits [`Effect`]s. It uses no socket, clock or thread, so the daemon and the
//! simulator run the same code. POSIX locks have their own state machine in [`plock`].
//!
//! # Membership changes
//!
//! Each lockspace has a group `dlm:ls:NAME`, whose members are the nodes that use it. Each view of
//! that group is a *change*. Every member stops the lockspace in its kernel immediately, waits for
//! the conditions below, and then sends a START message with the number of the change. The START
//! messages form a barrier: once a member has one from every member of the newest change, it starts
//! the lockspace with that member list.
//!
//! ```text
//!  join request          first group view          all STARTs received
//! ──► Waiting ──► Joining ──────────────► Member ┌──────────────────► running
//!   (protocol)   (cmand)                    │    │ conditions, START     │
//!                                     stop  └────┴──◄── group view ──────┘
//!                          leave request: Leaving ── last group view ──► gone
//! ```
//!
//! A member sends START when all of these hold:
//!
//! - The kernel has stopped the lockspace.
//! - The cluster view is quorate and at least as new as the change. A *remnant*, which lost quorum
//!   through clean leaves only, suffices for a lockspace that has run on this node.
//! - Every member that failed since the last completed start is fenced. A new member does not know
//!   of earlier failures, so if *all* members are new, they wait until the fence domain has no
//!   victims.
//!
//! # Failure of the daemon
//!
//! If dlm_controld fails while its kernel has lockspaces, the other daemons have its node fenced.
//! If no other daemon is running, the node's own fenced requests the fencing, and so does the next
//! dlm_controld on that node when it finds the abandoned lockspaces. A node that joins such a
//! lockspace in the meantime learns of the failure from the group view (`lost`), and also waits for
//! the fencing.
//!
//! # Invariants
//!
//! The simulator's checkers test these rules:
//!
//! 1. An inquorate node starts no lockspace, except to restart one in a remnant.
//! 2. A lockspace does not start while a node outside the change may hold locks in it, unless that
//!    node was fenced or left cleanly.
//! 3. All members start a change with the same member list.
//! 4. When a member starts a change, every member of that change has stopped the lockspace since
//!    its previous start.
//! 5. Each join or leave request from the kernel gets at most one reply, and a join succeeds only
//!    after the lockspace has started.
//! 6. With the in-tree module, no lockspace runs with a member that has no node entry, and none
//!    starts while the module would mistake a failure for a clean leave (`in_tree.rs`).
//!
//! The core asserts its part of rules 1 to 4 (`controld/conditions.rs`). The assertions cover only
//! its own state: no message, view or kernel request can make one fail.

mod controld;
pub mod deadlock;
mod effect;
mod fencing;
mod id;
mod in_tree;
mod lockspace;
pub mod node;
mod own_group;
pub mod plock;
pub mod report;
pub mod runs;
pub mod waits;
pub mod wire;

pub use cmand_view::BootId;
pub use cmand_view::Departed;
pub use cmand_view::Departure;
pub use cmand_view::GroupView;
pub use cmand_view::Incarnation;
pub use cmand_view::Instant;
pub use cmand_view::Member;
pub use cmand_view::NodeId;
pub use cmand_view::View;
pub use controld::Config;
pub use controld::Controld;
pub use controld::Found;
pub use controld::Phase;
pub use effect::Accusation;
pub use effect::DropReason;
pub use effect::Effect;
pub use effect::Notice;
pub use effect::OddRequest;
pub use effect::Start;
pub use fencing::FenceState;
pub use id::global_id;
pub use in_tree::Module;
pub use node::Node;
pub use own_group::OWN_GROUP;

/// Start of the name of each lockspace's group.
pub const GROUP_PREFIX: &str = cmand_view::groups::LOCKSPACE_PREFIX;

/// The group of a lockspace.
#[must_use]
pub fn lockspace_group(lockspace: &str) -> String {
    format!("{GROUP_PREFIX}{lockspace}")
}
