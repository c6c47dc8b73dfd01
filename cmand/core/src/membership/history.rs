// SPDX-License-Identifier: GPL-2.0-only
//! Evidence about the cluster's past, for the rules of [`super::lost_state`] and for status.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use crate::Departure;
use crate::Incarnation;
use crate::Member;
use crate::NodeId;
use crate::View;
use crate::detector::Peers;
use crate::wire::Value;

/// What this node has learned about the history of the cluster, other than from heartbeats.
#[derive(Debug, Default)]
pub(super) struct History {
    /// The incarnations that promised with a floor of 0. Earlier releases give no other sign.
    blank: BTreeMap<NodeId, Incarnation>,
    /// The nodes that this incarnation saw leave cleanly, and that have not joined since.
    left: BTreeSet<NodeId>,
    /// The number of the last quorate view.
    quorate: u64,
    /// The number of the last view that included each node.
    seen: BTreeMap<NodeId, u64>,
    /// The number of the last view that the witness has granted.
    pub(super) witnessed: u64,
    /// This node behaves like an earlier release, which takes every node to have history.
    #[cfg(test)]
    pub(super) is_ignored: bool,
}

impl History {
    pub(super) fn note_blank(&mut self, peers: Peers, node: NodeId) {
        self.blank.extend(peers.get(node).map(|it| (node, it.0)));
    }

    pub(super) fn has_shown_blank(&self, member: &Member) -> bool {
        self.blank.get(&member.node) == Some(&member.incarnation)
    }

    pub(super) fn note_departures(&mut self, me: NodeId, view: &View) {
        if view.joined.contains(&me) {
            self.left.clear();
        }
        self.seen
            .extend(view.members.iter().map(|it| (it.node, view.number)));
        let left = view.departed.iter().filter(|it| it.why == Departure::Left);
        self.left.extend(left.map(|it| it.member.node));
        self.left.retain(|node| view.member(*node).is_none());
    }

    pub(super) fn has_left(&self, node: NodeId) -> bool {
        self.left.contains(&node)
    }

    /// A node that has voted on a higher number may have been in a second cluster. Inquorate views
    /// without the node do not count, because that cluster can reuse their numbers.
    pub(super) fn known_to(&self, node: NodeId) -> u64 {
        self.seen
            .get(&node)
            .map_or(self.quorate, |it| self.quorate.max(*it))
    }

    pub(super) fn note_quorate(&mut self, view: &Value) {
        self.quorate = view.id.number;
        self.blank.retain(|node, it| !view.has(*node, *it));
    }
}
