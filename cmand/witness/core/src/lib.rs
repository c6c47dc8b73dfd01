// SPDX-License-Identifier: GPL-2.0-only
//! The quorum witness without I/O: its rule, its protocol and its stored format.
//!
//! When a cluster splits into two halves, each asks the witness whether it may decide the successor
//! of the last view. The witness grants each view to one half ([`Record`]). No clock takes part, so
//! a restart, a pause, or a late or replayed datagram cannot produce a second grant.
//!
//! The witness draws the id and the key of an [`Enrolment`] itself, and keeps them only in the same
//! block as the record ([`stored`]). A witness that loses a record has therefore lost the key too,
//! and cannot answer for that enrolment again.

mod client;
mod enrolment;
pub mod escrow;
mod record;
pub mod stored;
pub mod wire;

pub use cmand_view::Instant;
pub use cmand_view::NodeId;

pub use client::Client;
pub use client::Health;
pub use client::Outcome;
pub use enrolment::Enrolment;
pub use enrolment::EnrolmentId;
pub use enrolment::Key;
pub use record::Answer;
pub use record::Record;
pub use record::Request;

#[cfg(test)]
mod tests;
