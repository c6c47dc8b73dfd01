// SPDX-License-Identifier: GPL-2.0-only
//! The nodes that must be fenced. Only the configuration says how to fence a node, so this node
//! votes against removing or moving any of them.
//!
//! fenced reports the victims as of a view. A proposed change can overtake that report, so nodes
//! that failed in later views count as possible victims. When this node joins, so do all
//! non-members: they may still hold resources from a cluster that lost power.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use crate::Config;
use crate::Departure;
use crate::NodeId;
use crate::View;
use crate::env::ActiveConfig;

#[derive(Debug, Default)]
pub(crate) struct Victims {
    /// The view of fenced's last report; `None` if this node runs no fenced.
    reported_view: Option<u64>,
    reported: BTreeSet<NodeId>,
    /// The possible victims, each with the view since which it is one.
    possible: BTreeMap<NodeId, u64>,
}

impl Victims {
    /// See [`crate::Core::keep_listed`].
    pub(crate) fn set(&mut self, view: u64, nodes: &[NodeId]) {
        if self.reported_view <= Some(view) {
            self.reported_view = Some(view);
            self.reported = nodes.iter().copied().collect();
            self.possible.retain(|_, since| *since > view);
        }
    }

    pub(crate) fn note_view(&mut self, config: &ActiveConfig, view: &View) {
        let gone = view.departed.iter();
        let failed = gone.filter(|gone| gone.why == Departure::NodeFailed && gone.fenced.is_none());
        let has_joined = view.joined.contains(&config.node);
        let is_unknown = |node: &NodeId| has_joined && view.member(*node).is_none();
        let unknown = config.others().filter(is_unknown);
        let nodes = failed.map(|gone| gone.member.node).chain(unknown);
        self.possible.extend(nodes.map(|node| (node, view.number)));
    }

    /// Whether fenced has confirmed that no victim is left.
    pub(super) fn are_all_fenced(&self) -> bool {
        self.reported_view.is_some() && self.possible.is_empty() && self.reported.is_empty()
    }

    /// Checks that a node is no victim. `why` explains to the operator why that matters.
    pub(crate) fn check(&self, config: &Config, node: NodeId, why: &str) -> Result<(), String> {
        let name = config.name(node);
        if self.reported.contains(&node) {
            return Err(format!(
                "{name} must be fenced first, and {why}: fence it, or run `fence_tool ack {name}` \
                 once it is powered off, then try again"
            ));
        }
        if self.reported_view.is_some() && self.possible.contains_key(&node) {
            return Err(format!(
                "fenced has not yet reported whether {name} must be fenced: check `fence_tool ls`, \
                 then try again"
            ));
        }
        Ok(())
    }
}
