// SPDX-License-Identifier: GPL-2.0-only
//! The watchdog of each machine: its holder's core, and the device.

pub(crate) mod pill;

use cmand_core::{Core, Incarnation};
use watchdog_core::marks::{Claim, Marks, Peer};
use watchdog_core::{Armed, Holder, Phase, Terms};

use self::pill::{PillDisks, Reader};
use crate::PlantedFault;
use crate::cmands::Cmands;
use crate::coverage::input;
use crate::env::machine::boot_id;
use crate::env::{Env, trace};
use crate::event::{Event, HolderStep};
use crate::per_node::PerNode;
use crate::plan::Plan;
use crate::violation::{Violation, broken};

pub(crate) struct Watchdogs {
    pub(crate) nodes: PerNode<Watchdog>,
    pub(crate) disks: PillDisks,
}

/// The watchdog of one boot.
#[derive(Default)]
pub(crate) struct Watchdog {
    holder: Holder,
    reader: Reader,
    pub(crate) terms: Option<Terms>,
    expires_ms: u64,
}

impl Watchdogs {
    pub(crate) fn new(plan: &Plan) -> Self {
        Self {
            nodes: PerNode::new(plan.nodes),
            disks: PillDisks::new(plan),
        }
    }

    /// Starts the holder. Each boot has its own terms or none, as during a rolling change.
    pub(crate) fn start_holder(&mut self, env: &mut Env, node: u32) {
        if !env.plan.fencing.has_watchdog || env.has_faults() && env.random.percent(5) {
            return;
        }
        let detection_ms = env.file_of(node).detection_ms as u32;
        let detections = env.random.pick(&[1, 3, 3]).filter(|_| env.has_faults());
        self.nodes[node].terms = Some(Terms {
            lease_ms: detection_ms * detections.unwrap_or(3),
            timeout_ms: env.random.within(1, 2) as u32 * 1_000,
            ..Terms::DEFAULT
        });
        schedule(env, node, 0, HolderStep::Check);
    }

    /// A new cmand has found that its node must be reset.
    pub(crate) fn surrender(&mut self, node: u32) {
        self.nodes[node].holder.surrender();
    }

    /// Arms for a new cmand. Returns `false` if the holder refuses.
    pub(crate) fn arm(&mut self, env: &Env, node: u32, process: u64, core: &mut Core) -> bool {
        let (count, disks) = (env.plan.fencing.pill_disks, self.disks.digest());
        let Watchdog { holder, terms, .. } = &mut self.nodes[node];
        terms.is_none_or(|terms| {
            input!(core, arm(Armed { terms, disks }));
            holder.arm(Incarnation(process), terms, count).is_ok()
        })
    }

    pub(crate) fn run_holder(
        &mut self,
        env: &mut Env,
        cmands: &mut Cmands,
        node: u32,
        step: HolderStep,
    ) -> Result<(), Violation> {
        let now = env.clock(node);
        let Some(terms) = self.nodes[node].terms else {
            return Ok(());
        };
        let holder = &mut self.nodes[node].holder;
        match step {
            HolderStep::Check => {
                self.read_mailboxes(env, cmands, node)?;
                self.check_lease(env, node, terms);
            }
            HolderStep::Feed => {
                let has_lapsed = !holder.feeds(now);
                let timeout_ms = self.feed(env, node, terms);
                if has_lapsed && env.has_faults() && env.random.percent(70) {
                    schedule(env, node, timeout_ms - 1, HolderStep::Close);
                } else {
                    schedule(env, node, terms.interval_ms(), HolderStep::Check);
                }
            }
            HolderStep::Close => drop(self.feed(env, node, terms)),
            HolderStep::Renew {
                process,
                start,
                is_last,
            } => {
                let is_first = holder.phase(now) == Phase::Standby;
                if holder.renew(now, Incarnation(process), start).is_ok() && is_first {
                    trace!(env, "node {node} has its first lease: {terms}");
                    cmands.call(env, node, |core, now, fx| {
                        input!(core, confirm_lease(now, fx))
                    })?;
                }
                if is_last {
                    holder.surrender();
                }
            }
            HolderStep::Read {
                disk,
                submitted,
                command,
            } => {
                holder.mailbox(disk, submitted, command);
                // The immediate reset may fail; then only the watchdog is left.
                if holder.phase(now) == Phase::Poisoned && env.random.percent(20) {
                    reset_itself(env, node);
                }
            }
        }
        Ok(())
    }

    fn check_lease(&self, env: &mut Env, node: u32, terms: Terms) {
        let (now, now_ms) = (env.clock(node), env.now_ms);
        let Watchdog {
            holder, expires_ms, ..
        } = &self.nodes[node];
        if !holder.feeds(now) {
            return schedule(env, node, terms.interval_ms(), HolderStep::Check);
        }
        // The worst stall follows the last successful check, and ends just before the expiry.
        let is_last = !holder.feeds(now.after(terms.interval_ms()));
        let longest_ms = expires_ms.saturating_sub(now_ms + 1);
        let stalls = env.has_faults() && env.random.percent(if is_last { 60 } else { 1 });
        schedule(env, node, u64::from(stalls) * longest_ms, HolderStep::Feed);
    }

    fn read_mailboxes(
        &mut self,
        env: &mut Env,
        cmands: &mut Cmands,
        node: u32,
    ) -> Result<(), Violation> {
        if self.nodes[node].holder.terms().is_none() {
            return Ok(());
        }
        let boot = boot_id(node, env.machines[node].boot);
        let (submitted, has_faults) = (env.clock(node), env.has_faults());
        let mut peers = claims(env, cmands, node);
        peers
            .iter_mut()
            .for_each(|(_, peer)| falsify_claim(env, &mut peer.claim));
        let mut reader = std::mem::take(&mut self.nodes[node].reader);
        let disks = &mut self.disks;
        disks.is_unaddressed = env.mistake == Some(PlantedFault::PillUnaddressed);
        disks.disturb(node, has_faults, &mut env.random);
        for (disk, command) in disks.poll((node, boot), &mut reader, &peers)? {
            let is_slow = has_faults && env.random.percent(5);
            let delay_ms = env.random.below(if is_slow { 3_000 } else { 10 });
            schedule(
                env,
                node,
                delay_ms,
                HolderStep::Read {
                    disk,
                    submitted,
                    command,
                },
            );
        }
        let marks = reader.marks;
        self.nodes[node].reader = reader;
        if env.plan.fencing.pill_disks > 0 {
            cmands.call(env, node, |core, now, fx| {
                input!(core, announce_marks(now, marks, fx))
            })?;
        }
        Ok(())
    }

    /// Feeds the device unless it has expired, and returns its real timeout.
    fn feed(&mut self, env: &mut Env, node: u32, terms: Terms) -> u64 {
        let (now_ms, timeout_ms) = (env.now_ms, env.real_ms(node, terms.timeout_ms.into()));
        if !(1..=now_ms).contains(&self.nodes[node].expires_ms) {
            let expires_ms = now_ms + timeout_ms;
            self.nodes[node].expires_ms = expires_ms;
            env.at(
                expires_ms + u64::from(terms.reset_ms),
                Event::WatchdogReset { node, expires_ms },
            );
        }
        timeout_ms
    }

    /// The device resets the machine, even a stalled one, unless it was fed in time.
    pub(crate) fn watchdog_reset(
        &self,
        env: &mut Env,
        node: u32,
        expires_ms: u64,
    ) -> Result<(), Violation> {
        if self.nodes[node].expires_ms != expires_ms {
            return Ok(());
        }
        if env.plan.is_calm() && !env.plan.has_changes() && !env.healed {
            return broken(format!("the watchdog resets node {node} without a failure"));
        }
        reset_itself(env, node);
        Ok(())
    }
}

fn schedule(env: &mut Env, node: u32, delay_ms: u64, step: HolderStep) {
    let boot = env.machines[node].boot;
    env.after(delay_ms, Event::Holder { node, boot, step });
}

/// What a node's cmand has heard about the disks of its peers.
pub(crate) fn claims(env: &Env, cmands: &Cmands, node: u32) -> Vec<(u32, Peer)> {
    let cmand = cmands.nodes[node]
        .iter()
        .filter(|_| env.plan.fencing.pill_disks > 0);
    let claims = cmand.flat_map(|it| it.core.pill_claims());
    Vec::from_iter(claims.map(|(id, _, peer)| (id.0, peer)))
}

pub(crate) fn falsify_claim(env: &Env, claim: &mut Claim) {
    if env.mistake == Some(PlantedFault::MarksIgnored) {
        claim.marks = Marks::default();
    }
}

pub(crate) fn reset_itself(env: &mut Env, node: u32) {
    trace!(env, "node {node} is reset by its watchdog or a pill");
    env.at_once(Event::Reset { node });
}
