// SPDX-License-Identifier: GPL-2.0-only
//! When each node of a tie may start an attempt to fence the other: time division.
//!
//! The nodes cannot talk, and a fence device carries out a request even if its sender has lost
//! power since. If attempts of both nodes overlap, both nodes can be powered off. A pause after
//! each failure does not prevent that, because attempts fail after different times and the two
//! series drift into each other. So both nodes derive one timetable from the configuration, and
//! count it from the moment at which they notice the tie:
//!
//! ```text
//! leader    |x  x  x|---- gap ----                |x  x  x  x|---- gap ----
//! follower                        x---- gap ----                           x---- gap ----
//! ```
//!
//! In the first round, the preferred node leads. The preference can change while the nodes lose
//! contact, so a node that is not sure of it skips that round, and the configuration alone orders
//! the later ones.
//!
//! An attempt (`x`) starts only in its node's turn. The gap after a turn covers the longest attempt
//! and a margin, so an attempt that works has ended the other node before that node's next turn.
//! The timetable does not depend on how or when attempts end. `docs/internals/fencing.md` lists
//! the assumptions.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::Serialize;

use crate::Instant;
use crate::NodeId;
use crate::Tie;

/// Pause after a failed attempt before the next, milliseconds. Long enough for
/// an operator to read the log line, short beside an agent's own timeout.
pub const RETRY_DELAY_MS: u64 = 3000;

/// The smallest margin between the attempts of two nodes, milliseconds. A short detection time
/// alone would leave no room for a late timer, or for a device that is still switching when its
/// agent is killed.
const MARGIN_MS: u64 = 3_000;

/// An attempt may start this long after the end of its turn, milliseconds: timers are never exact.
pub(crate) const GRACE_MS: u64 = 1_000;

/// Gaps grow by the age of the tie divided by this, which covers clocks that differ by 200 ppm.
const DRIFT_DIVISOR: u64 = 5_000;

/// The configured times of an attempt to fence a node, milliseconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Attempt {
    /// The shortest delay before the first attempt.
    pub delay_ms_min: u64,
    /// The longest delay before the first attempt.
    pub delay_ms_max: u64,
    /// The time that all methods together may take.
    pub limit_ms: u64,
}

/// The settings from which the timetable of a tie follows.
#[derive(Debug, Clone, Default)]
pub struct TieTimes {
    /// The configured `tie_delay_ms`, if any.
    pub head_start_ms: Option<u64>,
    /// By the node to be fenced.
    pub attempts: BTreeMap<NodeId, Attempt>,
    /// A random number that picks this node's delay. Only this field may differ between nodes.
    pub chance: u64,
}

/// What a daemon must pass on to its successor, so that the node keeps its turns.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TieStart {
    pub(crate) tie: Tie,
    /// When this node noticed the tie, on a clock that all daemons of one boot share.
    pub(crate) at_ms: u64,
    /// Whether the other node was the preferred survivor then.
    pub(crate) yields: bool,
}

/// The two nodes of a tie, from the view of one of them.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Pair {
    pub(crate) own: NodeId,
    pub(crate) other: NodeId,
    /// Whether the other node is the preferred survivor.
    pub(crate) yields: bool,
}

/// One node's part of the timetable, in milliseconds from its start.
#[derive(Debug, Clone, Copy)]
struct Side {
    /// Bounds of the start of the first attempt.
    earliest: u64,
    latest: u64,
    /// From the end of this node's turn to the other node's turn.
    gap: u64,
}

/// The times between which attempts may start.
#[derive(Debug, Clone, Copy)]
struct Turn {
    opens: Instant,
    closes: Instant,
}

impl Turn {
    fn between(start: Instant, opens_ms: u64, closes_ms: u64) -> Self {
        Self {
            opens: start.after(opens_ms),
            closes: start.after(closes_ms.max(opens_ms)),
        }
    }
}

/// This node's turns in one tie.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Turns {
    start: Instant,
    leader: Side,
    follower: Side,
    leads: bool,
    /// The turns of this node and of the other one in the first round.
    first: [Turn; 2],
    /// The start of the second round, in milliseconds from `start`.
    round_ms: u64,
    /// Whether this node leads the first round.
    begins: bool,
    /// By how much the two nodes' views of the time may differ.
    margin_ms: u64,
}

impl TieTimes {
    /// The timetable of a tie that begins at `start`. The two nodes notice a tie up to
    /// `detection_ms` apart.
    pub(crate) fn turns(&self, start: Instant, pair: Pair, detection_ms: u64) -> Turns {
        let margin_ms = detection_ms.max(MARGIN_MS);
        let (preferred, yielding) = match pair.yields {
            true => (pair.other, pair.own),
            false => (pair.own, pair.other),
        };
        let early = self.side(yielding, 0, margin_ms);
        let default_ms = early.latest.saturating_add(early.gap);
        let head_start_ms = self.head_start_ms.unwrap_or(default_ms);
        let late = self.side(preferred, head_start_ms, margin_ms);
        let (own, other) = if pair.yields {
            (late, early)
        } else {
            (early, late)
        };
        // The delay of a method can outweigh a short head start.
        let is_swapped = late.earliest < early.earliest;
        let (leader, follower) = match is_swapped {
            true => (late, early),
            false => (early, late),
        };
        let choices = own.latest.saturating_sub(own.earliest).saturating_add(1);
        let leads = pair.yields == is_swapped;
        let first = |leads, opens_ms| match leads {
            true => Turn::between(
                start,
                opens_ms,
                follower.earliest.saturating_sub(leader.gap),
            ),
            false => Turn::between(start, opens_ms, opens_ms),
        };
        let over = |side: Side| after_gap(side.latest, side.gap);
        Turns {
            start,
            leader,
            follower,
            leads,
            first: [
                first(leads, own.earliest.saturating_add(self.chance % choices)),
                first(!leads, other.latest),
            ],
            round_ms: over(leader).max(over(follower)),
            begins: leads,
            margin_ms,
        }
    }

    /// The same, with the later rounds in the order of the configuration: `yields`.
    pub(crate) fn shared_turns(
        &self,
        start: Instant,
        pair: Pair,
        yields: bool,
        detection_ms: u64,
    ) -> Turns {
        let of = |yields| self.turns(start, Pair { yields, ..pair }, detection_ms);
        let Turns { first, begins, .. } = of(pair.yields);
        Turns {
            first,
            begins,
            round_ms: of(false).round_ms.max(of(true).round_ms),
            ..of(yields)
        }
    }

    /// The time from the start of a tie to the first attempt of `own`, if `other` is preferred.
    #[must_use]
    pub fn longest_wait_ms(&self, own: NodeId, other: NodeId, detection_ms: u64) -> u64 {
        let yields = true;
        let turns = self.turns(Instant(0), Pair { own, other, yields }, detection_ms);
        match turns.leads {
            true => turns.leader.latest,
            false => turns.follower.latest,
        }
    }

    /// The part of the node that fences `target` after waiting for `wait_ms`.
    fn side(&self, target: NodeId, wait_ms: u64, margin_ms: u64) -> Side {
        let attempt = self.attempts.get(&target).copied().unwrap_or_default();
        let gap = attempt.limit_ms.saturating_add(margin_ms);
        Side {
            earliest: wait_ms.saturating_add(attempt.delay_ms_min),
            latest: wait_ms.saturating_add(attempt.delay_ms_max),
            gap: gap.max(self.head_start_ms.unwrap_or(0)),
        }
    }
}

impl Turns {
    /// The first time from `at` on at which an attempt may start.
    pub(crate) fn next(&self, at: Instant) -> Instant {
        self.turn(at).opens.max(at)
    }

    /// The same for a tie that was postponed until `at`. That can be anywhere in the timetable, so
    /// the node that would not have begun lets the other one's next turn pass.
    pub(crate) fn resume(&self, at: Instant) -> Instant {
        let other = Self {
            leads: !self.leads,
            first: [self.first[1], self.first[0]],
            ..*self
        };
        match self.begins {
            true => self.next(at),
            false => self.next(other.next(at.after(self.margin_ms))),
        }
    }

    /// The start of the second round.
    pub(crate) fn second_round(&self) -> Instant {
        self.start.after(self.round_ms)
    }

    /// When to try again after an attempt has failed, if the pause after it ends at `due`. A turn
    /// is used up to its end.
    pub(crate) fn retry(&self, now: Instant, due: Instant) -> Instant {
        let turn = self.turn(now);
        if now < turn.closes {
            due.clamp(turn.opens, turn.closes)
        } else {
            self.next(due)
        }
    }

    /// The turn that includes `at`, or else the next one.
    fn turn(&self, at: Instant) -> Turn {
        let (leader, follower) = (self.leader, self.follower);
        let (mut turn, mut round_ms) = (self.first[0], self.round_ms);
        while turn.closes.after(GRACE_MS) < at {
            // The leader's turn is as long as its gap, so that it wins more often than not.
            let closes_ms = round_ms.saturating_add(leader.gap);
            let follows_ms = after_gap(closes_ms, leader.gap);
            turn = match self.leads {
                true => Turn::between(self.start, round_ms, closes_ms),
                false => Turn::between(self.start, follows_ms, follows_ms),
            };
            round_ms = after_gap(follows_ms, follower.gap);
        }
        turn
    }
}

/// The end of a gap that begins at `from_ms`.
fn after_gap(from_ms: u64, gap_ms: u64) -> u64 {
    let drift_ms = from_ms / DRIFT_DIVISOR;
    from_ms.saturating_add(gap_ms).saturating_add(drift_ms)
}

#[cfg(test)]
mod tests;
