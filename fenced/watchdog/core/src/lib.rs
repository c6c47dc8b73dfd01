// SPDX-License-Identifier: GPL-2.0-only
//! The decisions of watchdog and poison-pill fencing, without I/O.
//!
//! [`Holder`] decides whether a node feeds its watchdog, and [`Terms::wait_ms`] how long the
//! survivors wait for the reset. [`pill`] decides when a poison pill counts as delivered, and
//! [`marks`] whether a disk is shared. [`fencing`] is the fence method that combines them.
//!
//! Rules:
//!
//! 1. From its first lease until it disarms, an incarnation's watchdog is fed only under a lease.
//! 2. No other incarnation can extend that lease, change its terms or disarm the watchdog.
//! 3. Every set of disks that gives a lease shares a disk with every set that delivers a pill.
//! 4. After a pill has been read, the watchdog is never fed again.
//! 5. A pill counts only on a disk that has every write that the victim's boot has announced.

pub mod fencing;
mod holder;
pub mod marks;
pub mod pill;
#[cfg(feature = "serde")]
pub mod protocol;

pub use cmand_view::watchdog::Armed;
pub use cmand_view::watchdog::Driver;
pub use cmand_view::watchdog::Lease;
pub use cmand_view::watchdog::Terms;
pub use cmand_view::watchdog::two_stage_expiry_ms;
pub use holder::Holder;
pub use holder::Phase;
pub use holder::Refused;
