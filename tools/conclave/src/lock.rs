// SPDX-License-Identifier: MIT OR Apache-2.0
//! Locks on the DLM's device interface.
//!
//! A lock normally has an open file to itself, taken from a pool. A waiter therefore reads its own
//! results, and a command can inherit exactly one lock. Only a process that is short of descriptors
//! puts further locks on a `shared` file, with a thread that distributes the results.
//!
//! From the bottom: `record` has the layouts, `port` is an open file, `device` decides which thread
//! writes to it, `slot` follows one lock's operations, and `handle` releases a lock in whatever
//! state it is dropped.

mod anchor;
mod device;
mod guard;
mod handle;
mod lockspace;
mod options;
mod owner;
mod port;
pub(crate) mod record;
mod request;
mod shared;
mod slot;
mod source;
mod stand_in;
#[cfg(test)]
mod tests;
mod validity;
mod worker;

pub use guard::Guard;
pub use lockspace::Lockspace;
pub use options::Mode;
pub use options::Options;
pub use options::Value;
pub(crate) use options::check_name;
pub use owner::Owner;
pub use port::disown_locks;
pub use request::Request;
