// SPDX-License-Identifier: GPL-2.0-only
//! Explains why a node that hears enough votes is still not admitted to a view.

use super::Core;
use super::troubles::Trouble;
use crate::Instant;
use crate::NodeId;
use crate::wire::Disk;
use crate::wire::Heartbeat;

/// Most causes in one explanation.
const CAUSES_MAX: usize = 4;

/// Detection times after which members report a node that is still waiting to join.
const JOIN_PATIENCE: u64 = 3;

impl Core {
    /// What this joining node waits for.
    pub(super) fn admission_blocker(&self, now: Instant) -> String {
        let mut heard: Vec<(NodeId, &Heartbeat)> = self.beats(now).collect();
        // Where a view exists, its members decide.
        if heard.iter().any(|(_, beat)| beat.view.is_some()) {
            heard.retain(|(_, beat)| beat.view.is_some());
        }
        let mut causes = Vec::from_iter(self.storage_trouble(now).map(|(_, text)| text));
        for node in self.peers.keys() {
            let witness = heard.iter().find(|(_, beat)| beat.heard.contains(node));
            if let Some((witness, _)) = witness.filter(|_| self.beat_of(now, *node).is_none()) {
                causes.push(format!(
                    "{} {}, although {} reaches it: check the network and firewall between them",
                    self.config.name(*node),
                    self.absence(*node, now),
                    self.config.name(*witness)
                ));
            }
        }
        for (node, beat) in &heard {
            let cause = self.objection(*node, beat, &heard);
            causes.extend(cause.map(|cause| format!("{} {cause}", self.config.name(*node))));
        }
        causes.truncate(CAUSES_MAX);
        match (causes.is_empty(), heard.first()) {
            (false, _) => causes.join("; "),
            (true, Some((node, beat))) if *node < self.config.node || beat.view.is_some() => {
                format!("waiting for {} to propose a view", self.config.name(*node))
            }
            (true, _) => "this node is about to propose the first view".to_owned(),
        }
    }

    /// Why a reachable node does not take part in a view with this one.
    fn objection(
        &self,
        node: NodeId,
        beat: &Heartbeat,
        others: &[(NodeId, &Heartbeat)],
    ) -> Option<String> {
        let mut others = others.iter().map(|(other, _)| *other);
        if !beat.heard.contains(&self.config.node) {
            let command = if self.config.has_fencing {
                format!("fence_tool why {}", self.config.name(self.config.node))
            } else {
                "cman_tool status".to_owned()
            };
            Some(format!(
                "does not admit this node; if this persists, run `{command}` there"
            ))
        } else if let Some(other) = others.find(|one| *one != node && !beat.heard.contains(one)) {
            Some(format!("has no contact with {}", self.config.name(other)))
        } else if beat.health().disk == Disk::Failing {
            Some("cannot write its state file cmand.view".to_owned())
        } else if beat.view.is_none() && !beat.founds {
            Some("cannot form a new cluster; run `cman_tool status` there".to_owned())
        } else if beat.view.is_some() && (!beat.quorate || beat.stopped) {
            Some("is in a view without quorum; run `cman_tool status` there".to_owned())
        } else {
            None
        }
    }

    /// The nodes that have long been waiting to join this node's view, with the cause.
    pub(super) fn unadmitted(&self, now: Instant) -> impl Iterator<Item = (Trouble, String)> {
        self.beats(now).filter_map(move |(node, beat)| {
            let view = self.view.as_ref().filter(|_| beat.joining)?;
            let met_at = self.peers.get(&node)?.remote.as_ref()?.met_at?;
            if now.since(met_at) < JOIN_PATIENCE * self.config.detection_ms {
                return None;
            }
            let mut members = self.beats(now).filter(|(other, _)| {
                *other != node && view.value.member(*other).is_some() && self.counts(*other, now)
            });
            let cause = match members.find(|(other, _)| !beat.heard.contains(other)) {
                Some((other, _)) => format!("has no contact with {}", self.config.name(other)),
                None if beat.health().disk == Disk::Failing => {
                    "cannot write its state file cmand.view".to_owned()
                }
                None => return None,
            };
            let text = format!("{} is not admitted: it {cause}", self.config.name(node));
            Some((Trouble::Unadmitted(node), text))
        })
    }
}
