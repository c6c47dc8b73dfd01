// SPDX-License-Identifier: GPL-2.0-only
//! The conditions that must hold when no more faults come and nothing is left to do.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::collections::VecDeque;

use dlm_controld_core::NodeId;
use dlm_controld_core::report::Wait;

use crate::kernel::Pending;
use crate::kernel::State;

use super::Cluster;
use super::Daemon;
use super::NAMES;
use super::Node;

impl Cluster {
    /// Whether nothing is left to happen.
    pub(crate) fn is_at_rest(&self) -> bool {
        let quiet = |node: &Node| {
            let Some(daemon) = &node.daemon else {
                return false;
            };
            let reports = daemon.core.report();
            node.wire.is_empty()
                && daemon.inbox.is_empty()
                && daemon.outbox.is_empty()
                && daemon.fence.is_empty()
                && daemon.quorate
                && !daemon.expelled
                && reports
                    .iter()
                    .all(|ls| ls.wait == Wait::None && ls.pending.is_none())
                && node.kernel.jobs.values().all(VecDeque::is_empty)
                && node
                    .kernel
                    .lockspaces
                    .values()
                    .all(|ls| ls.pending == Pending::None && !ls.recovering)
        };
        self.nodes.iter().all(quiet)
            && self.fenced.backlog.is_empty()
            && self.fenced.victims.is_empty()
            && self.boots.len() == self.nodes.len()
    }

    /// At rest every lockspace runs everywhere it exists, with the same change.
    pub(crate) fn check_rest(&self) -> Result<(), String> {
        for name in NAMES {
            let states: BTreeMap<NodeId, State> = self
                .nodes
                .iter()
                .map(|node| (node.id, node.kernel.state(name)))
                .filter(|(_, state)| *state != State::Absent)
                .collect();
            let running: BTreeSet<_> = states.values().map(|state| format!("{state:?}")).collect();
            if running.len() > 1 || running.contains("Stopped") {
                return Err(format!("{name} at rest: {states:?}"));
            }
            let members = self
                .groups
                .get(&format!("dlm:ls:{name}"))
                .map(|group| group.members());
            let there: BTreeSet<NodeId> = states.keys().copied().collect();
            if members.is_some_and(|members| *members != there) {
                return Err(format!(
                    "{name} at rest: group {members:?}, kernels {there:?}"
                ));
            }
        }
        Ok(())
    }

    pub(crate) fn describe(&self) -> String {
        let mut out = format!("view {:?} victims {:?}\n", self.view, self.fenced.victims);
        for (name, group) in &self.groups {
            out += &format!("group {name} {} {:?}\n", group.number(), group.members());
        }
        for node in &self.nodes {
            let Node {
                id,
                up,
                boot,
                expelled,
                ..
            } = node;
            out += &format!("node {id} up {up} boot {boot} expelled {expelled}\n");
            out += &format!("  {:?}\n", node.kernel.lockspaces);
            if let Some(daemon) = &node.daemon {
                let own: Vec<_> = daemon.core.daemons().collect();
                let accused = daemon.core.accused();
                out += &format!("  {:?} accused {accused:?}\n", daemon.core.fence_state());
                let Daemon {
                    inbox,
                    outbox,
                    quorate,
                    ..
                } = daemon;
                out += &format!(
                    "  own {own:?} {:?} quorate {quorate}\n",
                    daemon.core.protocol()
                );
                out += &format!("  {inbox:?} {outbox:?}\n  {:?}\n", daemon.core.report());
            }
        }
        out
    }
}
