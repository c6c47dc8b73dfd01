// SPDX-License-Identifier: GPL-2.0-only
//! Evidence about the cluster's past, for the rules of [`super::lost_state`].

use std::collections::BTreeMap;

use crate::Incarnation;
use crate::Member;
use crate::NodeId;
use crate::detector::Peers;
use crate::wire::Value;

/// What this node has learned about the history of the cluster, other than from heartbeats.
#[derive(Debug, Default)]
pub(super) struct History {
    /// The incarnations that promised with a floor of 0. Earlier releases give no other sign.
    blank: BTreeMap<NodeId, Incarnation>,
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

    pub(super) fn note_quorate(&mut self, view: &Value) {
        self.blank.retain(|node, it| !view.has(*node, *it));
    }
}
