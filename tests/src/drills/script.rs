// SPDX-License-Identifier: GPL-2.0-only
//! The steps of a drill.

use std::collections::VecDeque;

use cmand_core::NodeId;

use crate::cluster::Cluster;
use crate::file::DETECTION_MS;
use crate::violation::{Violation, broken};

/// Gets the time since the previous step, and returns whether it is complete.
type Step = Box<dyn FnMut(&mut Cluster, u64) -> Result<bool, Violation>>;

#[derive(Default)]
pub(super) struct Script(VecDeque<Step>);

pub(super) fn all_but(cluster: &Cluster, nodes: &[u32]) -> Vec<u32> {
    Vec::from_iter((1..=cluster.env.plan.nodes).filter(|it| !nodes.contains(it)))
}

pub(super) fn is_majority(cluster: &Cluster, nodes: &[u32]) -> bool {
    cluster
        .env
        .file_of(1)
        .is_majority(nodes.iter().copied().map(NodeId))
}

/// The number of members of a node's view, if it is quorate.
pub(super) fn members(cluster: &Cluster, node: u32) -> Option<usize> {
    let cmand = cluster.cmands.nodes[node]
        .as_ref()
        .filter(|it| it.is_quorate())?;
    Some(cmand.view.as_ref()?.members.len())
}

/// Ends a drill's function unless its precondition holds.
pub(super) fn only_if(holds: bool) -> Option<()> {
    holds.then_some(())
}

impl Script {
    pub(super) fn left(&self) -> usize {
        self.0.len()
    }

    /// Tries the next step, and returns whether that has completed one.
    pub(super) fn step(
        &mut self,
        cluster: &mut Cluster,
        waited_ms: u64,
    ) -> Result<bool, Violation> {
        let is_done = self
            .0
            .front_mut()
            .map_or(Ok(false), |step| step(cluster, waited_ms))?;
        Ok(self.0.pop_front_if(|_| is_done).is_some())
    }

    pub(super) fn attempt<T>(
        &mut self,
        action: impl Fn(&mut Cluster) -> Result<T, Violation> + 'static,
    ) {
        self.0
            .push_back(Box::new(move |cluster, _| action(cluster).map(|_| true)));
    }

    pub(super) fn until(&mut self, mut holds: impl FnMut(&mut Cluster) -> bool + 'static) {
        self.0
            .push_back(Box::new(move |cluster, _| Ok(holds(cluster))));
    }

    pub(super) fn run(&mut self, action: impl Fn(&mut Cluster) + 'static) {
        self.until(move |cluster| {
            action(cluster);
            true
        });
    }

    pub(super) fn each(
        &mut self,
        nodes: &[u32],
        action: impl Fn(&mut Cluster, u32) + Copy + 'static,
    ) {
        for &node in nodes {
            self.run(move |cluster| action(cluster, node));
        }
    }

    pub(super) fn wait(&mut self, ms: u64) {
        self.0
            .push_back(Box::new(move |_, waited_ms| Ok(waited_ms >= ms)));
    }

    pub(super) fn require(
        &mut self,
        failure: &'static str,
        holds: impl Fn(&Cluster) -> bool + 'static,
    ) {
        self.attempt(move |it| {
            if holds(it) {
                Ok(())
            } else {
                broken(failure.to_owned())
            }
        });
    }

    pub(super) fn shut_down(&mut self, nodes: &[u32]) {
        for &node in nodes {
            self.run(move |it| it.begin_shutdown(node));
            self.until(move |it| !it.env.machines[node].up);
            self.wait(DETECTION_MS);
        }
    }

    /// Opens a maintenance window on a node, or ends it.
    pub(super) fn set_window(&mut self, on: u32, covered: Option<u32>, ms: u64) {
        let nodes = Vec::from_iter(covered.map(NodeId));
        self.attempt(move |it| {
            it.cmands.call(&mut it.env, on, |core, now, fx| {
                core.set_window(now, &nodes, ms as u32, fx)
            })
        });
    }

    /// Ends the faults, and waits until the cluster has been whole for a while.
    pub(super) fn recover(&mut self) {
        self.run(|it| {
            it.env.reconnect();
            all_but(it, &[]).into_iter().for_each(|node| it.boot(node));
        });
        let mut since_ms = None;
        self.until(move |it| {
            let (count, now_ms) = (it.env.plan.nodes, it.env.now_ms);
            let is_whole = it.env.checks.survivors.pending_resets == 0
                && (1..=count)
                    .all(|node| it.is_locking(node) && members(it, node) == Some(count as usize));
            since_ms = is_whole.then(|| since_ms.unwrap_or(now_ms));
            since_ms.is_some_and(|at| now_ms - at >= 3 * DETECTION_MS)
        });
        self.run(|it| it.env.checks.views.is_unblocked = false);
    }

    /// Requires that these nodes are still in their present boots after the recovery.
    pub(super) fn recover_sparing(&mut self, cluster: &Cluster, nodes: &[u32]) {
        self.recover();
        for &node in nodes {
            let boot = cluster.env.machines[node].boot;
            self.require("a healthy node was reset", move |it| {
                it.env.is_current_boot(node, boot)
            });
        }
    }
}
