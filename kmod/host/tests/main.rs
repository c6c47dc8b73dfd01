// SPDX-License-Identifier: GPL-2.0-only
//! The lock manager's tests. They are one program, so that its generic code is compiled once.
#![expect(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod at_once;
mod claims;
mod claims_model;
mod cluster;
mod first_lock;
mod guesses;
mod hazards;
mod masters;
mod memory;
mod middle_conversions;
mod model;
mod netlink_spec;
mod shard;
mod steady;
mod stopped;
mod support;
mod waits;
