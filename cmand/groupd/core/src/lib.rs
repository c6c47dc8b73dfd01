// SPDX-License-Identifier: GPL-2.0-only
//! groupd's core: corosync's five client services on top of one cmand group, without I/O.
//!
//! [`Groupd`] routes between these parts:
//!
//! - `rings` decides which ring and quorum state the clients see. Start reading there.
//! - `stream` carries records of any size in cmand's messages, which [`wire`] defines.
//! - `groups` is the replicated table of process groups.
//! - `cpg`, `cmap`, `quorum` and `cfg` serve the requests, whose layout is in [`ipc`].
//! - `overrides` and `confirmation` map an administrator's emergency commands.
//!
//! The simulator checks these rules:
//!
//! 1. Nodes in the same ring deliver the same events in the same order, until one of them leaves.
//! 2. A member receives each of its own messages exactly once, in the order of sending.
//! 3. Two processes that missed any of each other's events both see the other leave and return.
//! 4. A node reports quorum only while cmand answers, and for at most the hold time after cmand
//!    has lost quorum. `tie_is_quorate` and `forced` are the exceptions.
//!
//! [`programs`] is a separate core, for the group services of the `conclave` library.
//!
//! `docs/internals/groupd.md` describes the design.

mod absence;
mod access;
mod cfg;
mod cluster;
mod cmap;
mod confirmation;
mod cpg;
mod forced;
mod groupd;
mod groups;
mod handles;
mod host;
pub mod ipc;
mod keys;
mod overrides;
pub mod programs;
mod quorum;
mod rings;
mod stream;
mod turnout;
pub mod wire;

pub use absence::ABSENCE_MS;
pub use access::Access;
pub use cluster::Cluster;
pub use cluster::LocalFiles;
pub use cluster::Node;
pub use cluster::Reachability;
pub use cmand_view::Instant;
pub use cmand_view::NodeId;
pub use groupd::Groupd;
pub use host::ClientId;
pub use host::Effect;
pub use host::Host;
pub use host::Rejected;
pub use ipc::Service;
pub use rings::Ring;
pub use rings::TIE_HOLD_MS;

/// The cmand group that carries all process groups.
pub const GROUP: &str = cmand_view::groups::SERVING;
