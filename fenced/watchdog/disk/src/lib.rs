// SPDX-License-Identifier: GPL-2.0-only
//! Poison-pill disks in the format of sbd.
//!
//! The daemons use [`Disks`], whose calls return even if a disk hangs. Tools use [`create`],
//! [`add`] and [`read`]. All I/O is direct, and every write is synchronous and read back.
//! `watchdog_core::pill` decides what the results prove.

mod admin;
mod disks;
mod error;
pub mod format;
mod volume;
mod worker;

pub use admin::add;
pub use admin::create;
pub use admin::read;
pub use disks::Delivery;
pub use disks::Disks;
pub use disks::Owner;
pub use disks::Reading;
pub use error::Error;
pub use error::Fault;
