// SPDX-License-Identifier: GPL-2.0-only
//! Whether a node's fencing record is still current.
//!
//! A record outlives the node's return. A node that was fenced, rejoined and then left cleanly has
//! a record and is not a member, but it is running. The replicated state does not tell the two
//! cases apart, so each daemon compares the record with the views that it has seen itself. Without
//! such evidence a record does not count, which costs a second reset at worst.

use std::collections::BTreeMap;

use crate::BootId;
use crate::NodeId;
use crate::View;
use crate::victim::How;
use crate::victim::Record;

/// What this daemon has seen of each node since it started.
#[derive(Debug, Default)]
pub(super) struct Sightings {
    /// The number of the last view with the node as a member, and its boot in that view.
    member: BTreeMap<NodeId, (u64, BootId)>,
    /// The number of the view in which the node was last cleared as a victim.
    cleared: BTreeMap<NodeId, u64>,
}

impl Sightings {
    pub(super) fn note_view(&mut self, view: &View) {
        // The departures matter in the first view that a restarted daemon sees.
        let departed = view.departed.iter().map(|gone| &gone.member);
        for member in departed.filter(|member| !member.is_unseen()) {
            let previous = view.number.saturating_sub(1);
            self.member.insert(member.node, (previous, member.boot));
        }
        for member in &view.members {
            self.member.insert(member.node, (view.number, member.boot));
        }
    }

    pub(super) fn note_cleared(&mut self, node: NodeId, view: u64) {
        self.cleared.insert(node, view);
    }

    pub(super) fn last_boot(&self, node: NodeId) -> Option<BootId> {
        self.member.get(&node).map(|(_, boot)| *boot)
    }

    /// Whether the node's record names its last boot as a member, or was made after it departed.
    pub(super) fn is_current(&self, node: NodeId, record: &Record) -> bool {
        let (last_view, last_boot) = self.member.get(&node).copied().unzip();
        let is_last_boot = last_boot.is_some() && last_boot == record.boot_id;
        let is_later = self.cleared.get(&node).copied() > last_view;
        record.how != How::Member && (is_last_boot || is_later)
    }
}
