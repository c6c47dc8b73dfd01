// SPDX-License-Identifier: GPL-2.0-only
//! A node's view of shared storage, without I/O: which LUNs the cluster uses, whether they answer,
//! and which reservation commands to send. [`Storage`] is the state machine.
//!
//! # Invariants
//! Test builds assert each one where it is established.
//!
//! 1. Every change of a reservation follows a read and then the delivery of an announcement, so it
//!    is decided on a membership that is newer than the read.
//! 2. A node registers only if that delivery finds it a quorate member that is not a victim, and
//!    only on a LUN in the cluster's set.
//! 3. A victim is excluded only by reads that follow the end of its announced registrations.
//! 4. A LUN is reserved only when every member that uses or reads it has registered its paths.
//! 5. The only keys that are removed are those of victims, of fenced nodes, of removed nodes, and
//!    of this node's earlier boots.
//! 6. No exclusion succeeds beside a key that the configuration does not have.
//! 7. An exclusion succeeds only if every path that answers shows the LUN reserved, and without a
//!    key of the victim.
//!
//! `docs/internals/storage.md` has the reasons, and the assumptions about the target.

mod access;
mod announcer;
mod cluster;
mod context;
mod covers;
pub mod disk;
mod eviction;
mod exclusion;
mod held;
mod io;
mod keys;
mod lun;
#[cfg(any(test, feature = "model"))]
pub mod model;
mod obstacle;
mod peers;
mod probe;
pub mod report;
mod storage;
mod surveys;

pub use cluster::Cluster;
pub use io::Input;
pub use io::Output;
pub use io::Settings;
pub use io::Status;
pub use keys::Key;
pub use keys::Scheme;
pub use storage::Storage;

/// The interval between the surveys, reads and reports of a node.
pub const ROUND_MS: u64 = 5_000;

/// A LUN without a successful read for this long has stalled.
pub const STALL_MS: u64 = 3 * ROUND_MS;

/// A change that has not reached the kernel this long after its decision is dropped.
pub const DISPATCH_MS: u64 = 2_000;

/// The timeout of a registration. Fencing may have to wait for one, so it is short. All other
/// commands have the disk's own timeout.
pub const COMMAND_MS: u32 = 10_000;

#[cfg(test)]
mod tests;
