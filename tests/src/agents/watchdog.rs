// SPDX-License-Identifier: GPL-2.0-only
//! Runs fenced's watchdog and poison-pill methods, and checks each success against the victim.

use cmand_core::{BootId, NodeId};
use fenced_core::{Effect, Success};
use watchdog_core::Lease;
use watchdog_core::fencing::{Attempt, Failure, PENDING_TIMEOUT_MS, Step};
use watchdog_core::marks::Claim;
use watchdog_core::pill::Outcome;

use super::{Agents, announce_agent};
use crate::cluster::Cluster;
use crate::coverage::input;
use crate::env::machine::boot_id;
use crate::env::trace;
use crate::event::Event;
use crate::line::DaemonKind;
use crate::summary::Count;
use crate::violation::{Violation, broken};
use crate::watchdogs::pill::Delivery;
use crate::watchdogs::{claims, falsify_claim, reset_itself};
use crate::{Feature, PlantedFault};

/// A fencing operation of one fenced.
pub(crate) struct Operation {
    pub(super) victim: NodeId,
    boot: Option<BootId>,
    pub(super) is_tie: bool,
    attempt: Attempt,
    delivery: Delivery,
    /// What the fencing node itself had heard from the victim at its last query.
    heard: Option<Claim>,
}

impl Agents {
    /// Begins and ends operations as fenced's shell does.
    pub(crate) fn operate(
        &mut self,
        cluster: &mut Cluster,
        node: u32,
        process: u64,
        effect: &Effect,
    ) -> Result<(), Violation> {
        let disks = cluster.watchdogs.disks.digest();
        let Some(fenced) = &cluster.fenceds.nodes[node] else {
            return Ok(());
        };
        let all = self.operations.entry(process).or_default();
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
            announce_agent(cluster, node, (DaemonKind::Fenced, process), victim, run)?;
        } else if let Effect::Begin { node: victim, run } = *effect {
            if cluster.env.plan.has(Feature::Reservations)
                && all.get(&run).is_some_and(|it| !it.is_tie)
            {
                crate::san::exclude(&mut cluster.env, node, process, victim, run);
            } else {
                self.start_operation(cluster, node, victim.0, run)?;
            }
        } else if let Effect::Spare { node } | Effect::Cleared { node, .. } = *effect {
            end(node, matches!(effect, Effect::Spare { .. }));
        } else if let Effect::Abandon { run, .. } = effect {
            all.remove(run);
        }
        Ok(())
    }

    pub(crate) fn excluded(
        &self,
        cluster: &mut Cluster,
        node: u32,
        process: u64,
        run: u64,
    ) -> Result<(), Violation> {
        match self.operations[&process].get(&run) {
            Some(operation) => self.start_operation(cluster, node, operation.victim.0, run),
            None => Ok(()),
        }
    }

    /// Starts an announced operation. Some use a power method, and some wait for one to fail.
    fn start_operation(
        &self,
        cluster: &mut Cluster,
        node: u32,
        victim: u32,
        run: u64,
    ) -> Result<(), Violation> {
        if !cluster.env.plan.fencing.has_watchdog
            || !cluster.env.healed && !cluster.env.is_drilling && cluster.env.random.percent(15)
        {
            return self.run_agent(cluster, node, victim, run);
        }
        let delay_ms = cluster.env.random.pick(&[0, 0, 0, 3_000]).unwrap_or(0);
        schedule_step(cluster, node, run, delay_ms, Step::FIRST);
        Ok(())
    }

    pub(crate) fn fence_step(
        &mut self,
        cluster: &mut Cluster,
        node: u32,
        process: u64,
        run: u64,
        step: Step,
    ) -> Result<(), Violation> {
        let fenced = cluster.fenceds.nodes[node]
            .as_ref()
            .filter(|it| it.process == process);
        let Some(mut operation) =
            fenced.and_then(|_| self.operations.get_mut(&process)?.remove(&run))
        else {
            return Ok(());
        };
        let (now, victim, boot) = (cluster.env.clock(node), operation.victim.0, operation.boot);
        let is_unchecked = cluster.env.mistake == Some(PlantedFault::PillUnchecked);
        let next = match step {
            Step::Query { revoke, .. } => {
                let target = (operation.victim, boot);
                let answer = cluster.cmands.call(&mut cluster.env, node, |it, now, fx| {
                    input!(it, query_lease(now, target, revoke, fx))
                })?;
                trace!(
                    cluster.env,
                    "node {node}: the lease of node {victim} is {answer:?}"
                );
                let (lease, mut claim) = answer.unwrap_or((Lease::Pending(None), None));
                let own = claims(&cluster.env, &cluster.cmands, node)
                    .into_iter()
                    .find(|(id, _)| *id == victim);
                operation.heard = own.map(|(_, peer)| peer.claim).or(claim);
                claim
                    .iter_mut()
                    .for_each(|it| falsify_claim(&cluster.env, it));
                let lease = falsify(cluster, node, lease);
                operation.attempt.handle_lease(now, lease, claim)
            }
            Step::Deliver(claim) => {
                let can_be_late =
                    cluster.env.plan.has(Feature::PillCopies) && cluster.env.has_faults();
                let is_late = || can_be_late && cluster.env.random.percent(15);
                match cluster
                    .watchdogs
                    .disks
                    .deliver((node, victim), &claim, is_late)
                {
                    None if cluster.env.healed && cluster.env.plan.has(Feature::PillCopies) => {
                        // A copy stays a copy, so only an operator can help.
                        return self.run_agent(cluster, node, victim, run);
                    }
                    // A node that has booted without a watchdog has other methods.
                    None if cluster.env.healed && cluster.watchdogs.nodes[node].terms.is_none() => {
                        return self.run_agent(cluster, node, victim, run);
                    }
                    None if !is_unchecked => {
                        return cluster.fenceds.agent_says(
                            &mut cluster.env,
                            node,
                            process,
                            victim,
                            run,
                            None,
                        );
                    }
                    delivery => {
                        operation.delivery = delivery.unwrap_or_default();
                        operation.attempt.handle_delivery(now)
                    }
                }
            }
            Step::Verify(_) if is_unchecked => Attempt::conclude(Outcome::Held),
            Step::Verify(claim) => {
                let disks = &mut cluster.watchdogs.disks;
                Attempt::conclude(disks.verify((node, victim), &claim, &operation.delivery))
            }
            Step::Done(Err(Failure::Unarmed)) if cluster.env.healed => {
                // The agent stands in for an operator who resets the node and acknowledges that.
                return self.run_agent(cluster, node, victim, run);
            }
            Step::Done(result) => {
                let success = result.ok().map(|()| Success {
                    method: 1,
                    cut_off: None,
                });
                return cluster.fenceds.agent_says(
                    &mut cluster.env,
                    node,
                    process,
                    victim,
                    run,
                    success,
                );
            }
        };
        trace!(cluster.env, "node {node} fences node {victim}: {next:?}");
        if next == Step::Done(Ok(())) {
            check_reset(cluster, node, &operation)?;
        }
        self.operations
            .entry(process)
            .or_default()
            .insert(run, operation);
        let delay_ms = if let Step::Query { delay_ms, .. } = next {
            delay_ms
        } else {
            0
        };
        schedule_step(cluster, node, run, delay_ms, next);
        Ok(())
    }
}

/// The time that fenced announces for this method, by the victim's terms. While there are
/// faults it is 0, so that operations overrun their announcements and are taken over.
pub(super) fn watchdog_limit_ms(
    cluster: &mut Cluster,
    node: u32,
    victim: NodeId,
) -> Result<u64, Violation> {
    if !cluster.env.plan.fencing.has_watchdog || cluster.env.has_faults() {
        return Ok(0);
    }
    let target = (victim, None);
    let answer = cluster.cmands.call(&mut cluster.env, node, |it, now, fx| {
        it.query_lease(now, target, false, fx)
    })?;
    Ok(match answer {
        Some((Lease::Pending(Some(armed)) | Lease::Revoked { armed, .. }, _)) => {
            armed.terms.wait_ms() + PENDING_TIMEOUT_MS
        }
        Some((Lease::Pending(None) | Lease::Unarmed, _)) | None => 0,
    })
}

fn schedule_step(cluster: &mut Cluster, node: u32, run: u64, delay_ms: u64, step: Step) {
    if let Some(process) = cluster.fenceds.nodes[node].as_ref().map(|it| it.process) {
        let delay_ms = cluster.env.real_ms(node, delay_ms)
            + cluster.env.random.below(cluster.env.plan.daemon_ms);
        cluster.env.after(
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

/// A fenced boot has ended, unless it never had quorum or the method's assumption is broken.
fn check_reset(cluster: &mut Cluster, node: u32, operation: &Operation) -> Result<(), Violation> {
    let victim = operation.victim.0;
    let machine = &mut cluster.env.machines[victim];
    let boot = boot_id(victim, machine.boot);
    if machine.was_quorate && operation.boot == Some(boot) {
        let disks = &mut cluster.watchdogs.disks;
        if !operation
            .heard
            .is_some_and(|it| disks.has_hidden_copy((node, victim), &it))
        {
            return broken(format!(
                "node {node} has fenced node {victim}, which can still write"
            ));
        }
        // To the fencing node, this run is the same as one in which the victim has lost power.
        reset_itself(&mut cluster.env, victim);
    }
    cluster.env.summary[Count::WatchdogFenced] += u64::from(operation.delivery.is_empty());
    cluster.env.summary[Count::PillFenced] += u64::from(!operation.delivery.is_empty());
    Ok(())
}

/// Plants the mistakes that shorten the wait.
fn falsify(cluster: &Cluster, node: u32, mut lease: Lease) -> Lease {
    if let Lease::Pending(Some(armed)) | Lease::Revoked { armed, .. } = &mut lease {
        let terms = &mut armed.terms;
        match cluster.env.mistake {
            Some(PlantedFault::OwnTerms) => {
                *terms = cluster.watchdogs.nodes[node].terms.unwrap_or(*terms)
            }
            Some(PlantedFault::CloseForgotten) => terms.timeout_ms = terms.timeout_ms * 2 / 3,
            Some(PlantedFault::DriftIgnored) => terms.drift_percent = 0,
            Some(_) | None => {}
        }
    }
    lease
}
