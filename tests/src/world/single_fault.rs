// SPDX-License-Identifier: GPL-2.0-only
//! One lasting fault in a healthy cluster. If the configuration promises to survive it, the other
//! nodes must lock again before it is repaired, none of them may be reset, and one reset of the
//! faulty node must be enough.

use cmand_core::NodeId;
use cmand_core::Ties;

use super::Event;
use super::World;
use super::process::End;
use super::process::Who;
use super::trace;
use crate::Feature;
use crate::Violation;
use crate::file::ANSWER_MS;
use crate::file::DETECTION_MS;
use crate::truth::broken;

/// The time that the other nodes have, ms.
const RECOVERY_MS: u64 = 35_000;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Fault {
    PowerLoss,
    Shutdown,
    Killed(Who),
    Deaf,
    Mute,
    Isolated,
    /// It receives from the witness only, and cannot write its state file.
    DeafAndReadOnly,
    /// No node is at fault: the network is down for about the detection time.
    SwitchOutage,
}

#[derive(Default)]
pub(super) struct SingleFault {
    /// The nodes that must not be affected.
    healthy: Vec<u32>,
    resets: u32,
    violation: Option<String>,
}

impl SingleFault {
    pub(super) fn note_power_off(&mut self, node: u32) {
        if self.healthy.contains(&node) {
            self.violation = Some(format!("one fault gets the healthy node {node} reset"));
        }
    }

    pub(super) fn note_agent(&mut self, victim: u32) {
        self.resets += u32::from(!self.healthy.is_empty());
        if self.resets > 1 {
            self.violation = Some(format!("one fault gets node {victim} reset twice"));
        }
    }

    pub(super) fn check(&mut self) -> Result<(), Violation> {
        self.violation.take().map_or(Ok(()), broken)
    }
}

impl World {
    fn survivable_faults(&self, node: u32) -> Vec<Fault> {
        let file = self.file_of(node);
        let others = file.sum(file.voters().filter(|it| *it != NodeId(node))) * 2;
        let (is_half, ties) = (others == file.expected_votes(), file.ties());
        let is_enough =
            others > file.expected_votes() || is_half && matches!(ties, Ties::Witness(_));
        let mut faults = Vec::new();
        // In a fence race, a node with a faulty network may win.
        if is_enough {
            faults.extend([
                Fault::Deaf,
                Fault::Mute,
                Fault::Isolated,
                Fault::DeafAndReadOnly,
            ]);
        }
        if is_enough || is_half && ties == Ties::Fencing {
            faults.extend([Fault::PowerLoss, Fault::Shutdown]);
            faults.extend([Who::Cmand, Who::Fenced, Who::Controld].map(Fault::Killed));
        }
        // A node that can continue alone cannot tell an outage from the failure of its peers.
        if file
            .voters()
            .all(|it| file.votes_of(it) * 2 < file.expected_votes())
        {
            faults.extend([Fault::SwitchOutage; 3]);
        }
        faults
    }

    pub(super) fn inject_single_fault(&mut self) {
        if self.now_ms + RECOVERY_MS > self.plan.chaos_ms {
            return;
        }
        if !self.machines.values().all(|it| it.is_locking()) {
            return self.after(DETECTION_MS, Event::Disturb);
        }
        let node = self.random.within(1, self.plan.nodes.into()) as u32;
        let Some(fault) = self.random.pick(&self.survivable_faults(node)) else {
            return;
        };
        trace!(self, "the single fault: {fault:?} on node {node}");
        self.summary.single_faults += 1;
        let healthy = Vec::from_iter(
            (1..=self.plan.nodes).filter(|it| *it != node || fault == Fault::SwitchOutage),
        );
        if self.plan.has(Feature::Disks)
            && let Some(slow) = self.random.pick(&healthy)
        {
            // A stall within the limit is not a fault.
            let until_ms = self.now_ms + self.random.below(ANSWER_MS * 9 / 10);
            self.machine(slow).disk.stall(until_ms);
        }
        self.single_fault.healthy = healthy;
        self.inject(node, fault);
    }

    fn inject(&mut self, node: u32, fault: Fault) {
        match fault {
            Fault::PowerLoss => self.power_off(node),
            Fault::Shutdown => self.begin_shutdown(node),
            Fault::Killed(who) => self.end(node, who, End::Failed),
            Fault::Deaf | Fault::Mute | Fault::Isolated => {
                let (is_deaf, is_mute) = (fault != Fault::Mute, fault != Fault::Deaf);
                self.network
                    .cut_node(node, self.plan.nodes, is_deaf, is_mute);
                self.witnesses.cut_node(node, is_deaf, is_mute);
            }
            Fault::DeafAndReadOnly => {
                self.network.cut_node(node, self.plan.nodes, true, false);
                self.machine(node).disk.fail(u64::MAX);
            }
            Fault::SwitchOutage => {
                self.machines.iter_mut().for_each(|(id, it)| it.side = *id);
                let outage_ms = self
                    .random
                    .within(DETECTION_MS * 6 / 10, DETECTION_MS * 12 / 10);
                self.after(outage_ms, Event::Mend);
            }
        }
    }

    pub(super) fn check_survivors(&self) -> Result<(), Violation> {
        let mut healthy = self.single_fault.healthy.iter();
        match healthy.find(|it| !self.machines[it].is_locking()) {
            Some(node) => broken(format!("one fault stops the healthy node {node}")),
            None => Ok(()),
        }
    }
}
