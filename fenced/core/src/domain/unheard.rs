// SPDX-License-Identifier: GPL-2.0-only
//! The cluster members whose saved state a new domain has not received yet.
//!
//! Any of them may have saved a victim that the others do not know, so the domain reports no state
//! while it waits. It does fence its known victims. The wait is limited, because a member may never
//! start its daemon.

use std::collections::BTreeSet;
use std::mem::take;

use crate::Instant;
use crate::NodeId;
use crate::View;

#[derive(Debug, Default)]
pub(super) struct Unheard {
    nodes: BTreeSet<NodeId>,
    /// The end of the wait, on this node's clock.
    until: Instant,
}

impl Unheard {
    pub(super) fn new(now: Instant, wait_ms: u64, nodes: impl Iterator<Item = NodeId>) -> Self {
        Self {
            nodes: nodes.filter(|_| wait_ms > 0).collect(),
            until: now.after(wait_ms),
        }
    }

    pub(super) fn nodes(&self) -> &BTreeSet<NodeId> {
        &self.nodes
    }

    pub(super) fn note_recalled(&mut self, node: NodeId) {
        self.nodes.remove(&node);
    }

    pub(super) fn note_view(&mut self, view: &View) {
        self.nodes.retain(|node| view.member(*node).is_some());
    }

    pub(super) fn timeout(&self) -> Option<Instant> {
        (!self.nodes.is_empty()).then_some(self.until)
    }

    /// Ends an overdue wait, and returns the nodes that were not heard.
    pub(super) fn expire(&mut self, now: Instant) -> Option<Vec<NodeId>> {
        (self.timeout()? <= now).then(|| Vec::from_iter(take(&mut self.nodes)))
    }
}
