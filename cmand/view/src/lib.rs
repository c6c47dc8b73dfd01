// SPDX-License-Identifier: GPL-2.0-only
//! Plain data types for membership: nodes, incarnations, cluster views, group views and time.
//!
//! cmand's core produces these values, its client delivers them, and the cores of fenced and
//! dlm_controld consume them without conversion. The crate has no protocol logic and no I/O.
//! [`NodeId`] comes from `dlm-uapi`, because the lock manager uses the same node ids.

mod fencing;
#[cfg(feature = "fingerprint")]
mod fingerprint;
mod group_view;
pub mod groups;
pub mod heartbeats;
mod instant;
mod member;
pub mod protocols;
mod round_trips;
mod view;
pub mod watchdog;

pub use dlm_uapi::node::NodeId;

pub use fencing::Fencing;
pub use fencing::Tie;
#[cfg(feature = "fingerprint")]
pub use fingerprint::Fingerprint;
pub use group_view::GroupView;
pub use instant::Instant;
pub use member::BootId;
pub use member::Incarnation;
pub use member::Member;
pub use member::NotABootId;
pub use round_trips::RoundTrips;
pub use view::Departed;
pub use view::Departure;
pub use view::View;

/// Longest group name, bytes.
pub const GROUP_NAME_LIMIT: usize = 128;

/// Longest payload of one group message, bytes.
pub const PAYLOAD_LIMIT: usize = 32 * 1024;

/// How long `dlm_tool lock` lets its command run without quorum by default, in milliseconds. The
/// survivor of two nodes has no quorum until it has fenced its peer.
pub const PROGRAM_GRACE_MS: u64 = 30_000;

/// How long such a command then has from SIGTERM to SIGKILL by default, in milliseconds.
pub const PROGRAM_KILL_MS: u64 = 5_000;
