// SPDX-License-Identifier: GPL-2.0-only
//! Fabric-fenced nodes, which keep running but must not be members.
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

    /// Reports a running boot once if it is barred.
    pub(super) fn report(&mut self, node: NodeId, boot: BootId, out: &mut Output) {
        if self.contains(node, boot) && self.reported.insert(node, boot) != Some(boot) {
            out.report(Event::NodeBarred { node });
        }
    }
}
