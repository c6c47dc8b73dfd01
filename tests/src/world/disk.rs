// SPDX-License-Identifier: GPL-2.0-only
//! The disk under cmand's state file: a write takes time, and is lost if the machine loses power or
//! cmand dies before it is synced.

use cmand_core::StateWrite;

use super::process::Who;
use super::{Event, World, trace};
use crate::Mistake;
use crate::file::ANSWER_MS;
use crate::truth::Violation;

/// A machine's disk. Its faults outlast a reboot.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Disk {
    /// No write completes before this time.
    busy_until_ms: u64,
    read_only_until_ms: u64,
    /// The mark in the state file.
    pub(super) half: Option<u64>,
}

impl Disk {
    pub(super) fn stall(&mut self, until_ms: u64) {
        self.busy_until_ms = self.busy_until_ms.max(until_ms);
    }

    pub(super) fn fail(&mut self, until_ms: u64) {
        self.read_only_until_ms = until_ms;
    }

    pub(super) fn repair(&mut self) {
        self.read_only_until_ms = 0;
    }
}

impl World {
    pub(super) fn disturb_disk(&mut self) {
        let node = self.random.within(1, self.plan.nodes.into()) as u32;
        let until_ms = self.now_ms + self.random.below(ANSWER_MS * 3 / 2);
        if self.random.percent(50) {
            self.machine(node).disk.stall(until_ms);
        } else {
            self.machine(node).disk.fail(until_ms);
        }
        trace!(self, "node {node}: {:?}", self.machines[&node].disk);
    }

    /// cmand starts a write. The configuration digest is stored at once, because the simulator
    /// completes `Action::SyncState` without waiting for this write.
    pub(super) fn begin_write(&mut self, node: u32, write: StateWrite) {
        self.machine(node).memory.1 = write.config;
        if let Some((_, process)) = self.running(node, Who::Cmand) {
            let delay = self.random.within(0, self.plan.sync_ms);
            let synced = Event::Synced {
                node,
                process,
                write,
            };
            let (at_ms, disk) = (self.now_ms + delay, &mut self.machine(node).disk);
            disk.stall(at_ms);
            self.at(self.machines[&node].disk.busy_until_ms, synced);
        }
    }

    pub(super) fn synced(
        &mut self,
        node: u32,
        process: u64,
        write: StateWrite,
    ) -> Result<(), Violation> {
        if self.running(node, Who::Cmand) != Some((Who::Cmand, process)) {
            trace!(self, "node {node}: {write:?} is lost");
            return Ok(());
        }
        if self.now_ms < self.machine(node).disk.read_only_until_ms {
            let error = Err("read-only file system".to_owned());
            return self
                .member(node, |core, now, fx| core.stored(now, error, fx))
                .map(drop);
        }
        let is_kept = self.mistake == Some(Mistake::MarkKept);
        let machine = self.machine(node);
        machine.memory.0 = write.view_floor;
        machine.disk.half = write.half.or(machine.disk.half.filter(|_| is_kept));
        self.member(node, |core, now, fx| core.stored(now, Ok(write), fx))?;
        Ok(())
    }
}
