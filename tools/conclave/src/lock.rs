// SPDX-License-Identifier: MIT OR Apache-2.0
//! Locks on the DLM's device interface.
//!
//! Each lock has an open file to itself, taken from a pool. A waiter therefore reads its own
//! results: there is no dispatcher thread, and a command can inherit exactly one lock.
//!
//! From the bottom: `record` has the layouts, `device` decides which thread writes them, `slot`
//! follows one lock's operations, and `handle` releases a lock in whatever state it is dropped.

mod device;
mod guard;
mod handle;
mod lockspace;
mod options;
mod record;
mod slot;
#[cfg(test)]
mod tests;
mod validity;
mod worker;

pub use guard::Guard;
pub use lockspace::Lockspace;
pub use lockspace::Request;
pub use options::Mode;
pub use options::Options;
pub use options::Value;
pub(crate) use options::check_name;
