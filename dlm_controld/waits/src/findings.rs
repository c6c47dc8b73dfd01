// SPDX-License-Identifier: GPL-2.0-only
//! Joins the answers of all nodes into the report for clients.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use dlm_controld_client::Wait;
use dlm_controld_client::blockers::Blockers;
use dlm_controld_client::blockers::Summary;
use dlm_controld_core::NodeId;

use crate::entries;
use crate::entries::Entry;
use crate::entries::LONG_WAIT_MS;
use crate::graph;
use crate::names::User;
use crate::report::Details;
use crate::report::NodeReport;
use crate::report::Space;
use crate::report::WAIT_LIMIT;
use crate::report::Wanted;
use crate::sources::Missing;
use crate::sources::Names;
use crate::sources::sources;

/// Most threads to describe; keeps the question small.
const THREAD_LIMIT: usize = 2 * WAIT_LIMIT;

/// What the asking node has learned.
#[derive(Debug, Clone, Default)]
pub struct Findings {
    /// The configured nodes.
    pub names: Names,
    /// The answers of the first round.
    pub reports: BTreeMap<NodeId, NodeReport>,
    /// The answers of the second round.
    pub details: BTreeMap<NodeId, Details>,
    /// Why a node's answer is missing.
    pub missing: Missing,
    /// The nodes that await fencing, with the last failure or the current step.
    pub fencing: BTreeMap<NodeId, String>,
}

impl Findings {
    /// Every node's view of each of its lockspaces.
    pub fn spaces(&self) -> impl Iterator<Item = (NodeId, &str, &Space)> {
        self.reports.iter().flat_map(|(node, report)| {
            let spaces = report.lockspaces.iter();
            spaces.map(|(name, space)| (*node, name.as_str(), space))
        })
    }

    /// The question for the second round. Glocks and paths are expensive to find, so they are
    /// wanted only for long waits.
    #[must_use]
    pub fn wanted(&self) -> Wanted {
        let mut wanted = Wanted::default();
        for entry in entries::collect(&self.reports, &self.details)
            .into_iter()
            .take(WAIT_LIMIT)
        {
            let blockers = entry.blockers.iter().map(|(party, _)| *party);
            for party in [entry.waiter].into_iter().chain(blockers) {
                if party.thread != 0 && wanted.threads.len() < THREAD_LIMIT {
                    wanted.threads.insert((party.node, party.thread));
                }
            }
            if entry.age_ms < Some(LONG_WAIT_MS) {
                continue;
            }
            let lockspace = || entry.lockspace.to_owned();
            if let Some(User::Gfs2(id)) = entry.target.user {
                wanted.glocks.entry(lockspace()).or_default().insert(id);
            }
            if let Some(object) = entry.target.object {
                wanted
                    .objects
                    .entry(lockspace())
                    .or_default()
                    .insert(object);
            }
        }
        wanted
    }

    /// The report.
    #[must_use]
    pub fn report(&self) -> Blockers {
        let mut entries = entries::collect(&self.reports, &self.details);
        let names: BTreeSet<&str> = self.spaces().map(|(_, name, _)| name).collect();
        let lockspaces = names
            .iter()
            .map(|name| self.summary(name, &entries))
            .collect();
        entries.truncate(WAIT_LIMIT);
        let waits = graph::link(&entries, &self.details);
        Blockers {
            nodes: sources(&self.names, &self.missing, |node| self.problems(node)),
            lockspaces,
            cycles: graph::cycles(&waits),
            waits,
            ..Blockers::default()
        }
    }

    fn problems(&self, node: NodeId) -> Option<Vec<String>> {
        let mut problems = self.reports.get(&node)?.problems.clone();
        let details = self.details.get(&node);
        problems.extend(details.iter().flat_map(|one| one.problems.clone()));
        Some(problems)
    }

    fn summary(&self, name: &str, entries: &[Entry]) -> Summary {
        let spaces = || self.spaces().filter(|(_, other, _)| *other == name);
        let waits = || entries.iter().filter(|entry| entry.lockspace == name);
        let omitted = spaces().map(|(.., space)| space.omitted);
        let waiting = omitted.fold(waits().count(), usize::saturating_add);
        let listed = entries.iter().take(WAIT_LIMIT);
        let stalls =
            spaces().filter_map(|(node, _, space)| Some(self.stall(node, space.stall.as_ref()?)));
        Summary {
            name: name.to_owned(),
            waiting,
            omitted: waiting - listed.filter(|entry| entry.lockspace == name).count(),
            oldest_ms: waits().find_map(|entry| entry.age_ms).unwrap_or(0),
            stall: stalls.min().map(|(_, text)| text),
        }
    }

    /// Describes a node's reason with a rank. A reason can be a consequence of one with a lower
    /// rank on another node.
    fn stall(&self, node: NodeId, wait: &Wait) -> (u8, String) {
        let name = self.list(&[node]);
        let (rank, cause) = match wait {
            Wait::Quorum if self.fencing.is_empty() => return (0, format!("{name} has no quorum")),
            Wait::Quorum => {
                let nodes = Vec::from_iter(self.fencing.keys().copied());
                (
                    0,
                    format!("for quorum on {name}, and {}", self.until_fenced(&nodes)),
                )
            }
            Wait::Halted => (0, format!("until {name} is reset")),
            Wait::Fencing { nodes } if nodes.is_empty() => (2, format!("for fenced on {name}")),
            Wait::Fencing { nodes } => (1, self.until_fenced(nodes)),
            Wait::Programs { nodes } => {
                let nodes = self.list(nodes);
                (1, format!("until the programs on {nodes} have ended"))
            }
            Wait::Stop => (2, format!("for the kernel of {name} to stop the lockspace")),
            Wait::Protocol | Wait::Group | Wait::Announcement | Wait::View => {
                (3, format!("for a membership change on {name}"))
            }
            Wait::Messages { nodes } => (4, format!("for dlm_controld on {}", self.list(nodes))),
            Wait::None => return (5, format!("recovery is running on {name}")),
        };
        (rank, format!("recovery waits {cause}"))
    }

    fn until_fenced(&self, nodes: &[NodeId]) -> String {
        let verb = if nodes.len() == 1 { "is" } else { "are" };
        let mut text = format!("until {} {verb} fenced", self.list(nodes));
        let states = nodes.iter().filter_map(|node| self.fencing.get(node));
        for state in states.filter(|state| !state.is_empty()) {
            text += &format!("; {state}");
        }
        text
    }

    fn list(&self, nodes: &[NodeId]) -> String {
        let name = |node| {
            self.names
                .get(node)
                .cloned()
                .unwrap_or_else(|| format!("node {node}"))
        };
        Vec::from_iter(nodes.iter().map(name)).join(", ")
    }
}
