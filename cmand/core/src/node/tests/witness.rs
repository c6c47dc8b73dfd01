// SPDX-License-Identifier: GPL-2.0-only
//! Witnesses that run the real [`Record`], their network, and the daemons' retransmissions.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use witness_core::Answer;
use witness_core::Record;
use witness_core::Request;

use super::cluster::Cluster;
use crate::Instant;
use crate::NodeId;
use crate::Petition;

const RESEND_MS: u64 = 200;

/// A request, or the answer to it.
type Packet = (NodeId, Petition, Option<bool>);

#[derive(Debug, Default)]
pub(super) struct Witnesses {
    /// The nodes whose requests are lost.
    pub(super) mute: BTreeSet<NodeId>,
    /// The nodes whose answers are lost.
    pub(super) deaf: BTreeSet<NodeId>,
    /// The longest delay of a packet.
    pub(super) delay_ms: u64,
    pub(super) disks: BTreeMap<u128, Request>,
    running: BTreeMap<u128, Record>,
    /// Each node's unanswered petition, and when it is sent next.
    open: BTreeMap<NodeId, (Instant, Petition)>,
    packets: Vec<(Instant, Packet)>,
}

impl Witnesses {
    pub(super) fn set_petition(&mut self, now: Instant, node: NodeId, new: Option<Petition>) {
        self.open.remove(&node);
        self.open.extend(new.map(|it| (node, (now, it))));
    }

    pub(super) fn restart(&mut self) {
        self.running.clear();
    }

    pub(super) fn heal(&mut self) {
        (self.mute, self.deaf, self.delay_ms) = Default::default();
    }

    pub(super) fn next_at(&self) -> Option<Instant> {
        let resends = self.open.values().map(|it| it.0);
        resends.chain(self.packets.iter().map(|it| it.0)).min()
    }

    fn grants(&mut self, petition: Petition) -> bool {
        let Petition {
            witness,
            view,
            nodes,
        } = petition;
        let (number, tag) = (view.number, view.tag);
        let start = || Record::new(self.disks.get(&witness).cloned());
        let record = self.running.entry(witness).or_insert_with(start);
        let store = |request: &Request| {
            self.disks.insert(witness, request.clone());
            true
        };
        record.decide(&Request { number, tag, nodes }, store) == Answer::Granted
    }
}

impl Cluster {
    pub(super) fn run_witnesses(&mut self) {
        let now = self.now;
        for (node, (at, petition)) in self.witnesses.open.clone() {
            if at <= now {
                let again = Some(petition.clone());
                self.witnesses
                    .set_petition(now.after(RESEND_MS), node, again);
                if self.is_awake(node) && !self.witnesses.mute.contains(&node) {
                    self.post((node, petition, None));
                }
            }
        }
        let due = self.witnesses.packets.extract_if(.., |it| it.0 <= now);
        for (_, (node, petition, answer)) in Vec::from_iter(due) {
            let Some(is_granted) = answer else {
                let is_granted = self.witnesses.grants(petition.clone());
                self.post((node, petition, Some(is_granted)));
                continue;
            };
            if self.is_awake(node) && !self.witnesses.deaf.contains(&node) {
                let open = &mut self.witnesses.open;
                open.retain(|asker, (_, it)| (*asker, &*it) != (node, &petition));
                self.with(node, |it, now, fx| {
                    it.witness_answered(now, &petition, is_granted, fx)
                });
            }
        }
    }

    pub(super) fn is_awake(&self, node: NodeId) -> bool {
        let slot = &self.nodes[&node];
        let timeout = slot.core.as_ref().and_then(|core| core.next_timeout());
        timeout.is_some() && slot.paused_until.is_none()
    }

    /// Cuts these nodes off from the others.
    pub(super) fn partition(&mut self, side: &[u32]) {
        for other in self.nodes.keys().filter(|it| !side.contains(&it.0)) {
            for node in side.iter().copied().map(NodeId) {
                self.cut.extend([(node, *other), (*other, node)]);
            }
        }
    }

    fn post(&mut self, packet: Packet) {
        let at = self
            .now
            .after(1 + self.random.below(self.witnesses.delay_ms));
        self.witnesses.packets.push((at, packet));
    }
}
