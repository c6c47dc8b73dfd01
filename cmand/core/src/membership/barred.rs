// SPDX-License-Identifier: GPL-2.0-only
//! Nodes that keep running but must not be members: they are fabric-fenced, or the operator has
//! dropped them from this node's file in a permissive cluster.
//!
//! A barred boot counts as unreachable in this node's plans and heartbeats. All members of a new
//! view must reach each other, so one informed member is enough to keep it out.

use std::collections::BTreeMap;

use crate::BootId;
use crate::Event;
use crate::NodeId;
use crate::env::Output;

#[derive(Debug, Default)]
pub(super) struct Barred {
    /// `None` bars every boot of the node.
    nodes: BTreeMap<NodeId, Option<BootId>>,
    reported: BTreeMap<NodeId, BootId>,
}

impl Barred {
    pub(super) fn new(nodes: &[(NodeId, Option<BootId>)]) -> Self {
        Self {
            nodes: nodes.iter().copied().collect(),
            reported: BTreeMap::new(),
        }
    }

    pub(super) fn contains(&self, node: NodeId, boot: BootId) -> bool {
        let barred = self.nodes.get(&node);
        barred.is_some_and(|barred| barred.is_none_or(|barred| barred == boot))
    }

    pub(super) fn extend(&mut self, nodes: Vec<NodeId>) {
        self.nodes.extend(nodes.into_iter().map(|it| (it, None)));
    }

    pub(super) fn has_every_boot(&self, node: NodeId) -> bool {
        self.nodes.get(&node) == Some(&None)
    }

    /// Reports a running boot once if it is barred.
    pub(super) fn report(&mut self, node: NodeId, boot: BootId, out: &mut Output) {
        if self.contains(node, boot) && self.reported.insert(node, boot) != Some(boot) {
            out.report(Event::NodeBarred { node });
        }
    }
}
