// SPDX-License-Identifier: GPL-2.0-only
//! Configuration files, and the operator who pushes and repairs them.

use cmand_core::{Absent, LiveConfig, NodeConfig};

use super::machine::{Machine, Unrest};
use super::membership::Cmand;
use super::network::endpoint;
use super::{Event, World, trace};
use crate::file::File;
use crate::truth::Violation;

/// The longest pause between two pushes, ms.
const PUSH_MS: u64 = 6_000;

/// When all is healed, an operator looks this often for files that need a manual fix, ms.
pub(super) const LOOK_MS: u64 = 40_000;

impl World {
    /// The file on the disk of a machine.
    pub(super) fn file_of(&self, node: u32) -> &File {
        &self.files[self.machines[&node].file]
    }

    /// A file as the core takes it.
    pub(super) fn live_config(&self, file: &File) -> LiveConfig {
        let nodes = file.votes.keys().map(|id| {
            let address = |link| (link, endpoint(id.0, link).address);
            let config = NodeConfig {
                name: format!("n{id}"),
                addresses: self.links().map(address).collect(),
                votes: file.votes_of(*id),
                locks_on_link_0: self.plan.clear_wire,
            };
            (*id, config)
        });
        let absent = file.absent.iter().map(|node| (*node, file.votes[node]));
        LiveConfig {
            nodes: nodes.collect(),
            expected_votes: file.expected_votes(),
            ties: file.ties(),
            wait_for_all: file.wait_for_all,
            absent: Absent {
                votes: absent.collect(),
                window_ms: file.window_ms,
            },
            priorities: Default::default(),
            detection_ms: file.detection_ms,
            answer_ms: file.answer_ms,
        }
    }

    /// The quorate nodes.
    pub(super) fn acting(&self) -> Vec<u32> {
        let acts = |machine: &Machine| machine.cmand.as_ref().is_some_and(Cmand::is_quorate);
        let acting = self.machines.iter().filter(|(_, machine)| acts(machine));
        acting.map(|(node, _)| *node).collect()
    }

    /// Picks a quorate node for an operator's command, and schedules the next command.
    pub(super) fn operator_node(&mut self, pause_ms_max: u64, next: Event) -> Option<u32> {
        if self.healed {
            return None;
        }
        let pause = self.random.within(10, pause_ms_max);
        self.after(pause, next);
        let node = self.random.pick(&self.acting())?;
        (self.machines[&node].paused_until <= self.now_ms).then_some(node)
    }

    /// An operator edits a node's file and pushes it. The node may refuse.
    pub(super) fn push_file(&mut self) -> Result<(), Violation> {
        let Some(node) = self.operator_node(PUSH_MS, Event::Push) else {
            return Ok(());
        };
        let file = self.file_of(node).clone();
        let file = if self.plan.file.witness.is_some() && self.random.percent(70) {
            file.edited_ties(&mut self.random)
        } else {
            file.edited(&mut self.random)
        };
        let text = self.add_file(node, file).to_string();
        self.run_changes(node, |changes, _| drop(changes.push(text)))
    }

    pub(super) fn add_file(&mut self, node: u32, file: File) -> usize {
        let index = self.files.len();
        trace!(self, "node {node} proposes file {index}: {file:?}");
        self.files.push(file);
        index
    }

    /// Renames a pushed file into place. The first node to do so counts the push.
    pub(super) fn commit_file(&mut self, node: u32, index: usize) {
        if self.machines.values().all(|machine| machine.file < index) {
            let [old, new] = [self.file_of(node), &self.files[index]].map(|f| self.live_config(f));
            self.summary.pushes += 1;
            self.summary.recounts += u64::from(!new.counts_as(&old));
            self.summary.absences += u64::from(new.absent.votes.len() > old.absent.votes.len());
        }
        self.machine(node).file = index;
    }

    /// An operator does what the status asks for after a change that failures cut short. A node
    /// whose file is merely older than that of those who act gets no help.
    pub(super) fn mend_files(&mut self) -> Result<(), Violation> {
        self.after(LOOK_MS, Event::MendFiles);
        let acting = self.acting().first().map(|node| self.machines[node].file);
        let on_disks = self.machines.values().map(|machine| machine.file);
        let newest = on_disks.max_by_key(|file| self.files[*file].version);
        let right = acting.or(newest).unwrap_or(0);
        for node in 1..=self.plan.nodes {
            let is_wrong = self.file_of(node) != &self.files[right];
            let is_older = self.file_of(node).version < self.files[right].version;
            let needs_file = is_wrong && (acting.is_none() || !is_older);
            if needs_file {
                trace!(self, "node {node} is given file {right} by its operator");
                self.machine(node).file = right;
            }
            if self.copy_key(node) || needs_file {
                self.summary.mended += 1;
                self.power_off(node);
                self.after(1_000, Event::Boot { node });
            } else if acting.is_none() && self.asks_for_accept(node) {
                self.summary.mended += 1;
                self.member(node, |core, now, fx| core.accept_config(now, fx))?;
            }
        }
        Ok(())
    }

    fn asks_for_accept(&self, node: u32) -> bool {
        let cmand = self.machines[&node].cmand.as_ref();
        let status = cmand.map(|cmand| cmand.core.status(self.clock(node)));
        status.is_some_and(|status| status.reason.contains("cman_tool config accept"))
    }

    /// At the end all nodes must have the same file and the same keys.
    pub(super) fn files_differ(&self) -> Option<Unrest<'_>> {
        let disk = |node| {
            let machine = &self.machines[&node];
            (self.file_of(node), machine.key, machine.staged_key)
        };
        let other = (2..=self.plan.nodes).find(|node| disk(*node) != disk(1))?;
        let (one, two) = (disk(1), disk(other));
        Some(Box::new(move || {
            format!("node 1 has {one:?}, and node {other} has {two:?}")
        }))
    }
}
