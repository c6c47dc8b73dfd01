// SPDX-License-Identifier: GPL-2.0-only
//! The kernel module's user-space ABI as a crate, built from the same source files as the module.
//!
//! Each constant, name and id therefore has one type in the kernel and in all programs. The crate
//! adds only the trait implementations of the cargo features `serde` and `schemars`.

#[path = "mod.rs"]
mod interface;
#[cfg(feature = "serde")]
mod serde;

pub use interface::{configfs, device, lock, netlink, node, plock, waits};
