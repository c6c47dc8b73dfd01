// SPDX-License-Identifier: GPL-2.0-only
//! The poison-pill disks. Each node's paths to them fail independently.

use std::collections::{BTreeMap, BTreeSet};

use cmand_core::BootId;
use watchdog_core::pill::{self, Command, Finding, Outcome};

use crate::random::Random;

#[derive(Clone, Copy, Default)]
pub(super) struct Slot {
    /// The last boot that has read the slot.
    boot: Option<BootId>,
    /// The serial number of the pill in its mailbox.
    pill: Option<u64>,
}

/// The victim's slot on each disk that took a pill.
pub(super) type Delivery = Vec<(usize, Slot)>;

#[derive(Default)]
pub(super) struct PillDisks {
    count: usize,
    /// By node and disk.
    slots: BTreeMap<(u32, usize), Slot>,
    failed: BTreeSet<(u32, usize)>,
    serial: u64,
}

impl PillDisks {
    pub(super) fn new(count: usize) -> Self {
        Self {
            count,
            ..Self::default()
        }
    }

    pub(super) fn digest(&self) -> Option<u64> {
        (self.count > 0).then_some(1)
    }

    fn reachable(&self, node: u32) -> Vec<usize> {
        Vec::from_iter((0..self.count).filter(|disk| !self.failed.contains(&(node, *disk))))
    }

    fn slot(&mut self, node: u32, disk: usize) -> &mut Slot {
        self.slots.entry((node, disk)).or_default()
    }

    /// A node's paths fail and recover, and an operator may clear its mailbox with sbd's tool.
    pub(super) fn disturb(&mut self, node: u32, has_faults: bool, random: &mut Random) {
        for disk in 0..self.count {
            if !has_faults || random.percent(3) {
                self.failed.remove(&(node, disk));
            } else if random.percent(1) {
                self.failed.insert((node, disk));
            } else if random.percent(10) {
                self.slot(node, disk).pill = None;
            }
        }
    }

    /// Reads a node's mailboxes. A boot's first read of a disk clears the mailbox.
    pub(super) fn poll(&mut self, node: u32, boot: BootId) -> Vec<(usize, Command)> {
        let disks = self.reachable(node).into_iter();
        Vec::from_iter(disks.map(|disk| {
            let slot = self.slot(node, disk);
            if slot.boot.replace(boot) != Some(boot) {
                slot.pill = None;
            }
            (disk, slot.pill.map_or(Command::Clear, |_| Command::Reset))
        }))
    }

    /// Writes to the reachable disks that hold no pill for the sender. Returns `None` unless those
    /// are a majority.
    pub(super) fn deliver(&mut self, from: u32, victim: u32) -> Option<Delivery> {
        self.serial += 1;
        let mut delivery = Delivery::new();
        for disk in self.reachable(from) {
            if self.slot(from, disk).pill.is_none() {
                self.slot(victim, disk).pill = Some(self.serial);
                delivery.push((disk, *self.slot(victim, disk)));
            }
        }
        (delivery.len() >= pill::majority(self.count)).then_some(delivery)
    }

    pub(super) fn verify(
        &self,
        from: u32,
        (victim, boot): (u32, Option<BootId>),
        delivery: &Delivery,
    ) -> Outcome {
        let readable = delivery
            .iter()
            .filter(|(disk, _)| !self.failed.contains(&(from, *disk)));
        let findings = readable.map(|(disk, before)| {
            let after = self.slots[&(victim, *disk)];
            Finding {
                intact: after.pill == before.pill,
                boot_before: before.boot,
                boot_after: after.boot,
            }
        });
        pill::judge(self.count, boot, &Vec::from_iter(findings))
    }
}
