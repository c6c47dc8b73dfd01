// SPDX-License-Identifier: GPL-2.0-only
//! Schedules this daemon's agents against victims, and handles their results.
//!
//! Several at the same time where no device fences two of them; against one victim never more than
//! one run, here and in the whole domain (`runs.rs`).

use super::Domain;
use super::Effect;
use super::LOG_EVERY;
use super::LOG_FULL;
use super::RETRY_DELAY_MS;
use super::Wait;
use crate::BootId;
use crate::Incarnation;
use crate::Instant;
use crate::NodeId;
use crate::victim::How;
use crate::victim::Place;
use crate::victim::Record;
use crate::victim::Success;
use crate::victim::Victim;
use crate::wire::Message;

/// So many victims are fenced at the same time: a stock agent is an interpreter of 30 MB, and this
/// daemon must not run out of memory when most of a large cluster has failed.
pub(super) const PARALLEL_LIMIT: usize = 8;

/// The state of this daemon's agent for a victim.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Agent {
    /// Against this incarnation of it: the run waits until all daemons know of its agent, or that
    /// is at work, or it has ended well and the message that says so is on its way.
    Running {
        incarnation: Option<Incarnation>,
        run: u64,
        /// An agent may be at work: all daemons have heard of it, and it has not ended well.
        is_acting: bool,
    },
    /// The agent failed; it is not run again before this time.
    Pausing(Instant),
}

impl Domain {
    /// The victims that agents of this node run against.
    pub fn fencing(&self) -> impl Iterator<Item = NodeId> {
        let agents = self.agents.iter();
        let running = agents.filter(|(_, agent)| matches!(agent, Agent::Running { .. }));
        running.map(|(node, _)| *node)
    }

    /// The nodes in the order in which they fence. Daemons can hang, so a node takes over when
    /// those before it have begun nothing for long.
    pub(super) fn line(&self) -> impl Iterator<Item = NodeId> {
        let is_victim = |node: &NodeId| self.victims.contains_key(node);
        let sound = self.transfer.knowing().filter(move |node| !is_victim(node));
        sound.chain(self.transfer.knowing().filter(is_victim))
    }

    /// How long this node leaves a victim that is due to those before it, milliseconds.
    fn patience_ms(&self) -> Option<u64> {
        let before = self.line().position(|node| node == self.config.node)?;
        Some(self.config.deputy_ms.saturating_mul(before as u64))
    }

    /// When this node begins with a victim if nobody before it has.
    #[must_use]
    pub fn due(&self, node: NodeId) -> Option<Instant> {
        self.ready()
            .find(|(victim, _)| *victim == node)
            .map(|(_, due)| due)
    }

    /// The wait that holds up the fencing of a node, and its latest end, which may have passed.
    /// None if the wait has no timeout.
    #[must_use]
    pub fn timed_wait(&self, node: NodeId) -> Option<(Wait, Instant)> {
        if self.is_in_tie(node) {
            return Some((Wait::Delay, self.tie_timeout()?));
        }
        let can = self.quorate && self.is_known();
        let due = self.efforts.get(&node).filter(|_| can)?.not_before;
        Some(match (self.claims.get(&node), self.agents.get(&node)) {
            (Some(claim), _) => (Wait::Fencing, claim.until),
            (None, Some(Agent::Pausing(until))) => (Wait::Delay, due.max(*until)),
            (None, Some(Agent::Running { .. }) | None) => (Wait::Delay, due),
        })
    }

    /// When the next victim is due.
    pub(super) fn next_victim(&self) -> Option<Instant> {
        self.ready().map(|(_, due)| due).min()
    }

    /// Victims that this node could begin with beside those it is busy with, and when.
    fn ready(&self) -> impl Iterator<Item = (NodeId, Instant)> {
        let has_room = self.fencing().count() < PARALLEL_LIMIT;
        let targets = self.targets();
        let targets = targets.filter(move |(node, _)| has_room && self.is_free(*node));
        targets.map(|(node, due)| match self.agents.get(&node) {
            Some(Agent::Pausing(until)) => (node, due.max(*until)),
            Some(Agent::Running { .. }) | None => (node, due),
        })
    }

    /// Whether nothing is at work here against this node, nor with a device of it.
    fn is_free(&self, node: NodeId) -> bool {
        let devices = |node| self.config.devices.get(&node).into_iter().flatten();
        self.fencing().all(|other| {
            other != node && devices(node).all(|device| devices(other).all(|used| used != device))
        })
    }

    /// Victims that this node may have fenced, and when they are due: all but
    /// itself, which would not live to say so. Not while a run against one may go on.
    fn targets(&self) -> impl Iterator<Item = (NodeId, Instant)> {
        let own = self.config.node;
        let can = self.quorate && self.is_known();
        let patience = self.patience_ms().filter(|_| can);
        let others = self.efforts.iter().filter(move |(node, _)| **node != own);
        others.filter_map(move |(node, effort)| {
            let (held, due) = (self.claims.get(node), effort.not_before);
            let due = held.map_or(due, |claim| claim.until.max(due));
            Some((*node, due.after(patience?)))
        })
    }

    /// The agents of the [`Effect::Fence`] of this run have ended: with a success, or with the
    /// error of each. `at` is the wall clock, seconds since the epoch.
    pub fn handle_agent(
        &mut self,
        now: Instant,
        node: NodeId,
        run: u64,
        result: Result<Success, String>,
        at: u64,
        fx: &mut Vec<Effect>,
    ) {
        let (success, why) = match result {
            Ok(success) => (Some(success), String::new()),
            Err(why) => (None, why),
        };
        let ended = success.map(|success| (success, at));
        if self.handle_tie_agent(now, run, ended, fx) {
            return;
        }
        let incarnation = match self.agents.get(&node) {
            Some(Agent::Running {
                run: known,
                incarnation,
                ..
            }) if *known == run => *incarnation,
            // The victim was cleared while the agent ran. If the node is a victim again, this run
            // does not count for the new failure.
            Some(Agent::Running { .. } | Agent::Pausing(_)) | None => return,
        };
        self.agents.remove(&node);
        fx.push(Effect::Changed);
        let is_same = |victim: &&Victim| victim.incarnation == incarnation;
        let is_done = success.is_some() && self.victims.get(&node).is_some_and(|v| is_same(&v));
        if !is_done {
            self.end_run(node, run, why, fx);
        }
        let effort = self.efforts.get(&node);
        match (self.victims.get(&node), success) {
            // Another incarnation of it failed meanwhile.
            (Some(victim), Some(_)) if victim.incarnation != incarnation => {}
            (Some(victim), Some(success)) => {
                let record = Record {
                    how: How::Agent,
                    by: self.config.node,
                    at,
                    ended: victim.incarnation,
                    boot_id: victim.boot_id,
                    method: Some(success.method),
                    cut_off: success.cut_off,
                    took_ms: effort.map(|effort| now.since(effort.since)),
                    place: Place::default(),
                };
                fx.push(Effect::Send(Message::Done {
                    node,
                    victim: victim.clone(),
                    record,
                }));
                // Until that message comes back, nothing else is to be done to it here.
                let agent = Agent::Running {
                    incarnation,
                    run,
                    is_acting: false,
                };
                self.agents.insert(node, agent);
                let boot_id = victim.boot_id;
                self.note_ended(now, node, boot_id, (success, at), fx);
                assert!(
                    self.victims.contains_key(&node),
                    "a result clears its victim only when it comes back in the group's order"
                );
            }
            (Some(_), None) => {
                let pause = Agent::Pausing(now.after(RETRY_DELAY_MS));
                self.agents.insert(node, pause);
            }
            (None, _) => {}
        }
        self.act(now, fx);
    }

    /// Starts the agents that nothing speaks against.
    pub(super) fn act(&mut self, now: Instant, fx: &mut Vec<Effect>) {
        self.assert_scheduled();
        if self.is_known() && !self.is_told {
            self.is_told = true;
            fx.push(Effect::Known);
            fx.push(Effect::Changed);
        }
        if let Some(nodes) = self.unheard.expire(now) {
            fx.extend([Effect::Unheard { nodes }, Effect::Changed]);
        }
        self.act_on_tie(now, fx);
        while let Some(node) = self.next_due(now) {
            let Some(victim) = self.victims.get(&node).cloned() else {
                return;
            };
            self.assert_may_run(now, node);
            self.begin_run(node, &victim, fx);
        }
    }

    /// The victim to begin with. The one that was tried least often comes first: one whose agent
    /// always fails must not keep another from being fenced.
    fn next_due(&self, now: Instant) -> Option<NodeId> {
        let tries = |node: &NodeId| self.efforts.get(node).map_or(0, |effort| effort.attempts);
        let due = self.ready().filter(|(_, due)| *due <= now);
        due.map(|(node, _)| node).min_by_key(tries)
    }

    fn begin_run(&mut self, node: NodeId, victim: &Victim, fx: &mut Vec<Effect>) {
        let effort = self.efforts.get_mut(&node);
        let attempt = effort.map_or(1, |effort| {
            effort.attempts = effort.attempts.saturating_add(1);
            effort.attempts
        });
        self.runs += 1;
        let run = self.runs;
        let agent = Agent::Running {
            incarnation: victim.incarnation,
            run,
            is_acting: false,
        };
        self.agents.insert(node, agent);
        fx.push(Effect::Changed);
        if let Some(record) = self.ended_by(node, victim.boot_id)
            && victim.is_fenced
        {
            fx.push(Effect::Send(Message::Done {
                node,
                victim: victim.clone(),
                record: *record,
            }));
            return;
        }
        fx.push(Effect::Fence {
            node,
            run,
            attempt,
            first: self.first_method(node, victim.boot_id),
            verbose: attempt <= LOG_FULL || attempt.is_multiple_of(LOG_EVERY),
            is_tie: false,
        });
    }

    /// The method to try first when a node must be fenced.
    #[must_use]
    pub fn next_method(&self, node: NodeId) -> u32 {
        self.first_method(node, self.boot_of(node))
    }

    /// The method to try first against a boot. A method that wrongly reported the end of this boot
    /// is not trusted, so the next method comes first.
    pub(super) fn first_method(&self, node: NodeId, boot_id: Option<BootId>) -> u32 {
        let lied = self.ended_by(node, boot_id);
        let lied = lied.and_then(|record| record.method);
        lied.map_or(0, |method| method.saturating_add(1))
    }

    /// How this boot was fenced before.
    fn ended_by(&self, node: NodeId, boot_id: Option<BootId>) -> Option<&Record> {
        let record = self.history.get(&node);
        record.filter(|record| boot_id.is_some() && record.boot_id == boot_id)
    }
}
