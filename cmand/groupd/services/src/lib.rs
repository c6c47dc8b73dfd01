// SPDX-License-Identifier: MIT OR Apache-2.0
//! The group services as deterministic state machines, and the protocol by which programs use them.
//!
//! Every groupd keeps a [`Registry`] of all groups, and applies the programs' requests to it in
//! cmand's total order. A [`Service`] therefore sees only joins, requests and departures, one at a
//! time. Programs use the crate `conclave`, not this one.
//!
//! All types are encoded with postcard, which numbers variants and fields by position. Add variants
//! at the end, and change no others.

pub mod barrier;
pub mod checkpoint;
mod error;
pub mod events;
pub mod group;
pub mod protocol;
pub mod queue;
mod registry;
mod service;
#[cfg(test)]
mod tests;
pub mod transaction;
pub mod vote;

pub use error::GroupError;
pub use error::Result;
pub use registry::Registry;
pub use registry::STATE_LIMIT;
pub use registry::Summary;
pub use service::Context;
pub use service::Departure;
pub use service::Member;
pub use service::Output;
pub use service::Service;

/// The members of one group. A list of them fits a packet.
pub(crate) const MEMBER_LIMIT: usize = 1024;
