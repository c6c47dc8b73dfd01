// SPDX-License-Identifier: GPL-2.0-only
//! Nodes that have to be fenced: this node agrees to no configuration without one of them, for only
//! the file says how. None of them moves either (`moves`).
//!
//! The fence daemon says who they are, and of which view it has heard. A change of the file may be
//! under way while a view takes effect, and reach this node before that word does. So until then
//! whoever failed in a later view counts as well, and for a node that enters a view, whoever is not
//! in it: it may run, and hold what it held in a cluster that lost its power.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use super::Core;
use crate::Departure;
use crate::NodeId;
use crate::View;

/// The nodes that have to be fenced, as far as this node knows.
#[derive(Debug, Default)]
pub(super) struct Victims {
    /// Number of the last view that the fence daemon has spoken of; none: nobody is fenced here.
    spoken_of: Option<u64>,
    /// The victims that the fence daemon named for that view.
    named: BTreeSet<NodeId>,
    /// Nodes that may have become victims since, each with the view from which that holds.
    unaccounted: BTreeMap<NodeId, u64>,
}

impl Core {
    /// Records that exactly these nodes have to be fenced, as known at the view with this number.
    /// This node agrees to no configuration that lacks one of them. A call for an earlier view than
    /// that of the last call changes nothing. A call for view 0 at the start announces that a fence
    /// daemon will report.
    pub fn keep_listed(&mut self, view: u64, nodes: &[NodeId]) {
        let victims = &mut self.victims;
        if victims.spoken_of.is_some_and(|last| view < last) {
            return;
        }
        victims.spoken_of = Some(view);
        victims.named = nodes.iter().copied().collect();
        victims.unaccounted.retain(|_, since| *since > view);
    }

    /// A view takes effect.
    pub(super) fn note_unaccounted(&mut self, view: &View) {
        let gone = view.departed.iter();
        let failed = gone.filter(|gone| gone.why == Departure::NodeFailed && gone.fenced.is_none());
        let mut nodes: Vec<NodeId> = failed.map(|gone| gone.member.node).collect();
        if view.joined.contains(&self.config.node) {
            let absent = self.config.nodes.keys();
            nodes.extend(absent.filter(|node| view.member(**node).is_none()));
        }
        let since = nodes.into_iter().map(|node| (node, view.number));
        self.victims.unaccounted.extend(since);
    }

    /// Whether everybody who failed is fenced, as the fence daemon says. Without one nobody knows.
    pub(super) fn are_all_fenced(&self) -> bool {
        let victims = &self.victims;
        let is_known = victims.spoken_of.is_some() && victims.unaccounted.is_empty();
        is_known && victims.named.is_empty()
    }

    /// Whether a configuration may be without this node, or without its present address. `why`
    /// tells the operator what a victim has to do with that.
    ///
    /// # Errors
    /// Why not, for the operator.
    pub(super) fn may_drop(&self, node: NodeId, why: &str) -> Result<(), String> {
        let victims = &self.victims;
        let name = self.config.name(node);
        if victims.named.contains(&node) {
            return Err(format!(
                "{name} must be fenced first, and {why}: fence it, or run `fence_tool ack {name}` \
                 once it is powered off, then push again"
            ));
        }
        if victims.spoken_of.is_some() && victims.unaccounted.contains_key(&node) {
            return Err(format!(
                "fenced has not yet reported whether {name} must be fenced: check `fence_tool ls`, \
                 then push again"
            ));
        }
        Ok(())
    }
}
