// SPDX-License-Identifier: GPL-2.0-only
//! State transfer for a replicated state machine. A joining member buffers messages while it
//! receives a snapshot taken at a known point in the group's total order. It ends up with the same
//! state as if it had always been a member.
//!
//! Each member has one [`Transfer`] and feeds it group views, messages and snapshot parts in
//! delivery order. The results say which messages to apply, which state to start from and when to
//! send a snapshot. The caller defines, encodes and sends the messages and the state; this crate
//! performs no I/O.
//!
//! # States
//! | State | Event | Next | Result |
//! |---|---|---|---|
//! | `Outside` | a group view in which this node joined | `Joining` | |
//! | `Joining` | a message, which is buffered | `Joining` | [`Hearing::Kept`] |
//! | `Joining` | buffer overflow ([`Limits`]); it is discarded | `Behind` | [`Hearing::GaveUp`] |
//! | `Joining` | the last part of a snapshot at its mark or later | `Known` | [`Begin::Adopted`] |
//! | `Joining` | no member has the state, none joined earlier | `Known` | [`Begin::Founded`] |
//! | `Behind` | a message | `Behind` | [`Hearing::Missed`] |
//! | `Behind` | its own snapshot request (*ask*) is delivered | `Joining` | |
//! | `Known` | a message | `Known` | [`Hearing::Apply`] |
//! | any | a group view without this node | `Outside` | |
//!
//! # Who sends a snapshot
//! A *mark* is a point in the total order: a group view, or a snapshot request after it. A member's
//! mark is that of its join or its latest request, and it can use any snapshot taken at that mark
//! or later. At each mark, the lowest member that has the state sends a snapshot if another member
//! still needs one. If the sender leaves or fails first, the next lowest takes over. If no member
//! has the state, those with the earliest mark apply their buffered messages to an empty state and
//! send the result to the others. A member that joins an empty group does so immediately.
//!
//! # Invariants the tests check
//! 1. Two members that have the state and have received the same events have identical states.
//! 2. No member starts from an empty state while another member has the state.
//! 3. When its last part is delivered, a snapshot is complete at all members or at none, because
//!    members that do not need it also count its parts. All members therefore agree on who has the
//!    state, except that a waiting joiner assumes that all earlier members have it.
//! 4. Once faults stop, every member obtains the state.
//! 5. Buffered data stays within [`Limits`]. On overflow, a joiner reports it and requests a new
//!    snapshot. An oversized snapshot is neither sent nor accepted. No state omits a message.
//!
//! A snapshot is ignored if it is stale, a duplicate, or from a member that lacks the state.

mod transfer;

pub use transfer::Begin;
pub use transfer::Hearing;
pub use transfer::Limits;
pub use transfer::Mark;
pub use transfer::Part;
pub use transfer::TooLarge;
pub use transfer::Transfer;
pub use transfer::Turn;
