// SPDX-License-Identifier: GPL-2.0-only
//! Remembers the events that health reports for a while: silences, and packets of a second cluster.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::net::IpAddr;

use cluster_rt::config::Config;
use cluster_rt::config::Node;
use cmand_client::health::Silence;
use cmand_client::health::Topic;
use cmand_core::Effect;
use cmand_core::Event;
use cmand_core::Instant;
use cmand_core::NodeId;
use cmand_core::seal::Drop;

/// Longer than the interval at which the core reports continued drops.
const STRANGER_MEMORY_MS: u64 = 15_000;

#[derive(Default)]
pub(super) struct Incidents {
    /// The end and the length of each node's latest silence.
    silences: BTreeMap<NodeId, (Instant, u64)>,
    members: BTreeSet<NodeId>,
    is_window_open: bool,
    /// When each unreachable member was found to be so, and how long it had been silent.
    unreachable: BTreeMap<NodeId, (Instant, u64)>,
    /// The last sender of repeated packets with this cluster's name and another key.
    stranger: Option<(Instant, IpAddr)>,
}

impl Incidents {
    #[expect(clippy::wildcard_enum_match_arm, reason = "few effects matter here")]
    pub(super) fn record(&mut self, now: Instant, me: NodeId, effect: &Effect) {
        if let Effect::View(view) = effect {
            self.members = view.members.iter().map(|it| it.node).collect();
            // Such a silence was a failure, not a near miss.
            for gone in &view.departed {
                self.unreachable.remove(&gone.member.node);
                self.silences.remove(&gone.member.node);
            }
        }
        let Effect::Event(event) = effect else { return };
        match *event {
            Event::HeartbeatLate {
                node, silent_ms, ..
            } => self.silences.extend([(node, (now, silent_ms))]),
            Event::Paused { paused_ms } => self.silences.extend([(me, (now, paused_ms))]),
            Event::WindowOpened { .. } => self.is_window_open = true,
            Event::WindowClosed => self.is_window_open = false,
            Event::NodeUnreachable { node, silent_ms }
                if self.members.contains(&node) && !self.is_window_open =>
            {
                self.unreachable.insert(node, (now, silent_ms));
            }
            Event::NodeReachable { node } => {
                let outage = self.unreachable.remove(&node);
                self.silences
                    .extend(outage.map(|(at, before_ms)| (node, (now, before_ms + now.since(at)))));
            }
            Event::DropsContinued {
                reason: Drop::Unauthenticated,
                last_from,
                ..
            } => self.stranger = Some((now, last_from.ip())),
            _ => {}
        }
    }

    pub(super) fn silences(&self, now: Instant) -> Vec<Silence> {
        let silence = |(&node, &(at, silent_ms))| Silence {
            node,
            silent_ms,
            age_ms: now.since(at),
        };
        self.silences.iter().map(silence).collect()
    }

    /// The warning about a second cluster. The core reports a listed node with another key.
    pub(super) fn warning(&self, now: Instant, config: &Config) -> Option<(Topic, String)> {
        let (_, from) = self
            .stranger
            .filter(|(at, _)| now.since(*at) < STRANGER_MEMORY_MS)?;
        let is_listed = config
            .nodes
            .iter()
            .flat_map(Node::addresses)
            .any(|it| it.1 == from);
        let text = format!("{from} is no node, but sends packets of a cluster with this name");
        (!is_listed).then_some((Topic::SecondCluster, text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_that_evicts_nobody_is_remembered_unless_it_was_planned() {
        for (is_window_open, expected) in [(false, vec![4000]), (true, vec![])] {
            let node = NodeId(2);
            let mut incidents = Incidents {
                members: [node].into(),
                is_window_open,
                ..Incidents::default()
            };
            for (at, event) in [
                (
                    5000,
                    Event::NodeUnreachable {
                        node,
                        silent_ms: 1000,
                    },
                ),
                (8000, Event::NodeReachable { node }),
            ] {
                incidents.record(Instant(at), NodeId(1), &Effect::Event(event));
            }
            assert_eq!(
                Vec::from_iter(
                    incidents
                        .silences(Instant(9000))
                        .iter()
                        .map(|it| it.silent_ms)
                ),
                expected
            );
        }
    }
}
