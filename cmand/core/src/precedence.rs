// SPDX-License-Identifier: GPL-2.0-only
//! Which file prevails when members have different versions of the configuration.
//!
//! The highest version wins, but a file that a node found on its disk may have been edited by hand.
//! Such a file is *tentative* until the cluster confirms it, and must be validated before it
//! replaces the file of a node that has been a member at least as long.
//!
//! ```text
//!             a senior or a peer                       accepted
//!  tentative ---------------------> disputed ---------------------------> confirmed
//!             presents an older file    | refused
//!                                       +--------> this node takes the older file
//! ```
//! A *senior* was a member before this node joined, and a *peer* joined in the same view.
//!
//! - With seniors, a cluster was running. The file is proposed like a push, and all members vote.
//! - Without them, the cluster is starting, and the older file may be that of a node that missed a
//!   push. That node's objection must not undo the push, so the holder validates its file alone.
//!
//! A member that is presented a newer tentative file by anybody but a senior answers with its own
//! file, which starts the dispute.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use crate::NodeId;

/// A file that another member has presented.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Presented {
    /// The member.
    pub from: NodeId,
    /// The file's `config_version`.
    pub version: u32,
    /// The whole file.
    pub text: String,
    /// Whether the member's file is unconfirmed.
    pub is_tentative: bool,
}

/// What this node does about a presented file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Response {
    /// Nothing, except what [`Precedence::begin_judging`] says.
    Nothing,
    /// Present this node's file, unless that was done in this view.
    Present,
    /// Take the presented file.
    Take,
}

/// Who validates this node's disputed file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Judge {
    /// All members, by a vote.
    Members,
    /// This node alone.
    Holder,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Due,
    Judging,
}

/// The standing of this node's file.
#[derive(Debug)]
enum File {
    Tentative,
    /// With the newest of the older files.
    Disputed(Presented, Stage),
    Confirmed,
}

/// This node's seniority, and the standing of its file.
#[derive(Debug)]
pub struct Precedence {
    me: NodeId,
    seniors: BTreeSet<NodeId>,
    peers: BTreeSet<NodeId>,
    file: File,
}

impl Precedence {
    /// A node that has just read its file.
    #[must_use]
    pub fn new(me: NodeId) -> Self {
        Self {
            me,
            seniors: BTreeSet::new(),
            peers: BTreeSet::new(),
            file: File::Tentative,
        }
    }

    /// A view is in force.
    pub fn handle_view(&mut self, members: &[NodeId], joined: &[NodeId]) {
        let stayed = |node: &NodeId| members.contains(node) && !joined.contains(node);
        if joined.contains(&self.me) {
            self.seniors = members.iter().copied().filter(stayed).collect();
            self.peers = joined.iter().copied().collect();
        } else {
            self.seniors.retain(stayed);
            self.peers.retain(stayed);
        }
    }

    /// Another member has presented its file. `version`: that of this node's file.
    pub fn handle_presented(&mut self, version: u32, other: &Presented) -> Response {
        let is_senior = self.seniors.contains(&other.from);
        let is_binding = is_senior || !other.is_tentative;
        let can_dispute = is_senior || self.peers.contains(&other.from);
        match other.version.cmp(&version) {
            Ordering::Greater if is_binding => Response::Take,
            Ordering::Greater => Response::Present,
            Ordering::Equal => {
                if is_binding {
                    self.confirm();
                }
                Response::Nothing
            }
            Ordering::Less if can_dispute && self.is_tentative() => {
                self.dispute(other);
                Response::Nothing
            }
            Ordering::Less => Response::Present,
        }
    }

    fn dispute(&mut self, other: &Presented) {
        let stage = match &self.file {
            File::Disputed(older, _) if older.version >= other.version => return,
            File::Disputed(_, Stage::Judging) => Stage::Judging,
            File::Disputed(_, Stage::Due) | File::Tentative | File::Confirmed => Stage::Due,
        };
        self.file = File::Disputed(other.clone(), stage);
    }

    /// Whether this node's file is unconfirmed.
    #[must_use]
    pub fn is_tentative(&self) -> bool {
        !matches!(self.file, File::Confirmed)
    }

    /// The older file, while this node's is disputed. Other nodes are given that one meanwhile.
    #[must_use]
    pub fn older(&self) -> Option<&Presented> {
        match &self.file {
            File::Disputed(older, _) => Some(older),
            File::Tentative | File::Confirmed => None,
        }
    }

    /// Who must now validate this node's file, if anybody. The caller reports the result by
    /// [`Self::confirm`], [`Self::refuse`] or [`Self::interrupt`].
    pub fn begin_judging(&mut self) -> Option<Judge> {
        let judge = if self.seniors.is_empty() {
            Judge::Holder
        } else {
            Judge::Members
        };
        self.advance(Stage::Due, Stage::Judging).then_some(judge)
    }

    /// The vote ended without a result, and must be repeated.
    pub fn interrupt(&mut self) {
        self.advance(Stage::Judging, Stage::Due);
    }

    /// This node's file was refused. Returns the file to take, unless the dispute ended earlier.
    pub fn refuse(&mut self) -> Option<Presented> {
        let File::Disputed(older, Stage::Judging) = &self.file else {
            return None;
        };
        let older = older.clone();
        self.file = File::Tentative;
        Some(older)
    }

    /// This node's file has been accepted, or is known to be the cluster's.
    pub fn confirm(&mut self) {
        self.file = File::Confirmed;
    }

    /// This node has another file, which is tentative until [`Self::confirm`].
    pub fn replace(&mut self) {
        self.file = File::Tentative;
    }

    fn advance(&mut self, from: Stage, to: Stage) -> bool {
        match &mut self.file {
            File::Disputed(_, stage) if *stage == from => {
                *stage = to;
                true
            }
            File::Disputed(..) | File::Tentative | File::Confirmed => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

    fn file(from: u32, version: u32, is_tentative: bool) -> Presented {
        Presented {
            from: NodeId(from),
            version,
            text: format!("version {version}"),
            is_tentative,
        }
    }

    /// Node 2, which joined after node 1 and before node 3.
    fn second() -> Precedence {
        let mut node = Precedence::new(NodeId(2));
        node.handle_view(&ALL[..2], &[NodeId(2)]);
        node.handle_view(&ALL, &[NodeId(3)]);
        node
    }

    #[test]
    fn a_newer_tentative_file_is_taken_only_from_a_senior() {
        for (other, response) in [
            (file(1, 6, true), Response::Take),
            (file(3, 6, true), Response::Present),
            (file(3, 6, false), Response::Take),
            (file(3, 4, true), Response::Present),
        ] {
            let mut node = second();
            assert_eq!(node.handle_presented(5, &other), response, "{other:?}");
            assert_eq!(node.begin_judging(), None);
        }
    }

    #[test]
    fn a_joiners_newer_file_is_voted_on_until_there_is_a_result() {
        let (mut node, older) = (second(), file(1, 4, false));
        assert_eq!(node.handle_presented(5, &older), Response::Nothing);
        assert_eq!(node.begin_judging(), Some(Judge::Members));
        node.handle_presented(5, &file(1, 3, false));
        assert_eq!(node.begin_judging(), None);
        node.interrupt();
        assert_eq!(node.refuse(), None);
        assert_eq!(node.begin_judging(), Some(Judge::Members));
        assert_eq!(node.refuse().as_ref(), Some(&older));
        assert_eq!((node.begin_judging(), node.older()), (None, None));
    }

    #[test]
    fn when_a_cluster_starts_the_holder_judges_alone() {
        let mut node = Precedence::new(NodeId(2));
        node.handle_view(&ALL, &ALL);
        assert_eq!(
            node.handle_presented(5, &file(1, 6, true)),
            Response::Present
        );
        node.handle_presented(5, &file(3, 4, true));
        assert_eq!(node.begin_judging(), Some(Judge::Holder));
    }

    #[test]
    fn a_confirmed_file_is_never_given_up() {
        let mut node = second();
        node.handle_presented(5, &file(1, 4, true));
        node.begin_judging();
        node.handle_presented(5, &file(3, 5, false));
        assert_eq!(node.refuse(), None);
        assert_eq!(
            node.handle_presented(5, &file(1, 4, false)),
            Response::Present
        );
        assert_eq!(node.begin_judging(), None);
    }

    #[test]
    fn a_node_that_joins_again_has_lost_its_seniority() {
        let mut node = second();
        node.handle_view(&ALL, &[NodeId(1)]);
        assert_eq!(
            node.handle_presented(5, &file(1, 6, true)),
            Response::Present
        );
    }
}
