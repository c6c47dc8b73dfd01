// SPDX-License-Identifier: GPL-2.0-only
//! The poison-pill disks. Each node's paths to them fail independently.
//!
//! In a plan with `pill_copies`, nodes are also moved to copies of a disk, and pills are written
//! late.

use std::collections::{BTreeMap, BTreeSet};

use cmand_core::BootId;
use kit::Random;
use watchdog_core::marks::{Claim, Evidence, Marks, Peer, Sharing, Trace};
use watchdog_core::pill;
use watchdog_core::pill::{Command, Finding, Outcome, Receipt};

use crate::Feature;
use crate::plan::Plan;
use crate::violation::{Violation, broken};

#[derive(Clone, Copy, PartialEq)]
struct Pill {
    serial: u64,
    /// The boot that was to be fenced.
    boot: BootId,
}

#[derive(Clone, Default)]
struct Slot {
    trace: Option<Trace>,
    pill: Option<Pill>,
}

/// A disk, and the node whose copy of it this is, or 0 for the original.
type Volume = (usize, u32);

#[derive(Default)]
pub(crate) struct Delivery {
    serial: u64,
    receipts: Vec<Option<Receipt>>,
}

impl Delivery {
    pub(crate) fn is_empty(&self) -> bool {
        self.receipts.is_empty()
    }
}

/// What the holder of one boot keeps about the disks.
#[derive(Default)]
pub(crate) struct Reader {
    pub(super) marks: Marks,
    sharing: [Sharing; pill::DISKS_MAX],
}

#[derive(Default)]
pub(crate) struct PillDisks {
    count: usize,
    has_copies: bool,
    /// A planted mistake: pills name no boot.
    pub(super) is_unaddressed: bool,
    /// By volume and node.
    slots: BTreeMap<Volume, BTreeMap<u32, Slot>>,
    /// By node and disk.
    failed: BTreeSet<(u32, usize)>,
    /// The writes that a path has queued: their volume, node and pill.
    late: Vec<(Volume, u32, Pill)>,
    serial: u64,
}

impl PillDisks {
    pub(crate) fn new(plan: &Plan) -> Self {
        Self {
            count: plan.fencing.pill_disks,
            has_copies: plan.has(Feature::PillCopies),
            ..Self::default()
        }
    }

    pub(crate) fn digest(&self) -> Option<u64> {
        (self.count > 0).then_some(1)
    }

    fn reachable(&self, node: u32) -> Vec<usize> {
        Vec::from_iter((0..self.count).filter(|disk| !self.failed.contains(&(node, *disk))))
    }

    fn volume(&self, user: u32, disk: usize) -> Volume {
        let has_copy = self.slots.contains_key(&(disk, user));
        (disk, if has_copy { user } else { 0 })
    }

    /// A node's slot, as `user` sees it.
    fn slot(&mut self, user: u32, disk: usize, node: u32) -> &mut Slot {
        let slots = self.slots.entry(self.volume(user, disk)).or_default();
        slots.entry(node).or_default()
    }

    /// A node's paths fail and recover, and an operator may clear its mailbox with sbd's tool.
    pub(crate) fn disturb(&mut self, node: u32, has_faults: bool, random: &mut Random) {
        for disk in 0..self.count {
            if !has_faults || random.percent(3) {
                self.failed.remove(&(node, disk));
            } else if random.percent(1) {
                self.failed.insert((node, disk));
            } else if random.percent(10) {
                self.slot(node, disk, node).pill = None;
            }
            if self.has_copies && has_faults && random.below(400) == 0 {
                let content = self.slots.get(&self.volume(node, disk)).cloned();
                self.slots.insert((disk, node), content.unwrap_or_default());
            }
        }
        for (volume, node, pill) in self.late.extract_if(.., |_| random.percent(2)) {
            let slots = self.slots.entry(volume).or_default();
            slots.entry(node).or_default().pill = Some(pill);
        }
    }

    /// Polls a node's disks as its holder does. Returns the pills, and the reads that give a lease.
    pub(super) fn poll(
        &mut self,
        (node, boot): (u32, BootId),
        reader: &mut Reader,
        peers: &[(u32, Peer)],
    ) -> Result<Vec<(usize, Command)>, Violation> {
        let is_named = !self.is_unaddressed;
        let mut reads = Vec::new();
        for disk in self.reachable(node) {
            let trace = |(id, _): &(u32, _)| self.slot(node, disk, *id).trace.clone();
            let traces = Vec::from_iter(peers.iter().map(trace));
            let peers = peers.iter().map(|(_, peer)| peer);
            reader.sharing[disk].update(disk, peers.zip(traces.iter().map(Option::as_ref)));
            let slot = self.slot(node, disk, node);
            let in_slot = slot.trace.as_ref().map(|trace| trace.boot);
            if let Some(pill) = slot.pill {
                let named = is_named.then_some(pill.boot);
                if Command::Reset.meaning(named, in_slot, boot).is_pill() {
                    if pill.boot != boot {
                        return broken(format!("node {node} obeys the pill of an earlier boot"));
                    }
                    reads.push((disk, Command::Reset));
                    continue;
                }
            }
            slot.pill = slot.pill.filter(|_| in_slot == Some(boot));
            reader.marks.0[disk] += 1;
            let found = slot.trace.as_ref();
            slot.trace = Some(Trace::after(found, boot, reader.marks.0[disk]));
            reads.extend(
                reader.sharing[disk]
                    .gives_lease()
                    .then_some((disk, Command::Clear)),
            );
        }
        Ok(reads)
    }

    /// Writes to the reachable disks that have evidence for the claim, and no pill for the sender.
    pub(crate) fn deliver(
        &mut self,
        (from, victim): (u32, u32),
        claim: &Claim,
        mut is_late: impl FnMut() -> bool,
    ) -> Option<Delivery> {
        self.serial += 1;
        let (serial, boot) = (self.serial, claim.boot);
        let mut receipts = vec![None; self.count];
        for disk in self.reachable(from) {
            let own = self.slot(from, disk, from);
            let is_poisoned = own
                .pill
                .zip(own.trace.as_ref())
                .is_some_and(|(pill, it)| pill.boot == it.boot);
            let trace = self.slot(from, disk, victim).trace.clone();
            receipts[disk] = match claim.evidence(disk, trace.as_ref()) {
                Evidence::Ended => Some(Receipt::Ended),
                Evidence::Missing => None,
                Evidence::Present if is_poisoned => None,
                Evidence::Present if is_late() => {
                    self.late
                        .push((self.volume(from, disk), victim, Pill { serial, boot }));
                    None
                }
                Evidence::Present => {
                    self.slot(from, disk, victim).pill = Some(Pill { serial, boot });
                    trace.map(|Trace { mark, .. }| Receipt::Written { mark })
                }
            };
        }
        pill::is_delivered(self.count, &receipts).then_some(Delivery { serial, receipts })
    }

    pub(crate) fn verify(
        &mut self,
        (from, victim): (u32, u32),
        claim: &Claim,
        delivery: &Delivery,
    ) -> Outcome {
        let findings = Vec::from_iter(self.reachable(from).into_iter().map(|disk| {
            let Slot { trace, pill } = self.slot(from, disk, victim).clone();
            Finding {
                disk,
                receipt: delivery.receipts[disk],
                intact: pill.is_some_and(|pill| pill.serial == delivery.serial),
                trace,
            }
        }));
        pill::judge(self.count, claim, &findings)
    }

    /// Whether the assumption of the method is broken: the two nodes' disks were separated after
    /// the last write of the victim that `from` has `heard` of.
    pub(crate) fn has_hidden_copy(&mut self, (from, victim): (u32, u32), heard: &Claim) -> bool {
        (0..self.count).any(|disk| {
            let is_copy = self.volume(from, disk) != self.volume(victim, disk);
            let trace = self.slot(from, disk, victim).trace.as_ref();
            is_copy
                && trace.is_some_and(|it| it.boot == heard.boot && it.mark >= heard.marks.0[disk])
        })
    }
}
