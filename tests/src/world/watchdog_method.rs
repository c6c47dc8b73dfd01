// SPDX-License-Identifier: GPL-2.0-only
//! Runs fenced's watchdog and poison-pill methods, and checks each success against the victim.

use cmand_core::{BootId, NodeId};
use fenced_core::{Effect, Success};
use watchdog_core::Lease;
use watchdog_core::fencing::{Attempt, Failure, PATIENCE_MS, Step};
use watchdog_core::marks::Claim;
use watchdog_core::pill::Outcome;

use super::pill::Delivery;
use super::{Event, World, trace};
use crate::Feature;
use crate::Mistake;
use crate::truth::{Violation, broken};

/// A fencing operation of one fenced.
pub(super) struct Operation {
    victim: NodeId,
    boot: Option<BootId>,
    is_tie: bool,
    attempt: Attempt,
    delivery: Delivery,
    /// What the fencing node itself had heard from the victim at its last query.
    heard: Option<Claim>,
}

impl World {
    /// Begins and ends operations as fenced's shell does.
    pub(super) fn track_operations(&mut self, node: u32, effect: &Effect) {
        let disks = self.watchdogs.disks.digest();
        let Some(fenced) = &mut self.machine(node).fenced else {
            return;
        };
        let all = &mut fenced.operations;
        let mut end =
            |victim, is_tie| all.retain(|_, it| (it.victim, it.is_tie) != (victim, is_tie));
        if let Effect::Fence {
            node: victim,
            run,
            is_tie,
            ..
        } = *effect
        {
            end(victim, is_tie);
            let operation = Operation {
                victim,
                boot: fenced.core.domain().boot_of(victim),
                is_tie,
                attempt: Attempt::new(disks),
                delivery: Delivery::default(),
                heard: None,
            };
            all.insert(run, operation);
        } else if let Effect::Spare { node } | Effect::Cleared { node, .. } = *effect {
            end(node, matches!(effect, Effect::Spare { .. }));
        } else if let Effect::Abandon { run, .. } = effect {
            all.remove(run);
        }
    }

    /// The time that fenced announces for this method, by the victim's terms. While there are
    /// faults it is 0, so that operations overrun their announcements and are taken over.
    pub(super) fn watchdog_limit_ms(
        &mut self,
        node: u32,
        victim: NodeId,
    ) -> Result<u64, Violation> {
        if !self.plan.has_watchdog || self.has_faults() {
            return Ok(0);
        }
        let target = (victim, None);
        let answer = self.member(node, |it, now, fx| it.query_lease(now, target, false, fx))?;
        Ok(match answer {
            Some((Lease::Pending(Some(armed)) | Lease::Revoked { armed, .. }, _)) => {
                armed.terms.wait_ms() + PATIENCE_MS
            }
            Some((Lease::Pending(None) | Lease::Unarmed, _)) | None => 0,
        })
    }

    /// Starts an announced operation. Some use a power method, and some wait for one to fail.
    pub(super) fn start_operation(&mut self, node: u32, victim: u32, run: u64) {
        if !self.plan.has_watchdog || !self.healed && self.random.percent(15) {
            return self.run_agent(node, victim, run);
        }
        let delay_ms = self.random.pick(&[0, 0, 0, 3_000]).unwrap_or(0);
        self.schedule_step(node, run, delay_ms, Step::FIRST);
    }

    fn schedule_step(&mut self, node: u32, run: u64, delay_ms: u64, step: Step) {
        if let Some(process) = self.machine(node).fenced.as_ref().map(|it| it.process) {
            let delay_ms = self.real_ms(node, delay_ms) + self.random.below(self.plan.daemon_ms);
            self.after(
                delay_ms,
                Event::FenceStep {
                    node,
                    process,
                    run,
                    step,
                },
            );
        }
    }

    pub(super) fn fence_step(
        &mut self,
        node: u32,
        process: u64,
        run: u64,
        step: Step,
    ) -> Result<(), Violation> {
        let fenced = self
            .machine(node)
            .fenced
            .as_mut()
            .filter(|it| it.process == process);
        let Some(mut operation) = fenced.and_then(|it| it.operations.remove(&run)) else {
            return Ok(());
        };
        let (now, victim, boot) = (self.clock(node), operation.victim.0, operation.boot);
        let is_unchecked = self.mistake == Some(Mistake::PillUnchecked);
        let next = match step {
            Step::Query { revoke, .. } => {
                let target = (operation.victim, boot);
                let answer =
                    self.member(node, |it, now, fx| it.query_lease(now, target, revoke, fx))?;
                trace!(
                    self,
                    "node {node}: the lease of node {victim} is {answer:?}"
                );
                let (lease, mut claim) = answer.unwrap_or((Lease::Pending(None), None));
                let own = self.claims(node).into_iter().find(|(id, _)| *id == victim);
                operation.heard = own.map(|(_, peer)| peer.claim).or(claim);
                claim.iter_mut().for_each(|it| self.falsify_claim(it));
                let lease = self.falsify(node, lease);
                operation.attempt.handle_lease(now, lease, claim)
            }
            Step::Deliver(claim) => {
                let can_be_late = self.plan.has(Feature::PillCopies) && self.has_faults();
                let is_late = || can_be_late && self.random.percent(15);
                match self
                    .watchdogs
                    .disks
                    .deliver((node, victim), &claim, is_late)
                {
                    None if self.healed && self.plan.has(Feature::PillCopies) => {
                        // A copy stays a copy, so only an operator can help.
                        self.run_agent(node, victim, run);
                        return Ok(());
                    }
                    None if !is_unchecked => {
                        return self.agent_says(node, process, victim, run, None);
                    }
                    delivery => {
                        operation.delivery = delivery.unwrap_or_default();
                        operation.attempt.handle_delivery(now)
                    }
                }
            }
            Step::Verify(_) if is_unchecked => Attempt::conclude(Outcome::Held),
            Step::Verify(claim) => {
                let disks = &mut self.watchdogs.disks;
                Attempt::conclude(disks.verify((node, victim), &claim, &operation.delivery))
            }
            Step::Done(Err(Failure::Unarmed)) if self.healed => {
                // The agent stands in for an operator who resets the node and acknowledges that.
                self.run_agent(node, victim, run);
                return Ok(());
            }
            Step::Done(result) => {
                let success = result.ok().map(|()| Success {
                    method: 1,
                    cut_off: None,
                });
                return self.agent_says(node, process, victim, run, success);
            }
        };
        trace!(self, "node {node} fences node {victim}: {next:?}");
        if next == Step::Done(Ok(())) {
            self.check_reset(node, &operation)?;
        }
        if let Some(fenced) = &mut self.machine(node).fenced {
            fenced.operations.insert(run, operation);
        }
        let delay_ms = if let Step::Query { delay_ms, .. } = next {
            delay_ms
        } else {
            0
        };
        self.schedule_step(node, run, delay_ms, next);
        Ok(())
    }

    /// A fenced boot has ended, unless it never had quorum or the method's assumption is broken.
    fn check_reset(&mut self, node: u32, operation: &Operation) -> Result<(), Violation> {
        let victim = operation.victim.0;
        let machine = self.machine(victim);
        let boot = super::membership::boot(victim, machine.boot);
        if machine.watchdog.was_quorate && operation.boot == Some(boot) {
            let disks = &mut self.watchdogs.disks;
            if !operation
                .heard
                .is_some_and(|it| disks.has_hidden_copy((node, victim), &it))
            {
                return broken(format!(
                    "node {node} has fenced node {victim}, which can still write"
                ));
            }
            // To the fencing node, this run is the same as one in which the victim has lost power.
            self.reset_itself(victim);
        }
        self.summary.watchdog_fenced += u64::from(operation.delivery.is_empty());
        self.summary.pill_fenced += u64::from(!operation.delivery.is_empty());
        Ok(())
    }

    /// Plants the mistakes that shorten the wait.
    fn falsify(&self, node: u32, mut lease: Lease) -> Lease {
        if let Lease::Pending(Some(armed)) | Lease::Revoked { armed, .. } = &mut lease {
            let terms = &mut armed.terms;
            match self.mistake {
                Some(Mistake::OwnTerms) => {
                    *terms = self.machines[&node].watchdog.terms.unwrap_or(*terms)
                }
                Some(Mistake::CloseForgotten) => terms.timeout_ms = terms.timeout_ms * 2 / 3,
                Some(Mistake::DriftIgnored) => terms.drift_percent = 0,
                Some(_) | None => {}
            }
        }
        lease
    }
}
