// SPDX-License-Identifier: GPL-2.0-only
//! One run at a time against a victim, also when the master changes, hangs or dies.
//!
//! A run announces each agent in the group, with the time it may take, and starts it when it hears
//! that itself: a daemon that comes back from a pause has then read what the others said meanwhile.
//! Another daemon takes over when that time is over on its own clock, and names the run that it
//! takes the place of; if the master stays, only when the victim has been one for long: it may
//! hang, or not reach the fence device. Of two that do so at once the first one counts, by the
//! group's order and no clock. A run that decides a tie is not announced: nobody would hear of it.

use super::Agent;
use super::Domain;
use super::Effect;
use super::effort;
use crate::Instant;
use crate::NodeId;
use crate::run::Run;
use crate::run::RunId;
use crate::wire::Message;

/// An announced run, and when its time is over on this node's clock.
#[derive(Debug, Clone, Copy)]
pub(super) struct Claim {
    pub(super) run: Run,
    pub(super) until: Instant,
}

impl Claim {
    pub(super) fn new(now: Instant, run: Run) -> Self {
        let until = now.after(run.limit_ms);
        Self { run, until }
    }
}

impl Domain {
    /// A run wants to start an agent. The step takes at most `limit_ms` until the run is heard of
    /// again; `doing` describes it for people. [`Effect::Begin`] lets the agent start;
    /// [`Effect::Abandon`] ends the run.
    pub fn handle_begin(
        &mut self,
        now: Instant,
        node: NodeId,
        run: u64,
        (limit_ms, doing): (u64, String),
        fx: &mut Vec<Effect>,
    ) {
        if self.is_run_of_tie(node, run) {
            // Without a majority nobody hears anything.
            self.let_start(node, run, fx);
            return;
        }
        if !self.is_running(node, run) {
            fx.push(Effect::Abandon { node, run });
            return;
        }
        self.set_acting(node, false);
        let own = self.run_id(run);
        let other = self.claims.get(&node).filter(|claim| claim.run.id != own);
        if other.is_some_and(|claim| claim.until > now) {
            self.abandon(node, run, fx);
            self.act(now, fx);
            return;
        }
        let instead_of = other.map(|claim| claim.run.id);
        fx.push(Effect::Send(Message::Begin {
            node,
            run,
            limit_ms,
            instead_of,
            doing: effort::cut(doing),
        }));
        // A tie may have waited for the agent before.
        self.act_on_tie(now, fx);
    }

    fn let_start(&self, node: NodeId, run: u64, fx: &mut Vec<Effect>) {
        self.assert_may_start(node, run);
        fx.push(Effect::Begin { node, run });
    }

    fn set_acting(&mut self, victim: NodeId, acts: bool) {
        if let Some(Agent::Running { is_acting, .. }) = self.agents.get_mut(&victim) {
            *is_acting = acts;
        }
    }

    pub(super) fn run_id(&self, number: u64) -> RunId {
        let by = self.config.node;
        RunId { by, number }
    }

    fn is_running(&self, victim: NodeId, number: u64) -> bool {
        match self.agents.get(&victim) {
            Some(Agent::Running { run, .. }) => *run == number,
            Some(Agent::Pausing(_)) | None => false,
        }
    }

    fn abandon(&mut self, node: NodeId, run: u64, fx: &mut Vec<Effect>) {
        self.agents.remove(&node);
        fx.push(Effect::Abandon { node, run });
        fx.push(Effect::Changed);
    }

    /// Says that a run of this daemon is over, if others were told that it was under way, or do not
    /// know yet why it failed.
    pub(super) fn end_run(&self, node: NodeId, run: u64, why: String, fx: &mut Vec<Effect>) {
        let (own, why) = (self.run_id(run), effort::cut(why));
        let claim = self.claims.get(&node);
        let is_told = claim.is_some_and(|claim| claim.run.id == own);
        let effort = self.efforts.get(&node);
        let is_news = !why.is_empty() && effort.is_some_and(|effort| effort.failure != why);
        if is_told || is_news {
            fx.push(Effect::Send(Message::End { node, run, why }));
        }
    }

    pub(super) fn apply_begin(
        &mut self,
        now: Instant,
        node: NodeId,
        run: Run,
        (instead_of, doing): (Option<RunId>, String),
        fx: &mut Vec<Effect>,
    ) {
        let held = self.claims.get(&node).map(|claim| claim.run.id);
        let own = self.config.node;
        let goes_on = held == Some(run.id);
        let takes_over = held == instead_of && self.victims.contains_key(&node);
        let Run { id, .. } = run;
        if !goes_on && !takes_over {
            if id.by == own && self.is_running(node, id.number) {
                self.abandon(node, id.number, fx);
            }
            return;
        }
        self.claims.insert(node, Claim::new(now, run));
        if let Some(effort) = self.efforts.get_mut(&node) {
            (effort.by, effort.doing) = (Some(id.by), effort::cut(doing));
            let (run, step) = (id, effort.doing.clone());
            fx.push(Effect::Announced { node, run, step });
        }
        match held {
            Some(held) if held != id && held.by == own && self.is_running(node, held.number) => {
                self.abandon(node, held.number, fx);
            }
            Some(_) | None => {}
        }
        if id.by != own {
            return;
        }
        let number = id.number;
        if self.is_running(node, number) {
            self.set_acting(node, true);
            self.let_start(node, number, fx);
        } else {
            // The run was given up while this message was on its way.
            self.end_run(node, number, String::new(), fx);
        }
    }

    pub(super) fn apply_end(
        &mut self,
        node: NodeId,
        run: RunId,
        why: String,
        fx: &mut Vec<Effect>,
    ) {
        if let Some(effort) = self.efforts.get_mut(&node)
            && !why.is_empty()
        {
            (effort.by, effort.failure) = (Some(run.by), effort::cut(why));
            let error = effort.failure.clone();
            fx.push(Effect::Failed { node, run, error });
        }
        if self
            .claims
            .get(&node)
            .is_some_and(|claim| claim.run.id == run)
        {
            self.claims.remove(&node);
            if let Some(effort) = self.efforts.get_mut(&node) {
                effort.doing.clear();
            }
        }
    }

    /// Nothing that was started on these nodes is left.
    pub(super) fn end_runs_of(&mut self, is_over: impl Fn(NodeId) -> bool) {
        self.claims.retain(|_, claim| !is_over(claim.run.id.by));
    }
}
