// SPDX-License-Identifier: GPL-2.0-only
//! What the in-tree module must be told, and in which order, so that it notices a failure.
//!
//! That module has one entry (`comms/N`) for each node, shared by all lockspaces. Two rules follow:
//!
//! - No lockspace runs with a member whose entry is missing. A request to that member would fail
//!   with `ENOBUFS`, which GFS2 treats as a bug.
//! - No lockspace starts after a failure while the failed member's entry is unchanged. The module
//!   takes such a member for cleanly gone, so its locks are freed and its journal is not replayed.
//!   `release_recover` avoids that for a member that withdrew, unless the member is back.
//!
//! Replacing an entry resets the sequence numbers of the connection on one side only. It is
//! therefore done only for a node that is fenced, or whose new daemon has reset the other side.

use std::collections::BTreeSet;

use crate::Departure;
use crate::GroupView;
use crate::NodeId;

/// The lock manager in this node's kernel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Module {
    /// Conclave's module. It gets the nodes from cmand, and the failed members with each start.
    Conclave,
    /// The kernel's own module. It infers failures from its node entries.
    InTree {
        /// Whether it can be told to recover for a member that withdrew.
        release_recover: bool,
    },
}

/// The node entries that one lockspace was last started with.
#[derive(Debug, Clone, Default)]
pub(crate) struct Entries {
    /// Members of the last start whose entry is still the same.
    unchanged: BTreeSet<NodeId>,
    /// Those of them that withdrew: they left and asked for recovery.
    withdrawn: BTreeSet<NodeId>,
    /// Those of them that need a new entry before the next start.
    failed: BTreeSet<NodeId>,
}

impl Entries {
    /// The kernel is started with these members.
    pub(crate) fn start(&mut self, members: &[NodeId]) {
        assert!(
            self.failed.is_empty(),
            "a kernel starts only when it can notice every failure"
        );
        self.withdrawn.clear();
        self.unchanged = members.iter().copied().collect();
    }

    /// A node's entry is removed or replaced.
    pub(crate) fn remove(&mut self, node: NodeId) {
        self.unchanged.remove(&node);
        self.withdrawn.remove(&node);
        self.failed.remove(&node);
    }

    /// Failed members that the module would take for cleanly gone.
    pub(crate) fn failed(&self) -> &BTreeSet<NodeId> {
        &self.failed
    }

    /// Takes a group view; `releasing` are the members that asked for recovery. Returns the
    /// withdrawn members that must be fenced, because the module cannot be told about them.
    pub(crate) fn note_change(
        &mut self,
        group: &GroupView,
        releasing: &BTreeSet<NodeId>,
        release_recover: bool,
    ) -> Vec<NodeId> {
        let departed = group.departed.iter();
        for (node, why) in departed.filter(|(node, _)| self.unchanged.contains(node)) {
            match why {
                Departure::Left if releasing.contains(node) => self.withdrawn.insert(*node),
                Departure::Left => continue,
                Departure::NodeFailed | Departure::ProcessFailed => self.failed.insert(*node),
            };
        }
        let is_untold = |node: &NodeId| !release_recover || group.members.contains(node);
        let untold: Vec<NodeId> = self.withdrawn.extract_if(.., is_untold).collect();
        self.failed.extend(&untold);
        untold
    }
}
