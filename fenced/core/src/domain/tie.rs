// SPDX-License-Identifier: GPL-2.0-only
//! The fence race of two voters that cannot reach each other, and so have no total order.
//!
//! cmand reports the tie and gets the result; the next view passes it to the whole domain. The
//! nodes take [`turns`](crate::turns), and the preferred one begins.
//!
//! There is no race with a dead peer. If its cmand has exited, it starts no attempt, so turns are
//! not needed. If a device says that it is off, one attempt with that method is made out of turn:
//! an "off" for an outlet that is off cuts nobody.
//!
//! A node that was never in a view starts nothing by itself, because it may be the one that is
//! partitioned. It bootstraps alone if an operator fences or acknowledges its peer.

use std::collections::BTreeSet;

use super::config::Config;
use super::effect::Effect;
use super::membership::Membership;
use super::operations::Operations;
use super::operations::done;
use crate::BootId;
use crate::Fencing;
use crate::Instant;
use crate::NodeId;
use crate::Tie;
use crate::turns::Pair;
use crate::turns::RETRY_DELAY_MS;
use crate::turns::TieStart;
use crate::turns::Turns;
use crate::victim::Record;
use crate::victim::Success;

/// A tie and how far it has come.
#[derive(Debug, Clone, Copy)]
struct Open {
    tie: Tie,
    stage: Stage,
    attempts: u32,
    /// When the last attempt began.
    attempted_at: Instant,
    /// The number of the attempt that an "off" has allowed out of turn.
    early_attempt: Option<u32>,
    /// None if the peer has exited, or if this node never was in a view: the two nodes share no
    /// starting point then.
    turns: Option<Turns>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// Until an operator says something.
    Idle,
    /// Until this time, or for the next turn if that one is missed.
    Waiting(Instant),
    /// An attempt is due at this time, and needs no turn.
    Ordered(Instant),
    /// An agent runs here.
    Running { run: u64 },
    /// cmand was told.
    Broken,
}

/// A boot that this daemon ended as a victim's.
#[derive(Debug, Clone, Copy)]
struct Ended {
    node: NodeId,
    boot_id: BootId,
    fencing: Fencing,
    at: Instant,
}

/// The condition that a tie waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TieWait {
    /// An operator: this node never was in a view.
    Operator,
    /// This node's turn, or the pause after a failed attempt.
    Delay,
    /// An agent runs.
    Fencing,
    /// The view without the other node.
    View,
}

#[derive(Debug, Default)]
pub(super) struct Race {
    open: Option<Open>,
    /// The start of the tie. Until cmand reports one, this is the previous daemon's.
    pub(super) start: Option<TieStart>,
    ended: Option<Ended>,
    /// The nodes whose devices have said "off".
    pub(super) off: BTreeSet<NodeId>,
}

impl Race {
    /// The tie, if this node is the peer in it.
    pub(super) fn with(&self, node: NodeId) -> Option<Tie> {
        self.open.map(|open| open.tie).filter(|it| it.node == node)
    }

    pub(super) fn wait(&self) -> Option<(NodeId, TieWait)> {
        let open = self.open?;
        let wait = match open.stage {
            Stage::Idle => TieWait::Operator,
            Stage::Waiting(_) | Stage::Ordered(_) => TieWait::Delay,
            Stage::Running { .. } => TieWait::Fencing,
            Stage::Broken => TieWait::View,
        };
        Some((open.tie.node, wait))
    }

    pub(super) fn owns(&self, run: u64) -> bool {
        self.open
            .is_some_and(|open| open.stage == Stage::Running { run })
    }

    pub(super) fn has_attempted(&self, node: NodeId) -> bool {
        self.open
            .is_some_and(|open| open.tie.node == node && open.attempts > 0)
    }

    pub(super) fn is_out_of_turn(&self, node: NodeId) -> bool {
        self.open.is_some_and(|open| {
            open.tie.node == node
                && matches!(open.stage, Stage::Running { .. })
                && open.early_attempt == Some(open.attempts)
        })
    }

    /// Allows one attempt out of turn, if the peer is off.
    pub(super) fn hasten(&mut self, now: Instant, config: &Config) {
        let early = now.after(config.post_fail_delay_ms);
        if let Some(open) = &mut self.open
            && self.off.contains(&open.tie.node)
            && open.early_attempt.is_none()
            && matches!(open.stage, Stage::Waiting(due) if early < due)
        {
            open.stage = Stage::Ordered(early);
            open.early_attempt = Some(open.attempts + 1);
        }
    }

    /// Handles cmand's report. `start` is used unless the tie began earlier.
    pub(super) fn set(
        &mut self,
        now: Instant,
        group: &Membership,
        operations: &Operations,
        start: Option<TieStart>,
        fx: &mut Vec<Effect>,
    ) {
        let tie = start.map(|start| start.tie);
        self.start = self.start.filter(|it| Some(it.tie) == tie).or(start);
        if self.open.map(|open| open.tie) == tie {
            return;
        }
        self.cancel(fx);
        self.open = self.start.map(|start| Open::new(now, group, start));
        self.hasten(now, &group.config);
        fx.push(Effect::Changed);
        let Some(tie @ Tie { node, .. }) = tie else {
            return;
        };
        if tie.view > 0 {
            let due = self.next_timeout(group, operations);
            let delay_ms = due.map_or(0, |due| due.since(now));
            fx.push(Effect::TieOpened { node, delay_ms });
        }
        // The peer may have been fenced as a victim. A member has been unreachable for a detection
        // time, or since a device has said "off". A tie with another node begins when that answers.
        if let Some(ended) = self.ended.take()
            && (ended.node, Some(ended.boot_id)) == (node, tie.boot_id)
            && now.since(ended.at) < group.config.detection_ms
            && group.member(node).is_some()
        {
            self.win(ended.fencing, fx);
        }
    }

    /// Records that this daemon has fenced a victim, which may be the peer of a tie.
    pub(super) fn note_fenced(
        &mut self,
        now: Instant,
        node: NodeId,
        record: Record,
        fx: &mut Vec<Effect>,
    ) {
        let Some(boot_id) = record.boot_id.filter(|_| record.cut_off.is_none()) else {
            return;
        };
        let Record { by, at, method, .. } = record;
        let fencing = Fencing { by, at, method };
        if self
            .with(node)
            .is_some_and(|it| it.boot_id == Some(boot_id))
        {
            return self.win(fencing, fx);
        }
        self.ended = Some(Ended {
            node,
            boot_id,
            fencing,
            at: now,
        });
    }

    /// Ends the tie by an agent's method or, without one, by an operator's acknowledgement.
    pub(super) fn resolve(
        &mut self,
        group: &Membership,
        method: Option<u32>,
        at: u64,
        fx: &mut Vec<Effect>,
    ) {
        let by = group.config.node;
        let fencing = Fencing { by, at, method };
        // A peer that answers after a view has dropped it as fenced is a victim too. No view
        // follows that tie, so a message must clear it.
        if let Some(Open { tie, .. }) = self.open
            && group.member(tie.node).is_none()
            && let Some(victim) = group.replica().victims().get(&tie.node)
            && victim.boot_id.is_some_and(|it| Some(it) == tie.boot_id)
        {
            let record = Record::of_tie(fencing, victim.incarnation, victim.boot_id);
            fx.push(done(tie.node, victim, record));
        }
        self.win(fencing, fx);
    }

    fn win(&mut self, fencing: Fencing, fx: &mut Vec<Effect>) {
        self.cancel(fx);
        if let Some(Open { tie, stage, .. }) = &mut self.open {
            *stage = Stage::Broken;
            fx.extend([Effect::TieBroken { tie: *tie, fencing }, Effect::Changed]);
        }
    }

    fn cancel(&self, fx: &mut Vec<Effect>) {
        if let Some((node, TieWait::Fencing)) = self.wait() {
            fx.push(Effect::Spare { node });
        }
    }

    /// Makes an attempt due at once, for an operator.
    pub(super) fn order(&mut self, now: Instant) {
        if let Some(open) = &mut self.open
            && matches!(open.stage, Stage::Idle | Stage::Waiting(_))
        {
            open.stage = Stage::Ordered(now);
        }
    }

    /// When the next attempt is due. An agent that fences the peer as a victim goes first. One that
    /// is only announced does not, because no announcement is delivered in a tie.
    pub(super) fn next_timeout(
        &self,
        group: &Membership,
        operations: &Operations,
    ) -> Option<Instant> {
        let Open { tie, stage, .. } = self.open?;
        let (Stage::Waiting(due) | Stage::Ordered(due)) = stage else {
            return None;
        };
        let rival = group.replica().claims().get(&tie.node);
        let rival = rival.filter(|claim| claim.run.id.by != group.config.node);
        (!operations.is_acting(tie.node)).then(|| rival.map_or(due, |it| it.until.max(due)))
    }

    /// Starts an attempt if one is due.
    pub(super) fn poll(
        &mut self,
        now: Instant,
        group: &Membership,
        operations: &mut Operations,
        fx: &mut Vec<Effect>,
    ) {
        let is_due = self
            .next_timeout(group, operations)
            .is_some_and(|due| due <= now);
        let Some(open) = self.open.as_mut().filter(|_| is_due) else {
            return;
        };
        // The turn may be over, because this daemon was paused or waited for another agent.
        if let (Stage::Waiting(_), Some(turns)) = (open.stage, open.turns)
            && turns.next(now) > now
        {
            open.stage = Stage::Waiting(turns.next(now));
            return;
        }
        let (node, run) = (open.tie.node, operations.next_number());
        open.stage = Stage::Running { run };
        open.attempts = open.attempts.saturating_add(1);
        open.attempted_at = now;
        fx.push(Effect::fence(node, run, open.attempts, true));
        fx.push(Effect::Changed);
    }

    /// Handles the result of the running attempt.
    pub(super) fn finish(
        &mut self,
        now: Instant,
        group: &Membership,
        success: Option<Success>,
        at: u64,
        fx: &mut Vec<Effect>,
    ) {
        if let Some(open) = &mut self.open {
            let backoff_end = open
                .attempted_at
                .after(group.config.backoff_ms(open.attempts));
            let due = backoff_end.max(now.after(RETRY_DELAY_MS));
            open.stage = Stage::Waiting(open.turns.map_or(due, |turns| turns.retry(now, due)));
        }
        fx.push(Effect::Changed);
        // A peer that has only lost its storage could fence this node, and continue too.
        if let Some(success) = success.filter(|it| it.cut_off.is_none()) {
            self.resolve(group, Some(success.method), at, fx);
        }
    }
}

impl Open {
    fn new(now: Instant, group: &Membership, start: TieStart) -> Self {
        let TieStart { tie, at_ms, yields } = start;
        let config = &group.config;
        let pair = Pair {
            own: config.node,
            other: tie.node,
            yields,
        };
        let start = Instant(at_ms).after(config.post_fail_delay_ms);
        let (times, detection_ms) = (&config.tie, config.detection_ms);
        let turns = (tie.view > 0 && !tie.has_exited).then(|| match tie.is_agreed {
            Some(_) => times.shared_turns(
                start,
                pair,
                config.yields_to.contains(&tie.node),
                detection_ms,
            ),
            None => times.turns(start, pair, detection_ms),
        });
        let first = |turns: Turns| {
            let by_window =
                (tie.postponed_ms > 0).then_some(Instant(at_ms).after(tie.postponed_ms));
            let by_disagreement = (tie.is_agreed == Some(false)).then_some(turns.second_round());
            let resumed = by_window.max(by_disagreement).map(|at| turns.resume(at));
            turns.next(resumed.unwrap_or(now).max(now))
        };
        let stage = match turns {
            Some(turns) => Stage::Waiting(first(turns)),
            None if tie.view > 0 => Stage::Waiting(now.after(config.post_fail_delay_ms)),
            None => Stage::Idle,
        };
        Self {
            tie,
            stage,
            attempts: 0,
            attempted_at: now,
            early_attempt: None,
            turns,
        }
    }
}
