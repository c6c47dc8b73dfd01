// SPDX-License-Identifier: GPL-2.0-only
//! This daemon's fencing operations: one record for each victim, from the plan to the result.
//!
//! Victims that share no device are fenced in parallel. The whole domain has at most one operation
//! against each victim. An operation announces each agent with its timeout, and starts it when the
//! announcement is delivered, so a daemon that was paused has first read what the others did.
//! Another daemon takes over after that timeout, and names the operation that it replaces. Of two
//! that do so at once, the total order picks one.
//!
//! A failure may be the fault of the node that ran the operation, for example if it has lost its
//! paths to the storage. So the daemons then take turns, without waiting for the master. Repeated
//! failures slow all of them down ([`Config::backoff_ms`]).

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use super::config::Config;
use super::effect::Effect;
use super::effort;
use super::effort::Effort;
use super::membership::Membership;
use crate::BootId;
use crate::Incarnation;
use crate::Instant;
use crate::NodeId;
use crate::run::RunId;
use crate::turns::RETRY_DELAY_MS;
use crate::victim::How;
use crate::victim::Reason;
use crate::victim::Record;
use crate::victim::Success;
use crate::victim::Victim;
use crate::wire::Message;

/// The most victims that are fenced at once. A stock agent needs 30 MB, and this daemon must not
/// run out of memory when most of a large cluster has failed.
pub(super) const PARALLEL_LIMIT: usize = 8;

/// The bits of an operation's number that count within one incarnation of the daemon.
const RUN_BITS: u32 = 20;

/// The condition that keeps the next victim from being fenced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wait {
    /// Nothing: there is no victim.
    None,
    /// This node cannot reach a majority.
    Quorum,
    /// The domain's state has not arrived.
    Messages,
    /// The delay has not passed, or the pause after a failed attempt.
    Delay,
    /// An agent runs here, or the master sees to it.
    Fencing,
}

#[derive(Debug, Clone, Copy)]
struct Running {
    number: u64,
    /// The victim's incarnation and boot when the operation began.
    incarnation: Option<Incarnation>,
    boot: Option<BootId>,
    /// An agent may be running: its announcement is delivered, and it has not succeeded.
    is_acting: bool,
    /// Only the delivery of its result is missing.
    has_succeeded: bool,
}

#[derive(Debug)]
struct Target {
    effort: Effort,
    /// From the start of an operation until it fails or its result is delivered.
    running: Option<Running>,
    /// The end of the pause after a failure.
    retry_at: Instant,
    /// The daemons whose operations against it have failed in this round.
    failed: BTreeSet<NodeId>,
    /// How many operations of any daemon have failed since the last push or operator's request.
    failures: u32,
    /// When an agent of any daemon was last announced.
    announced_at: Option<Instant>,
}

impl Target {
    /// The earliest start of this daemon's next operation after a failure.
    fn backoff_end(&self, group: &Membership) -> Instant {
        let config = &group.config;
        let backoff_ms = config.backoff_ms(self.failures);
        let Some(announced_at) = self.announced_at.filter(|_| backoff_ms > 0) else {
            return self.retry_at;
        };
        // The daemons that have not tried yet go first.
        let yield_ms = RETRY_DELAY_MS * u64::from(self.failed.contains(&config.node));
        // A daemon that does not back off must not keep this one from trying.
        let round_ms = (backoff_ms + RETRY_DELAY_MS) * group.daemons().len() as u64;
        let end = announced_at.after(backoff_ms + yield_ms);
        end.clamp(self.retry_at, self.retry_at.after(round_ms))
    }

    /// How many daemons go before this one; `None` if it is not in the line of succession.
    fn rank(&self, group: &Membership) -> Option<u64> {
        let own = group.config.node;
        let has_tried = self.failed.contains(&own);
        let position = group
            .succession()
            .filter(|daemon| has_tried || !self.failed.contains(daemon))
            .position(|daemon| daemon == own)?;
        Some(position as u64)
    }
}

#[derive(Debug, Default)]
pub(super) struct Operations {
    targets: BTreeMap<NodeId, Target>,
    pub(super) last_number: u64,
}

impl Operations {
    /// An earlier incarnation of this daemon has joined in an earlier group view.
    pub(super) fn note_joined(&mut self, group_view: u64) {
        self.last_number = self.last_number.max(group_view << RUN_BITS);
    }

    pub(super) fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    pub(super) fn effort(&self, node: NodeId) -> Option<&Effort> {
        Some(&self.targets.get(&node)?.effort)
    }

    /// The victims of this daemon's operations.
    pub(super) fn active(&self) -> impl Iterator<Item = NodeId> {
        let all = self.targets.iter();
        all.filter_map(|(node, it)| it.running.map(|_| *node))
    }

    pub(super) fn is_acting(&self, node: NodeId) -> bool {
        let running = self.targets.get(&node).and_then(|it| it.running);
        running.is_some_and(|it| it.is_acting)
    }

    fn running(&mut self, node: NodeId, number: u64) -> Option<&mut Running> {
        let running = self.targets.get_mut(&node)?.running.as_mut();
        running.filter(|it| it.number == number)
    }

    pub(super) fn add(&mut self, now: Instant, config: &Config, node: NodeId, reason: &Reason) {
        let due = now.after(match reason {
            Reason::Unseen => config.post_join_delay_ms,
            Reason::Failed | Reason::Accused(_) => config.post_fail_delay_ms,
        });
        let known = self.targets.entry(node);
        known
            .and_modify(|it| it.effort = Effort::new(it.effort.since, due))
            .or_insert_with(|| Target {
                effort: Effort::new(now, due),
                running: None,
                retry_at: now,
                failed: BTreeSet::new(),
                failures: 0,
                announced_at: None,
            });
    }

    /// Ends the back-off of the selected victims, because their cause of failure may be repaired.
    pub(super) fn forget_failures(&mut self, is_selected: impl Fn(NodeId) -> bool) {
        for (_, target) in self
            .targets
            .iter_mut()
            .filter(|(node, _)| is_selected(**node))
        {
            target.failures = 0;
        }
    }

    pub(super) fn remove(&mut self, node: NodeId) {
        self.targets.remove(&node);
    }

    pub(super) fn clear(&mut self) {
        self.targets.clear();
    }

    pub(super) fn reschedule(&mut self, node: NodeId, due: Instant) {
        self.targets
            .entry(node)
            .and_modify(|it| it.effort.not_before = due);
    }

    /// Makes the deputies wait for the master again, which could not act without quorum.
    pub(super) fn restart_waits(&mut self, now: Instant) {
        for Target { effort, .. } in self.targets.values_mut() {
            effort.not_before = effort.not_before.max(now);
        }
    }

    pub(super) fn timed_wait(&self, group: &Membership, node: NodeId) -> Option<(Wait, Instant)> {
        let target = self.targets.get(&node).filter(|_| group.may_fence())?;
        Some(match group.replica().claims().get(&node) {
            Some(claim) => (Wait::Fencing, claim.until),
            None => (
                Wait::Delay,
                target.effort.not_before.max(target.backoff_end(group)),
            ),
        })
    }

    /// The victims against which this daemon could start an operation, and when. A daemon can
    /// hang, so each one waits `deputy_ms` for each of its predecessors.
    pub(super) fn ready(&self, group: &Membership) -> impl Iterator<Item = (NodeId, Instant)> {
        let config = &group.config;
        let may_start = group.may_fence() && self.active().count() < PARALLEL_LIMIT;
        self.targets.iter().filter_map(move |(&node, target)| {
            if !may_start || node == config.node || !self.is_free(config, node) {
                return None;
            }
            let mut due = target.effort.not_before;
            if let Some(claim) = group.replica().claims().get(&node) {
                due = due.max(claim.until);
            }
            due = due.after(config.deputy_ms.saturating_mul(target.rank(group)?));
            Some((node, due.max(target.backoff_end(group))))
        })
    }

    /// Whether no local operation uses this node or one of its devices.
    fn is_free(&self, config: &Config, node: NodeId) -> bool {
        self.active()
            .all(|other| other != node && !config.share_a_device(node, other))
    }

    /// Whether another victim on one of this node's devices is being fenced, or awaits its first
    /// attempt. One whose attempts keep failing leaves the device free in between.
    pub(super) fn needs_device_of(&self, group: &Membership, node: NodeId) -> bool {
        self.targets.iter().any(|(&other, target)| {
            let awaits_attempt =
                group.is_quorate && target.failed.is_empty() && target.failures == 0;
            other != node
                && other != group.config.node
                && group.config.share_a_device(node, other)
                && (awaits_attempt || self.is_acting(other))
        })
    }

    /// The due victim with the fewest attempts, so that a failing agent starves no other victim.
    fn next_due(&self, now: Instant, group: &Membership) -> Option<NodeId> {
        let due = self.ready(group).filter(|(_, due)| *due <= now);
        due.map(|(node, _)| node)
            .min_by_key(|node| self.targets[node].effort.attempts)
    }

    /// Starts the operations that are due.
    pub(super) fn poll(&mut self, now: Instant, group: &Membership, fx: &mut Vec<Effect>) {
        let victims = group.replica().victims();
        assert!(
            victims.keys().eq(self.targets.keys()),
            "exactly the victims are scheduled"
        );
        while let Some(node) = self.next_due(now, group) {
            let claim = group.replica().claims().get(&node);
            assert!(
                claim.is_none_or(|claim| claim.until <= now),
                "no operation starts while an announced one may be running"
            );
            self.start(group, node, &victims[&node], fx);
        }
    }

    fn start(&mut self, group: &Membership, node: NodeId, victim: &Victim, fx: &mut Vec<Effect>) {
        assert!(group.may_fence(), "fencing needs quorum and the state");
        assert_ne!(node, group.config.node, "no daemon fences its own node");
        let (number, replica) = (self.next_number(), group.replica());
        let target = self.targets.get_mut(&node).expect("it is scheduled");
        assert!(target.running.is_none(), "one operation for each victim");
        target.running = Some(Running {
            number,
            incarnation: victim.incarnation,
            boot: victim.boot_id,
            is_acting: false,
            has_succeeded: false,
        });
        target.effort.attempts = target.effort.attempts.saturating_add(1);
        fx.push(Effect::Changed);
        if let Some(&record) = replica.record_of(node, victim.boot_id)
            && victim.is_fenced
        {
            return fx.push(done(node, victim, record));
        }
        fx.push(Effect::fence(node, number, target.effort.attempts, false));
    }

    /// Announces the next agent of an operation, unless another daemon has taken over.
    pub(super) fn announce(
        &mut self,
        now: Instant,
        group: &Membership,
        (node, run): (NodeId, u64),
        (limit_ms, step): (u64, String),
        fx: &mut Vec<Effect>,
    ) {
        let Some(running) = self.running(node, run) else {
            return fx.push(Effect::Abandon { node, run });
        };
        running.is_acting = false;
        let rival = group.replica().claims().get(&node);
        let rival = rival.filter(|claim| claim.run.id != own_id(group, run));
        if rival.is_some_and(|claim| claim.until > now) {
            return self.abandon(group, node, own_id(group, run), fx);
        }
        fx.push(Effect::Send(Message::Begin {
            node,
            run,
            limit_ms,
            instead_of: rival.map(|claim| claim.run.id),
            doing: effort::cut(step),
        }));
    }

    /// Cancels an operation if it runs on this node.
    pub(super) fn abandon(
        &mut self,
        group: &Membership,
        node: NodeId,
        id: RunId,
        fx: &mut Vec<Effect>,
    ) {
        let RunId { by, number: run } = id;
        if by == group.config.node && self.running(node, run).is_some() {
            self.forget(node);
            fx.extend([Effect::Abandon { node, run }, Effect::Changed]);
        }
    }

    /// Cancels this daemon's operation against a node, unless that has already succeeded.
    pub(super) fn abandon_own(&mut self, group: &Membership, node: NodeId, fx: &mut Vec<Effect>) {
        let running = self.targets.get(&node).and_then(|target| target.running);
        if let Some(running) = running.filter(|running| !running.has_succeeded) {
            self.abandon(group, node, own_id(group, running.number), fx);
        }
    }

    /// Handles a result that a view has overtaken. It holds for the incarnation that it ended.
    pub(super) fn resend(
        &mut self,
        group: &Membership,
        node: NodeId,
        record: Record,
        fx: &mut Vec<Effect>,
    ) {
        match group.replica().victims().get(&node) {
            Some(victim)
                if victim.reason == Reason::Failed && victim.incarnation == record.ended =>
            {
                fx.push(done(node, victim, record))
            }
            Some(_) | None => self.forget(node),
        }
    }

    fn forget(&mut self, node: NodeId) {
        self.targets.entry(node).and_modify(|it| it.running = None);
    }

    /// Handles an announcement that the domain has accepted.
    pub(super) fn note_claimed(
        &mut self,
        now: Instant,
        group: &Membership,
        node: NodeId,
        run: RunId,
        step: String,
        fx: &mut Vec<Effect>,
    ) {
        if let Some(Target {
            effort,
            announced_at,
            ..
        }) = self.targets.get_mut(&node)
        {
            *announced_at = Some(now);
            let step = effort::cut(step);
            (effort.by, effort.doing) = (Some(run.by), step.clone());
            fx.push(Effect::Announced { node, run, step });
        }
        let RunId { by, number: run } = run;
        if by != group.config.node {
            return;
        }
        if let Some(running) = self.running(node, run) {
            running.is_acting = true;
            fx.push(Effect::Begin { node, run });
        } else {
            self.release(group, node, run, String::new(), fx);
        }
    }

    pub(super) fn note_failed(
        &mut self,
        group: &Membership,
        node: NodeId,
        run: RunId,
        error: String,
        fx: &mut Vec<Effect>,
    ) {
        if let Some(Target {
            effort,
            failed,
            failures,
            ..
        }) = self.targets.get_mut(&node)
        {
            *failures = failures.saturating_add(1);
            failed.insert(run.by);
            if group.succession().all(|daemon| failed.contains(&daemon)) {
                failed.clear();
            }
            let error = effort::cut(error);
            (effort.by, effort.failure) = (Some(run.by), error.clone());
            fx.push(Effect::Failed { node, run, error });
        }
    }

    pub(super) fn note_released(&mut self, node: NodeId) {
        if let Some(target) = self.targets.get_mut(&node) {
            target.effort.doing.clear();
        }
    }

    /// Reports the end of a local operation, if it was announced or has a new error.
    fn release(
        &self,
        group: &Membership,
        node: NodeId,
        run: u64,
        error: String,
        fx: &mut Vec<Effect>,
    ) {
        let (claim, why) = (group.replica().claims().get(&node), effort::cut(error));
        let is_news = !why.is_empty() && self.effort(node).is_some_and(|it| it.failure != why);
        if is_news || claim.is_some_and(|claim| claim.run.id == own_id(group, run)) {
            fx.push(Effect::Send(Message::End {
                node,
                run,
                why,
                suspended: BTreeSet::new(),
                boot_id: None,
            }));
        }
    }

    /// Handles the result of a local operation. Returns the record if it has fenced the victim,
    /// which is cleared only when that record is delivered.
    pub(super) fn finish(
        &mut self,
        now: Instant,
        group: &Membership,
        (node, run): (NodeId, u64),
        result: Result<Success, String>,
        at: u64,
        fx: &mut Vec<Effect>,
    ) -> Option<Record> {
        // The victim may have been cleared, and have failed again.
        let running = self.running(node, run)?;
        let victim = group.replica().victims().get(&node)?;
        fx.push(Effect::Changed);
        // cmand may have restarted and rejoined. Power fencing ends every incarnation of the boot.
        let ended_boot = running
            .boot
            .filter(|_| result.as_ref().is_ok_and(|it| it.cut_off.is_none()));
        let is_ended = victim.incarnation == running.incarnation
            || ended_boot.is_some() && ended_boot == victim.boot_id;
        let member = group.member(node).filter(|it| Some(it.boot) == ended_boot);
        if let Ok(success) = result
            && is_ended
        {
            running.is_acting = false;
            running.has_succeeded = true;
            let record = Record {
                ended: member.map(|it| it.incarnation).or(victim.incarnation),
                boot_id: victim.boot_id,
                method: Some(success.method),
                cut_off: success.cut_off,
                took_ms: self.effort(node).map(|effort| now.since(effort.since)),
                ..Record::new(How::Agent, group.config.node, at)
            };
            fx.push(done(node, victim, record));
            return Some(record);
        }
        self.forget(node);
        if result.is_err() {
            let target = self.targets.get_mut(&node)?;
            target.retry_at = now.after(RETRY_DELAY_MS);
            target.failed.insert(group.config.node);
        }
        self.release(group, node, run, result.err().unwrap_or_default(), fx);
        None
    }
}

pub(super) fn done(node: NodeId, victim: &Victim, record: Record) -> Effect {
    Effect::Send(Message::Done {
        node,
        victim: victim.clone(),
        record,
    })
}

fn own_id(group: &Membership, number: u64) -> RunId {
    let by = group.config.node;
    RunId { by, number }
}
