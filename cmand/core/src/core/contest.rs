// SPDX-License-Identifier: GPL-2.0-only
//! The choice of the next view when live members cannot all reach each other.
//!
//! Each node looks for the best fully connected, legal set (`clique.rs`). It includes members that
//! it cannot reach but that others can, and assumes that the links it knows nothing about work.
//! Otherwise a deaf node would take its deafness for the death of its peers.
//!
//! Nodes may disagree, so the rule only sets how long each one waits before it proposes. Any legal
//! view is safe, and every node in a legal set proposes in the end.

use super::Core;
use super::plan::Plan;
use super::plan::Reach;
use crate::Instant;
use crate::Member;
use crate::NodeId;
use crate::clique::Bits;
use crate::clique::Faults;
use crate::clique::places;
use crate::wire::HEALTH_PROTOCOL;

/// Detection times for which the best set's proposer waits when it is unclear which node is faulty:
/// a failed link may recover, or a second one may fail.
const UNCLEAR_WAIT: u64 = 1;

/// The same for the other members of the best set, whose proposer may see a different one.
const DEPUTY_WAIT: u64 = 2;

/// The same for a node outside the best set, which may exist only by its assumptions.
const OUTSIDER_WAIT: u64 = 4;

impl Core {
    /// This node's plan if live members cannot all reach each other, and it is in a legal set.
    pub(super) fn contest(&self, now: Instant, reach: &Reach) -> Option<Plan> {
        let me = self.config.node;
        reach.stayers.get(&me)?;
        let hidden = self.hidden_members(now);
        let direct = reach.bits(reach.stayers.keys());
        let hears_all = |node| (reach.heard_by(node) | reach.bits([node])) & direct == direct;
        if hidden.is_empty() && reach.stayers.keys().all(hears_all) {
            return None;
        }
        if self.protocol() < HEALTH_PROTOCOL {
            return None;
        }
        let mut reach = reach.clone();
        for member in hidden {
            reach.stayers.insert(member.node, member);
            reach.hears.insert(member.node, Bits::MAX);
        }
        let (live, own) = (reach.bits(reach.stayers.keys()), reach.bits([&me]));
        let faults = self.faults(now, &reach);
        let newcomers = reach.bits(reach.joiners.keys().chain(reach.returners.keys()));
        let viable = |set: Bits| {
            let votes = self.config.votes(reach.nodes_in(set | newcomers));
            votes * 2 >= self.config.expected_votes
        };
        let view_of = |set: Bits| self.legal_set(&reach, reach.nodes_in(set).next()?, set);
        let best_of = |nodes| faults.best(nodes, viable, |set| view_of(set).is_some());

        let best = best_of(live)?;
        let (members, wait) = if best & own == 0 {
            let unreachable = faults.failed.of(places(own).next()?);
            (view_of(best_of(live & !unreachable)?)?.1, OUTSIDER_WAIT)
        } else {
            let (proposer, members) = view_of(best)?;
            let wait = match (proposer == me, faults.blames(live & !best, best)) {
                (true, true) => 0,
                (true, false) => UNCLEAR_WAIT,
                (false, _) => DEPUTY_WAIT,
            };
            (members, wait)
        };
        let wait_ms = wait * self.config.detection_ms;
        Some(Plan { members, wait_ms })
    }

    /// Members that this node cannot reach, while another member hears them on time. A crashed
    /// node is late everywhere before it times out anywhere, so it causes no contest.
    fn hidden_members(&self, now: Instant) -> Vec<Member> {
        let Some(view) = &self.view else {
            return Vec::new();
        };
        let members = || view.value.members.iter().map(|(member, _)| member);
        let is_heard_by = |node: NodeId, witness: &Member| {
            self.beat_of(now, witness.node).is_some_and(|beat| {
                let mut late = beat.nodes_in(beat.health().late);
                beat.heard.contains(&node) && !late.any(|late| late == node)
            })
        };
        let hidden = members().filter(|member| {
            let node = member.node;
            node != self.config.node
                && self.beat_of(now, node).is_none()
                && !view.leaving.contains(&node)
                && !self.has_ended(node)
                && self.fencing_of(member).is_none()
                && members().any(|witness| is_heard_by(node, witness))
        });
        hidden.copied().collect()
    }

    /// The bad links between members. The report of either end is enough.
    fn faults(&self, now: Instant, reach: &Reach) -> Faults {
        let mut faults = Faults::default();
        for place in places(reach.bits(reach.stayers.keys())) {
            let node = reach.nodes[place];
            let lossy: Vec<NodeId> = match self.beat_of(now, node) {
                Some(beat) => beat.nodes_in(beat.health().lossy).collect(),
                None if node == self.config.node => self.lossy_peers(now).collect(),
                None => Vec::new(),
            };
            faults.failed.add(place, !reach.heard_by(&node));
            faults.lossy.add(place, reach.bits(&lossy));
        }
        faults
    }
}
