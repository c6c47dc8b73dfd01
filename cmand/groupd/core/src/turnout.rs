// SPDX-License-Identifier: GPL-2.0-only
//! Whether a ring has enough votes if some members of cmand's view do not run groupd.
//!
//! Only cmand's quorum prevents a split brain, and this rule only withholds it from clients.
//! Without it, the first Pacemaker to start would be quorate, and would fence every other node.

use crate::Cluster;
use crate::NodeId;

/// What all members of a ring know about the nodes that it lacks.
#[derive(Debug, Default)]
pub(crate) struct Turnout {
    /// The members of cmand's view that do not run groupd.
    pub(crate) absent: Vec<NodeId>,
    /// Some member has been quorate before. As with corosync's `wait_for_all`, it takes more votes
    /// to gain quorum than to keep it.
    pub(crate) is_established: bool,
}

impl Turnout {
    pub(crate) fn suffices(&self, members: &[NodeId], cluster: &Cluster) -> bool {
        if cluster.votes(&self.absent) == 0 {
            return true;
        }
        let (votes, expected) = (cluster.votes(members), cluster.expected_votes);
        let is_majority = votes >= cmand_quorum::majority(expected);
        if !self.is_established {
            return is_majority && !cluster.wait_for_all;
        }
        let resolves_ties = cluster.two_node || cluster.has_witness || cluster.auto_tie_breaker;
        is_majority
            || (resolves_ties && 2 * votes == expected)
            || (cluster.last_man_standing && votes > 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Node;

    /// Whether the first `running` nodes gain quorum, and whether they keep it.
    fn outcome(nodes: u32, running: usize, option: fn(&mut Cluster)) -> (bool, bool) {
        let ids = Vec::from_iter((1..=nodes).map(NodeId));
        let voter = Node {
            votes: 1,
            ..Node::default()
        };
        let mut cluster = Cluster {
            nodes: ids.iter().map(|id| (*id, voter.clone())).collect(),
            expected_votes: nodes,
            ..Cluster::default()
        };
        option(&mut cluster);
        let (members, absent) = ids.split_at(running);
        let suffices = |is_established| {
            let turnout = Turnout {
                absent: absent.to_vec(),
                is_established,
            };
            turnout.suffices(members, &cluster)
        };
        (suffices(false), suffices(true))
    }

    #[test]
    fn a_majority_gains_quorum_unless_it_waits_for_all() {
        assert_eq!(outcome(3, 1, |_| ()), (false, false));
        assert_eq!(outcome(3, 2, |_| ()), (true, true));
        assert_eq!(outcome(3, 2, |it| it.wait_for_all = true), (false, true));
        assert_eq!(outcome(3, 3, |it| it.wait_for_all = true), (true, true));
    }

    #[test]
    fn a_half_only_keeps_quorum_and_only_where_ties_are_resolved() {
        assert_eq!(outcome(4, 2, |_| ()), (false, false));
        assert_eq!(outcome(2, 1, |it| it.two_node = true), (false, true));
        assert_eq!(outcome(4, 2, |it| it.has_witness = true), (false, true));
        assert_eq!(outcome(4, 1, |it| it.has_witness = true), (false, false));
        assert_eq!(
            outcome(2, 1, |it| it.auto_tie_breaker = true),
            (false, true)
        );
        assert_eq!(
            outcome(3, 1, |it| it.last_man_standing = true),
            (false, true)
        );
    }

    #[test]
    fn cmand_alone_decides_if_no_voter_is_absent() {
        let without_vote = |it: &mut Cluster| it.nodes.entry(NodeId(2)).or_default().votes = 0;
        assert_eq!(outcome(2, 1, without_vote), (true, true));
        assert_eq!(outcome(1, 1, |it| it.expected_votes = 4), (true, true));
    }
}
