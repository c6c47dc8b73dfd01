// SPDX-License-Identifier: GPL-2.0-only
//! The input and the result of the quorum rule.

use crate::NodeId;

/// The facts about a proposed view that the rule examines.
#[derive(Debug, Clone)]
pub struct Proposal {
    /// The view has no predecessor.
    pub is_first: bool,
    /// The view has a predecessor, which is quorate.
    pub follows_quorate: bool,
    /// An operator has run `cman_tool quorum unblock`.
    pub skips_wait: bool,
    /// Each voter of the view has stored that these voters were the half of its last quorate view.
    pub resumes: bool,
    /// The members of the view and of its predecessor. A restarted node is listed twice: its old
    /// incarnation departs and its new one joins. A first view may list a fenced node.
    pub nodes: Vec<(NodeId, Role)>,
}

impl Proposal {
    /// A view that has a quorate predecessor.
    pub fn successor(nodes: impl IntoIterator<Item = (NodeId, Role)>) -> Self {
        Self {
            is_first: false,
            follows_quorate: true,
            skips_wait: false,
            resumes: false,
            nodes: nodes.into_iter().collect(),
        }
    }

    /// The nodes that have one of these roles.
    pub(crate) fn with(&self, roles: &[Role]) -> impl Iterator<Item = NodeId> + Clone {
        let nodes = self.nodes.iter().filter(|(_, role)| roles.contains(role));
        nodes.map(|(node, _)| *node)
    }
}

/// What happens to one incarnation of a node in a view change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// It is a member of both views.
    Stays,
    /// It is a member of the new view only.
    Joins,
    /// It left cleanly.
    Left,
    /// It is confirmed fenced.
    Fenced,
    /// It is unreachable, and may still be running.
    Failed,
}

/// The reason why a view is legal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ground {
    /// Its members have a majority.
    Majority,
    /// They have half of the votes, and the other voter left or was fenced.
    Fencing,
    /// They have half of the votes, and the tie-breaker.
    Breaker,
    /// They have half of the votes, and the other half may be running. The caller must not start
    /// the ballot before the witness has granted the previous view to their voters.
    Witness,
    /// They have half of the votes, and no other half exists that could ask the witness.
    Unopposed,
    /// They are the half that was last quorate, and some of them have restarted.
    Resumed,
    /// They remain after clean leaves, and are inquorate.
    Leaves,
}

impl Ground {
    /// Whether the view is quorate.
    #[must_use]
    pub fn is_quorate(self) -> bool {
        match self {
            Self::Majority
            | Self::Fencing
            | Self::Breaker
            | Self::Witness
            | Self::Unopposed
            | Self::Resumed => true,
            Self::Leaves => false,
        }
    }
}
