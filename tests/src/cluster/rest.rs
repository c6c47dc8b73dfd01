// SPDX-License-Identifier: GPL-2.0-only
//! The state that a cluster must reach once all faults have ended.

use dlm_core::lockcore::recovery::State;
use dlm_core::lockcore::shard::dump::Format;

use super::Cluster;
use crate::env::machine::Lie;
use crate::fenceds::Fenced;
use crate::kernels::Mount;
use crate::violation::{Unrest, why};

impl Cluster {
    /// At the end all nodes must have the same file and the same keys.
    fn files_differ(&self) -> Option<Unrest<'_>> {
        let disk = |node| {
            (
                self.env.file_of(node),
                self.env.machines[node].disk.key,
                self.env.machines[node].disk.staged_key,
            )
        };
        let other = (2..=self.env.plan.nodes).find(|node| disk(*node) != disk(1))?;
        let (one, two) = (disk(1), disk(other));
        Some(Box::new(move || {
            format!("node 1 has {one:?}, and node {other} has {two:?}")
        }))
    }

    /// Whether a node is quorate, knows of no victim, and has a running lockspace.
    pub(crate) fn is_locking(&self, node: u32) -> bool {
        self.kernels.nodes[node].quorate
            && self.fenceds.nodes[node]
                .as_ref()
                .is_some_and(|it| it.victims().is_empty())
            && self.kernels.nodes[node]
                .space
                .as_ref()
                .is_some_and(|it| it.recovery.state() == State::Running)
    }

    /// A problem that remains at the end of a run.
    fn node_unrest(&self, node: u32) -> Option<Unrest<'_>> {
        let Some(space) = self.kernels.nodes[node]
            .space
            .as_ref()
            .filter(|_| self.env.machines[node].up)
        else {
            return why(move || {
                let controld = self.controlds.nodes[node]
                    .as_ref()
                    .map(|daemon| daemon.core.lockspaces().report());
                format!(
                    "up: {} has no lockspace, {:?}, {:?}, {controld:?}",
                    self.env.machines[node].up,
                    self.kernels.nodes[node].mount,
                    self.kernels.nodes[node].describe_links()
                )
            });
        };
        if self.env.machines[node].is_stopping {
            return why(|| "has not shut down".to_owned());
        }
        if self.env.machines[node].lie == Lie::Believed {
            return why(|| "runs on although an agent said that it had ended".to_owned());
        }
        let victims = self.fenceds.nodes[node].as_ref().map(Fenced::victims);
        if victims.as_ref().is_none_or(|victims| !victims.is_empty()) {
            return why(move || format!("has victims {victims:?}"));
        }
        let expelled = self.cmands.nodes[node]
            .as_ref()
            .is_none_or(|cmand| cmand.expelled);
        if expelled
            || self.kernels.nodes[node].mount != Mount::In
            || space.recovery.state() != State::Running
        {
            return why(move || {
                format!(
                    "is {:?}, status {:#x}, waits for {:?}, {:?}, expelled: {expelled}, {:?}, {:?}",
                    space.recovery.state(),
                    space.recovery.status_bits(),
                    space.recovery.waits_for(),
                    self.kernels.nodes[node].mount,
                    self.kernels.nodes[node].describe_links(),
                    self.controlds.nodes[node]
                        .as_ref()
                        .map(|daemon| daemon.core.lockspaces().report())
                )
            });
        }
        for (node, link) in &self.kernels.nodes[node].links {
            if link.machine.peer().unacked() > 0 || !link.held.is_empty() {
                return why(move || format!("packets for or of node {node} are under way"));
            }
        }
        let mut left = None;
        space.each(|shard, _| {
            let counts = shard.counts();
            if counts.locks + counts.resources + counts.records + counts.regions + counts.saved > 0
            {
                left = why(move || format!("still has {counts:?}"));
            }
        });
        left
    }

    /// All resources and locks of all nodes, as debugfs shows them.
    pub(crate) fn dump(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for node in self.env.machines.keys() {
            let status = self.cmands.nodes[*node]
                .as_ref()
                .map(|it| it.core.status(self.env.clock(*node)).reason);
            lines.push(format!("cmand of node {node}: {status:?}"));
            let Some(space) = &self.kernels.nodes[*node].space else {
                continue;
            };
            lines.push(format!("node {node}:"));
            space.each(|shard, _| {
                let mut text = String::new();
                // Writing to a string does not fail.
                let _ = shard.dump(
                    self.env.now_ms,
                    Format::Resources,
                    &|handle| *handle,
                    &mut text,
                );
                let _ = shard.dump(self.env.now_ms, Format::Locks, &|handle| *handle, &mut text);
                let _ = shard.dump(self.env.now_ms, Format::Idle, &|handle| *handle, &mut text);
                lines.extend(text.lines().map(str::to_owned));
            });
        }
        lines
    }

    /// The problems that remain at the end of a run.
    pub(crate) fn unrest(&self) -> impl Iterator<Item = Unrest<'_>> {
        let machines = self.env.machines.keys().flat_map(|node| {
            let unrest = self
                .node_unrest(*node)
                .map(|what| -> Unrest<'_> { Box::new(move || format!("node {node}: {}", what())) });
            let hangs = self.env.hanging(*node).map(|who| -> Unrest<'_> {
                Box::new(move || format!("node {node}: {who:?} hangs and nobody minds"))
            });
            let is_exposed =
                self.env.plan.has(crate::Feature::Reservations) && !self.env.san.protects(*node);
            let lun = is_exposed.then(|| -> Unrest<'_> {
                Box::new(move || format!("node {node}: its LUN is unprotected"))
            });
            unrest.into_iter().chain(hangs).chain(lun)
        });
        let locks = self.env.machines.keys().filter_map(|node| {
            let (handle, lock) = self.env.checks.locks.of_node(*node).next()?;
            Some(Box::new(move || format!("lock {handle}: {lock:?}")) as Unrest<'_>)
        });
        let plocks =
            std::iter::once_with(move || self.controlds.posix_unrest(&self.programs)).flatten();
        machines
            .chain(locks)
            .chain(std::iter::once_with(|| self.fenceds.past_differs()).flatten())
            .chain(std::iter::once_with(|| self.files_differ()).flatten())
            .chain(plocks)
            .chain(std::iter::once_with(|| self.groupds.unrest(&self.env)).flatten())
    }
}
