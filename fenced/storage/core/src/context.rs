// SPDX-License-Identifier: GPL-2.0-only
//! What the decisions about all LUNs depend on.

use cmand_view::Instant;
use cmand_view::NodeId;

use crate::Cluster;
use crate::Scheme;
use crate::peers::Peers;

pub(crate) struct Context<'a> {
    pub(crate) now: Instant,
    /// This node.
    pub(crate) node: NodeId,
    /// `None` if the cluster uses no reservations.
    pub(crate) scheme: Option<&'a Scheme>,
    pub(crate) cluster: &'a Cluster,
    pub(crate) peers: &'a Peers,
}

impl Context<'_> {
    /// Whether this node is a quorate member that is neither a victim nor fenced.
    pub(crate) fn is_sound(&self) -> bool {
        self.cluster.is_sound && !self.cluster.is_fenced(self.node)
    }

    /// The other members whose writes must not fail.
    pub(crate) fn other_survivors(&self) -> impl Iterator<Item = NodeId> {
        let survivors = self.cluster.survivors().into_iter();
        survivors.filter(|node| *node != self.node)
    }
}
