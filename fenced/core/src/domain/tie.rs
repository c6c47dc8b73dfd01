// SPDX-License-Identifier: GPL-2.0-only
//! Fencing in a tie: two nodes vote, one is silent, and so there is neither a majority nor anybody
//! to agree with.
//!
//! cmand tells of the tie, and hears how it was broken; the view that follows says so to the whole
//! domain, which fences the node no second time. Both nodes want to do this at once, so they take
//! [`turns`](crate::turns), and the preferred node begins ([`Domain::yields_to`]).
//!
//! A node that has just booted and never was in a view begins nothing by itself: it may be the one
//! that is cut off. An operator who has the other node fenced there, or says that it is off, lets
//! it begin alone.

use super::Agent;
use super::Domain;
use super::Effect;
use super::LOG_EVERY;
use super::LOG_FULL;
use super::RETRY_DELAY_MS;
use crate::BootId;
use crate::Fencing;
use crate::Incarnation;
use crate::Instant;
use crate::NodeId;
use crate::Tie;
use crate::turns::Pair;
use crate::turns::TieStart;
use crate::turns::Turns;
use crate::victim::How;
use crate::victim::Record;
use crate::victim::Success;
use crate::wire::Message;

/// A tie and how far it has come.
#[derive(Debug, Clone, Copy)]
pub(super) struct Open {
    tie: Tie,
    stage: Stage,
    attempts: u32,
    /// None if this node never was in a view: the two nodes share no starting point then.
    turns: Option<Turns>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// Until an operator says something.
    Idle,
    /// Until this time, or for the next turn if that one is missed.
    Waiting(Instant),
    /// An operator asked for an attempt at this time, which needs no turn.
    Ordered(Instant),
    /// An agent runs here.
    Running { run: u64 },
    /// cmand was told.
    Broken,
}

/// A boot that this daemon ended as a victim's.
#[derive(Debug, Clone, Copy)]
pub(super) struct Ended {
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

impl Domain {
    /// Sets the start of the tie that an earlier daemon was in. Call this before the first input.
    pub fn resume_tie(&mut self, start: Option<TieStart>) {
        self.tie_start = start;
    }

    /// The start of the present tie, to be saved for [`Domain::resume_tie`].
    #[must_use]
    pub fn tie_start(&self) -> Option<TieStart> {
        self.tie_start
    }

    /// cmand tells of a tie, or that there is none any more.
    pub fn handle_tie(&mut self, now: Instant, tie: Option<Tie>, fx: &mut Vec<Effect>) {
        let known = self.tie_start.filter(|start| Some(start.tie) == tie);
        self.tie_start = known.or(tie.map(|tie| TieStart {
            tie,
            at_ms: now.0,
            yields: self.yields_to(tie.node),
        }));
        if self.tie.map(|open| open.tie) == tie {
            return;
        }
        self.spare_in_tie(fx);
        self.tie = self.tie_start.map(|start| self.open_tie(now, start));
        fx.push(Effect::Changed);
        if let Some(Tie {
            node, view: 1.., ..
        }) = tie
        {
            let delay_ms = self.tie_timeout().map_or(0, |due| due.since(now));
            fx.push(Effect::TieOpened { node, delay_ms });
        }
        if let Some(tie) = tie
            && let Some(fencing) = self.ended_just_now(now, &tie)
        {
            self.break_tie(fencing, fx);
        }
        self.act_on_tie(now, fx);
    }

    fn open_tie(&self, now: Instant, start: TieStart) -> Open {
        let TieStart { tie, at_ms, yields } = start;
        let config = &self.config;
        let pair = Pair {
            own: config.node,
            other: tie.node,
            yields,
        };
        let start = Instant(at_ms).after(config.post_fail_delay_ms);
        let turns = (tie.view > 0).then(|| config.tie.turns(start, pair, config.detection_ms));
        Open {
            tie,
            stage: turns.map_or(Stage::Idle, |turns| Stage::Waiting(turns.next(now))),
            attempts: 0,
            turns,
        }
    }

    /// The node of the tie may be a victim that was just fenced. It counts when the run ended less
    /// than a detection time ago: by cmand's word the node was silent for longer, so it has not
    /// answered since. A tie with a node that is no member begins when that is heard, and so
    /// refutes the run.
    fn ended_just_now(&mut self, now: Instant, tie: &Tie) -> Option<Fencing> {
        let ended = self.ended_last.take()?;
        let is_same = ended.node == tie.node && tie.boot_id == Some(ended.boot_id);
        let is_recent = now.since(ended.at) < self.config.detection_ms;
        let was_silent = self.member(tie.node).is_some();
        (is_same && is_recent && was_silent).then_some(ended.fencing)
    }

    /// A run against a victim ended well; perhaps it is the node of a tie, too.
    pub(super) fn note_ended(
        &mut self,
        now: Instant,
        node: NodeId,
        boot_id: Option<BootId>,
        (success, at): (Success, u64),
        fx: &mut Vec<Effect>,
    ) {
        let Some(boot_id) = boot_id.filter(|_| success.cut_off.is_none()) else {
            return;
        };
        let fencing = self.fencing_by_agent(success, at);
        let is_meant = |open: &Open| (open.tie.node, open.tie.boot_id) == (node, Some(boot_id));
        if self.tie.as_ref().is_some_and(is_meant) {
            return self.break_tie(fencing, fx);
        }
        self.ended_last = Some(Ended {
            node,
            boot_id,
            fencing,
            at: now,
        });
    }

    fn fencing_by_agent(&self, success: Success, at: u64) -> Fencing {
        Fencing {
            by: self.config.node,
            at,
            method: Some(success.method),
        }
    }

    fn break_tie(&mut self, fencing: Fencing, fx: &mut Vec<Effect>) {
        self.spare_in_tie(fx);
        if let Some(open) = &mut self.tie {
            open.stage = Stage::Broken;
            let tie = open.tie;
            fx.push(Effect::TieBroken { tie, fencing });
            fx.push(Effect::Changed);
        }
    }

    /// A node that was heard after a view had left it behind as fenced is in a tie again, and a
    /// victim as well. No view follows that tie, so a message tells the domain how it was fenced.
    fn report_victim_of_tie(&self, fencing: Fencing, fx: &mut Vec<Effect>) {
        let Some(Open { tie, .. }) = self.tie.filter(|open| self.member(open.tie.node).is_none())
        else {
            return;
        };
        let victim = self.victims.get(&tie.node);
        if let Some(victim) = victim.filter(|v| v.boot_id.is_some() && v.boot_id == tie.boot_id) {
            fx.push(Effect::Send(Message::Done {
                node: tie.node,
                victim: victim.clone(),
                record: self.record_of(fencing, victim.incarnation, victim.boot_id),
            }));
        }
    }

    /// Nothing more is to be done to the node of the tie.
    fn spare_in_tie(&self, fx: &mut Vec<Effect>) {
        if let Some(open) = &self.tie
            && matches!(open.stage, Stage::Running { .. })
        {
            fx.push(Effect::Spare {
                node: open.tie.node,
            });
        }
    }

    /// An operator wants this node fenced. `false`: it is in no tie, and the domain decides.
    pub fn fence_in_tie(&mut self, now: Instant, node: NodeId, fx: &mut Vec<Effect>) -> bool {
        let Some(open) = self.tie.as_mut().filter(|open| open.tie.node == node) else {
            return false;
        };
        if matches!(open.stage, Stage::Idle | Stage::Waiting(_)) {
            open.stage = Stage::Ordered(now);
        }
        self.act_on_tie(now, fx);
        true
    }

    /// An operator says that this node is off, and it does not answer. `false`: it is in no tie.
    pub fn acknowledge_in_tie(&mut self, node: NodeId, at: u64, fx: &mut Vec<Effect>) -> bool {
        if !self.is_in_tie(node) {
            return false;
        }
        let fencing = Fencing {
            by: self.config.node,
            at,
            method: None,
        };
        self.report_victim_of_tie(fencing, fx);
        self.break_tie(fencing, fx);
        true
    }

    /// Whether this node is the other one of a tie.
    #[must_use]
    pub fn is_in_tie(&self, node: NodeId) -> bool {
        self.tie.is_some_and(|open| open.tie.node == node)
    }

    /// The other node of a tie, and what that waits for.
    #[must_use]
    pub fn tie(&self) -> Option<(NodeId, TieWait)> {
        let open = self.tie.as_ref()?;
        let wait = match open.stage {
            Stage::Idle => TieWait::Operator,
            Stage::Waiting(_) | Stage::Ordered(_) => TieWait::Delay,
            Stage::Running { .. } => TieWait::Fencing,
            Stage::Broken => TieWait::View,
        };
        Some((open.tie.node, wait))
    }

    /// The boot that an agent is to end: of a victim, or of the node of a tie.
    #[must_use]
    pub fn boot_of(&self, node: NodeId) -> Option<BootId> {
        let tie = self.tie.as_ref().map(|open| open.tie);
        match tie.filter(|tie| tie.node == node) {
            Some(tie) => tie.boot_id,
            None => self.victims.get(&node)?.boot_id,
        }
    }

    /// When the next attempt is due. An agent that is at work against the same node as a victim
    /// goes first, here or elsewhere; one that was only announced may never start, as nobody hears
    /// of it.
    #[must_use]
    pub fn tie_timeout(&self) -> Option<Instant> {
        let open = self.tie.as_ref()?;
        let target = open.tie.node;
        let is_hit = matches!(
            self.agents.get(&target),
            Some(Agent::Running {
                is_acting: true,
                ..
            })
        );
        let claim = self.claims.get(&target);
        let other = claim.filter(|claim| claim.run.id.by != self.config.node);
        match open.stage {
            Stage::Waiting(due) | Stage::Ordered(due) => {
                (!is_hit).then(|| other.map_or(due, |claim| claim.until.max(due)))
            }
            Stage::Idle | Stage::Running { .. } | Stage::Broken => None,
        }
    }

    /// Whether this run is to decide a tie.
    pub(super) fn is_run_of_tie(&self, node: NodeId, run: u64) -> bool {
        let open = self.tie.as_ref().filter(|open| open.tie.node == node);
        open.is_some_and(|open| open.stage == Stage::Running { run })
    }

    /// Starts an agent if it is time for it, with a majority or without.
    pub(super) fn act_on_tie(&mut self, now: Instant, fx: &mut Vec<Effect>) {
        if self.tie_timeout().is_none_or(|due| due > now) {
            return;
        }
        let Some(open) = &mut self.tie else {
            return;
        };
        // The turn may be over: this daemon was stopped, or it waited for another agent.
        if let (Stage::Waiting(_), Some(turns)) = (open.stage, open.turns)
            && turns.next(now) > now
        {
            open.stage = Stage::Waiting(turns.next(now));
            return;
        }
        assert!(
            matches!(open.stage, Stage::Waiting(due) | Stage::Ordered(due) if due <= now),
            "a run without quorum needs a tie whose delay is over, or an operator's word"
        );
        self.runs += 1;
        let run = self.runs;
        open.stage = Stage::Running { run };
        open.attempts = open.attempts.saturating_add(1);
        let (node, boot_id, attempt) = (open.tie.node, open.tie.boot_id, open.attempts);
        fx.push(Effect::Fence {
            node,
            run,
            attempt,
            first: self.first_method(node, boot_id),
            verbose: attempt <= LOG_FULL || attempt.is_multiple_of(LOG_EVERY),
            is_tie: true,
        });
        fx.push(Effect::Changed);
    }

    /// A run has ended. `false`: it was not that of the tie.
    pub(super) fn handle_tie_agent(
        &mut self,
        now: Instant,
        run: u64,
        success: Option<(Success, u64)>,
        fx: &mut Vec<Effect>,
    ) -> bool {
        let Some(open) = &mut self.tie else {
            return false;
        };
        if open.stage != (Stage::Running { run }) {
            return false;
        }
        let retry = open.turns.map(|turns| turns.retry(now));
        // Ended, so that there is nothing to spare.
        open.stage = Stage::Waiting(retry.unwrap_or(now.after(RETRY_DELAY_MS)));
        fx.push(Effect::Changed);
        // A node that only lost its storage may have this one fenced, and go on as well.
        if let Some((success, at)) = success.filter(|(success, _)| success.cut_off.is_none()) {
            let fencing = self.fencing_by_agent(success, at);
            self.report_victim_of_tie(fencing, fx);
            self.break_tie(fencing, fx);
        }
        true
    }

    /// A view was possible because a node was fenced.
    pub(super) fn apply_fencing(
        &mut self,
        member: &crate::Member,
        fencing: Fencing,
        fx: &mut Vec<Effect>,
    ) {
        let is_known = !member.is_unseen();
        let ended = is_known.then_some(member.incarnation);
        let record = self.record_of(fencing, ended, is_known.then_some(member.boot));
        self.settle(member.node, record, fx);
    }

    fn record_of(
        &self,
        fencing: Fencing,
        ended: Option<Incarnation>,
        boot_id: Option<BootId>,
    ) -> Record {
        Record {
            how: match fencing.method {
                Some(_) => How::Agent,
                None => How::Override,
            },
            by: fencing.by,
            at: fencing.at,
            ended,
            boot_id,
            method: fencing.method,
            cut_off: None,
            took_ms: None,
            place: self.place,
        }
    }
}
