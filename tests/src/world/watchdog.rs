// SPDX-License-Identifier: GPL-2.0-only
//! The watchdog of each machine: its holder's core, the device, and the clocks.

use std::collections::BTreeMap;

use cmand_core::{Core, Incarnation, Instant};
use watchdog_core::marks::{Claim, Marks, Peer};
use watchdog_core::pill::Command;
use watchdog_core::{Armed, Holder, Phase, Terms};

use super::pill::{PillDisks, Reader};
use super::{Event, World, trace};
use crate::Feature;
use crate::Mistake;
use crate::plan::Plan;
use crate::random::Random;
use crate::truth::{Violation, broken};

/// Clock rates in percent: the extremes that the terms allow.
const RATES: [u64; 2] = [95, 105];

/// The state that outlasts a boot.
pub(super) struct Watchdogs {
    /// The rate of each machine's clock and watchdog, if it drifts.
    rates: BTreeMap<u32, u64>,
    pub(super) disks: PillDisks,
}

impl Watchdogs {
    pub(super) fn new(seed: u64, plan: &Plan) -> Self {
        let mut random = Random::new(seed.rotate_left(16));
        let nodes = (1..=plan.nodes).filter(|_| plan.has_watchdog);
        Self {
            rates: nodes.map(|node| (node, RATES[random.index(2)])).collect(),
            disks: PillDisks::new(plan),
        }
    }
}

/// The watchdog of one boot.
#[derive(Default)]
pub(super) struct Watchdog {
    holder: Holder,
    reader: Reader,
    pub(super) terms: Option<Terms>,
    expires_ms: u64,
    /// The machine has been quorate, and so may write to shared storage.
    pub(super) was_quorate: bool,
}

#[derive(Debug)]
pub(super) enum Step {
    /// The holder decides whether to feed.
    Check,
    Feed,
    /// The holder dies, and the kernel feeds once more when it closes the device.
    Close,
    Renew {
        process: u64,
        start: Instant,
    },
    Read {
        disk: usize,
        submitted: Instant,
        command: Command,
    },
}

impl World {
    fn rate(&self, node: u32) -> u64 {
        self.watchdogs.rates.get(&node).copied().unwrap_or(100)
    }

    /// The time for cmand, the holder and the watchdog method.
    pub(super) fn clock(&self, node: u32) -> Instant {
        Instant(self.now_ms * self.rate(node) / 100)
    }

    /// Converts a time or a duration on a machine's clock to real time.
    pub(super) fn real_ms(&self, node: u32, local_ms: u64) -> u64 {
        (local_ms * 100).div_ceil(self.rate(node))
    }

    pub(super) fn has_faults(&self) -> bool {
        !self.healed && !self.plan.is_calm() && !self.plan.has(Feature::SingleFault)
    }

    fn schedule(&mut self, node: u32, delay_ms: u64, step: Step) {
        let boot = self.machine(node).boot;
        self.after(delay_ms, Event::Holder { node, boot, step });
    }

    /// Starts the holder. Each boot has its own terms or none, as during a rolling change.
    pub(super) fn start_holder(&mut self, node: u32) {
        if !self.plan.has_watchdog || self.has_faults() && self.random.percent(5) {
            return;
        }
        let detection_ms = self.file_of(node).detection_ms as u32;
        let detections = self.random.pick(&[1, 3, 3]).filter(|_| self.has_faults());
        self.machine(node).watchdog.terms = Some(Terms {
            lease_ms: detection_ms * detections.unwrap_or(3),
            timeout_ms: self.random.within(1, 2) as u32 * 1_000,
            ..Terms::DEFAULT
        });
        self.schedule(node, 0, Step::Check);
    }

    /// Arms for a new cmand. Returns `false` if the holder refuses.
    pub(super) fn arm(&mut self, node: u32, process: u64, core: &mut Core) -> bool {
        let (count, disks) = (self.plan.pill_disks, self.watchdogs.disks.digest());
        let Watchdog { holder, terms, .. } = &mut self.machine(node).watchdog;
        terms.is_none_or(|terms| {
            core.arm(Armed { terms, disks });
            holder.arm(Incarnation(process), terms, count).is_ok()
        })
    }

    pub(super) fn pass_lease(&mut self, node: u32, start: Instant) {
        let delay_ms = self.random.within(0, self.plan.daemon_ms);
        if let Some(process) = self.machine(node).cmand.as_ref().map(|it| it.process) {
            self.schedule(node, delay_ms, Step::Renew { process, start });
        }
    }

    pub(super) fn run_holder(&mut self, node: u32, boot: u32, step: Step) -> Result<(), Violation> {
        let (now, is_current) = (self.clock(node), self.is_current_boot(node, boot));
        let machine = self.machine(node);
        let Some(terms) = machine.watchdog.terms.filter(|_| is_current) else {
            return Ok(());
        };
        let holder = &mut machine.watchdog.holder;
        match step {
            Step::Check => {
                self.read_mailboxes(node)?;
                self.check_lease(node, terms);
            }
            Step::Feed => {
                let has_lapsed = !holder.feeds(now);
                let timeout_ms = self.feed(node, terms);
                if has_lapsed && self.has_faults() && self.random.percent(70) {
                    self.schedule(node, timeout_ms - 1, Step::Close);
                } else {
                    self.schedule(node, terms.interval_ms(), Step::Check);
                }
            }
            Step::Close => drop(self.feed(node, terms)),
            Step::Renew { process, start } => {
                let is_first = holder.phase(now) == Phase::Standby;
                if holder.renew(now, Incarnation(process), start).is_ok() && is_first {
                    trace!(self, "node {node} has its first lease: {terms}");
                    self.member(node, |core, now, fx| core.confirm_lease(now, fx))?;
                }
            }
            Step::Read {
                disk,
                submitted,
                command,
            } => {
                holder.mailbox(disk, submitted, command);
                // The immediate reset may fail; then only the watchdog is left.
                if holder.phase(now) == Phase::Poisoned && self.random.percent(20) {
                    self.reset_itself(node);
                }
            }
        }
        Ok(())
    }

    fn check_lease(&mut self, node: u32, terms: Terms) {
        let (now, now_ms) = (self.clock(node), self.now_ms);
        let Watchdog {
            holder, expires_ms, ..
        } = &self.machine(node).watchdog;
        if !holder.feeds(now) {
            return self.schedule(node, terms.interval_ms(), Step::Check);
        }
        // The worst stall follows the last successful check, and ends just before the expiry.
        let is_last = !holder.feeds(now.after(terms.interval_ms()));
        let longest_ms = expires_ms.saturating_sub(now_ms + 1);
        let stalls = self.has_faults() && self.random.percent(if is_last { 60 } else { 1 });
        self.schedule(node, u64::from(stalls) * longest_ms, Step::Feed);
    }

    /// What a node's cmand has heard about the disks of its peers.
    pub(super) fn claims(&self, node: u32) -> Vec<(u32, Peer)> {
        let cmand = self.machines[&node]
            .cmand
            .iter()
            .filter(|_| self.plan.has(Feature::PillCopies));
        let claims = cmand.flat_map(|it| it.core.pill_claims());
        Vec::from_iter(claims.map(|(id, _, peer)| (id.0, peer)))
    }

    pub(super) fn falsify_claim(&self, claim: &mut Claim) {
        if self.mistake == Some(Mistake::MarksIgnored) {
            claim.marks = Marks::default();
        }
    }

    fn read_mailboxes(&mut self, node: u32) -> Result<(), Violation> {
        if self.machine(node).watchdog.holder.terms().is_none() {
            return Ok(());
        }
        let boot = super::membership::boot(node, self.machine(node).boot);
        let (submitted, has_faults) = (self.clock(node), self.has_faults());
        let mut peers = self.claims(node);
        peers
            .iter_mut()
            .for_each(|(_, peer)| self.falsify_claim(&mut peer.claim));
        let mut reader = std::mem::take(&mut self.machine(node).watchdog.reader);
        let disks = &mut self.watchdogs.disks;
        disks.is_unaddressed = self.mistake == Some(Mistake::PillUnaddressed);
        disks.disturb(node, has_faults, &mut self.random);
        for (disk, command) in disks.poll((node, boot), &mut reader, &peers)? {
            let is_slow = has_faults && self.random.percent(5);
            let delay_ms = self.random.below(if is_slow { 3_000 } else { 10 });
            self.schedule(
                node,
                delay_ms,
                Step::Read {
                    disk,
                    submitted,
                    command,
                },
            );
        }
        let marks = reader.marks;
        self.machine(node).watchdog.reader = reader;
        if self.plan.has(Feature::PillCopies) {
            self.member(node, |core, now, fx| core.announce_marks(now, marks, fx))?;
        }
        Ok(())
    }

    /// Feeds the device unless it has expired, and returns its real timeout.
    fn feed(&mut self, node: u32, terms: Terms) -> u64 {
        let (now_ms, timeout_ms) = (self.now_ms, self.real_ms(node, terms.timeout_ms.into()));
        let machine = self.machine(node);
        if !(1..=now_ms).contains(&machine.watchdog.expires_ms) {
            let expires_ms = now_ms + timeout_ms;
            machine.watchdog.expires_ms = expires_ms;
            self.at(
                expires_ms + u64::from(terms.reset_ms),
                Event::WatchdogReset { node, expires_ms },
            );
        }
        timeout_ms
    }

    /// The device resets the machine, even a stalled one, unless it was fed in time.
    pub(super) fn watchdog_reset(&mut self, node: u32, expires_ms: u64) -> Result<(), Violation> {
        if self.machine(node).watchdog.expires_ms != expires_ms {
            return Ok(());
        }
        if self.plan.is_calm() && !self.plan.has_changes() && !self.healed {
            return broken(format!("the watchdog resets node {node} without a failure"));
        }
        self.reset_itself(node);
        Ok(())
    }

    pub(super) fn reset_itself(&mut self, node: u32) {
        trace!(self, "node {node} is reset by its watchdog or a pill");
        self.power_off(node);
        let pause = self.random.within(500, 5_000) + self.plan.off_ms;
        self.after(pause, Event::Boot { node });
    }
}
