// SPDX-License-Identifier: GPL-2.0-only
//! Keeps an evicted node out of the ring while sbd has to reset it.
//!
//! Pacemaker's watchdog fencing only waits, and relies on the lost node staying inquorate. If that
//! node rejoined during the wait, its sbd would feed the watchdog again, and the node could run
//! its resources when the others take them over.

use cmand_view::Member;
use cmand_view::View;

use crate::Instant;

/// Longer than sbd needs to reset an inquorate node, with any usual watchdog timeout. With a disk,
/// sbd resets only on request, so the absence must end.
pub const ABSENCE_MS: u32 = 120_000;

/// Whether groupd may join cmand's group.
#[derive(Debug)]
pub(crate) enum Absence {
    /// From this time on.
    Until(Instant),
    /// The next view decides. These were the other members when the connection to cmand ended.
    Undecided(Vec<Member>),
}

impl Absence {
    /// Returns whether an absence begins. A former peer in the same incarnation has continued
    /// without this node. After a reload or a stalemate that has ended all incarnations, none has.
    pub(crate) fn handle_view(&mut self, now: Instant, view: &View) -> bool {
        let Self::Undecided(peers) = self else {
            return false;
        };
        let was_evicted = peers.iter().any(|peer| view.members.contains(peer));
        *self = Self::Until(now.after(if was_evicted { ABSENCE_MS.into() } else { 0 }));
        was_evicted
    }

    pub(crate) fn is_over(&self, now: Instant) -> bool {
        matches!(self, Self::Until(end) if *end <= now)
    }
}
