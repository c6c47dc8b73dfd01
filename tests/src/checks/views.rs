// SPDX-License-Identifier: GPL-2.0-only
//! The guarantees of views: no two quorate views have the same number or predecessor, and each
//! node's views follow each other. A quorate view has the votes for it, by a count that is written
//! from the rules.

use std::collections::BTreeMap;

use cmand_core::Departure;
use cmand_core::{Breaker, Member, NodeId, Ties, View};

use crate::file::File;
use crate::violation::{Violation, broken};

/// All views that anybody was told of.
#[derive(Debug, Default)]
pub(crate) struct Views {
    /// The quorate views, by number.
    quorate: BTreeMap<u64, (u64, Vec<Member>)>,
    /// The last one of each incarnation of a node.
    last: BTreeMap<(u32, u64), (u64, u64)>,
    /// The number of the quorate successor, by the number and tag of a view.
    successors: BTreeMap<(u64, u64), u64>,
    /// A node may still act on a `quorum unblock`.
    pub(crate) is_unblocked: bool,
    /// How many were told, counted per node.
    pub(crate) count: u64,
    /// Views with half of the votes, after the other node was fenced.
    pub(crate) ties_fenced: u64,
    /// Views with half of the votes and the tie-breaker.
    pub(crate) ties_broken: u64,
    /// Views with half of the votes that have readmitted a voter.
    pub(crate) resumed: u64,
}

/// The node that breaks a tie in the successor of a view.
fn breaker_of(file: &File, breaker: &Breaker, view: &View) -> Option<NodeId> {
    let is_in = |node: &NodeId| view.member(*node).is_some();
    match breaker {
        Breaker::Lowest => file.voters().filter(is_in).min(),
        Breaker::Highest => file.voters().filter(is_in).max(),
        Breaker::FirstOf(nodes) => nodes.iter().copied().find(is_in),
    }
}

impl Views {
    /// Counts the votes of a view that a node is about to be told of. `before`: its last view.
    ///
    /// # Errors
    /// The view is quorate and may not be so by this file.
    pub(crate) fn count_votes(
        &mut self,
        file: &File,
        before: Option<&View>,
        view: &View,
    ) -> Result<(), Violation> {
        if !view.quorate {
            return Ok(());
        }
        let members = || view.members.iter().map(|member| member.node);
        let is_in = |node: NodeId| view.member(node).is_some();
        let is_half = file.sum(members()) * 2 == file.expected_votes()
            && file.sum(view.joined.iter().copied()) == 0;
        let is_new = u64::from(!self.quorate.contains_key(&view.number));
        let is_legal = match file.ties() {
            _ if file.is_majority(members()) => {
                let founds = view.joined.len() == view.members.len() && view.departed.is_empty();
                !(founds && file.wait_for_all) || self.is_unblocked || file.voters().all(is_in)
            }
            Ties::Nobody => false,
            // An operator has started one of two voters alone.
            Ties::Fencing | Ties::Witness(_)
                if view.departed.iter().any(|it| it.member.is_unseen()) =>
            {
                file.voters().count() == 2 && view.departed.iter().all(|it| it.fenced.is_some())
            }
            Ties::Witness(_) | Ties::Breaker(_) if !is_half => {
                self.resumed += is_new;
                self.is_latest_half(file, view)
            }
            // `Cmands::check_granted` checks the rest.
            Ties::Witness(_) => is_half,
            Ties::Fencing => {
                self.ties_fenced += is_new;
                let unfenced = view
                    .departed
                    .iter()
                    .filter(|gone| gone.fenced.is_none() && gone.why != Departure::Left);
                is_half && file.sum(unfenced.map(|gone| gone.member.node)) == 0
            }
            Ties::Breaker(breaker) => {
                self.ties_broken += is_new;
                // A node without votes may join, and does not know the view before.
                let has_it = |before| breaker_of(file, &breaker, before).is_some_and(is_in);
                is_half && before.is_none_or(has_it)
            }
        };
        if !is_legal {
            let (number, members) = (view.number, Vec::from_iter(members().map(|node| node.0)));
            return broken(format!(
                "view {number} of {members:?} is quorate, and may not be by {file:?}"
            ));
        }
        Ok(())
    }

    /// Whether a view has half of the votes, and the same voters as the last quorate view.
    fn is_latest_half(&self, file: &File, view: &View) -> bool {
        let voters = |all: &[Member]| {
            Vec::from_iter(
                file.voters()
                    .filter(|node| all.iter().any(|it| it.node == *node)),
            )
        };
        let own = voters(&view.members);
        let is_known = self.quorate.contains_key(&view.number);
        let last = self.quorate.values().next_back();
        file.sum(own.iter().copied()) * 2 == file.expected_votes()
            && (is_known || last.is_some_and(|(_, members)| voters(members) == own))
    }

    /// An incarnation of a node was told of a view.
    ///
    /// # Errors
    /// It does not fit to those that were told before.
    pub(crate) fn told(
        &mut self,
        node: u32,
        incarnation: u64,
        view: &View,
    ) -> Result<(), Violation> {
        self.count += 1;
        let number = view.number;
        let before = self.last.insert((node, incarnation), (number, view.tag));
        if before.is_some_and(|before| before.0 >= number) {
            return broken(format!("node {node}: view {number} follows {before:?}"));
        }
        let is_in = |member: &Member| member.node.0 == node && member.incarnation.0 == incarnation;
        if !view.members.iter().any(is_in) {
            return broken(format!("node {node} is not in its own view {number}"));
        }
        if !view.quorate {
            return Ok(());
        }
        if let Some(before) = before
            && *self.successors.entry(before).or_insert(number) != number
        {
            return broken(format!("view {} has two successors", before.0));
        }
        let own = (view.tag, view.members.clone());
        let known = self.quorate.entry(number).or_insert_with(|| own.clone());
        if *known != own {
            return broken(format!(
                "view {number} is {:?} on node {node}, and was {:?} elsewhere",
                own.1, known.1
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use cmand_core::{BootId, Incarnation, NodeId};

    use super::*;

    fn view(number: u64, tag: u64, members: &[(u32, u64)]) -> View {
        let member = |(node, incarnation): &(u32, u64)| Member {
            node: NodeId(*node),
            incarnation: Incarnation(*incarnation),
            boot: BootId([0; 16]),
        };
        View {
            number,
            tag,
            members: members.iter().map(member).collect(),
            joined: Vec::new(),
            departed: Vec::new(),
            quorate: true,
        }
    }

    #[test]
    fn two_clusters_at_once_are_a_violation() {
        let mut views = Views::default();
        views.told(1, 7, &view(1, 5, &[(1, 7), (2, 8)])).unwrap();
        views.told(2, 8, &view(1, 5, &[(1, 7), (2, 8)])).unwrap();
        assert!(views.told(3, 9, &view(1, 6, &[(3, 9)])).is_err());
    }

    #[test]
    fn a_second_successor_is_a_violation_whatever_its_number() {
        let mut views = Views::default();
        views.told(1, 7, &view(1, 5, &[(1, 7), (2, 8)])).unwrap();
        views.told(2, 8, &view(1, 5, &[(1, 7), (2, 8)])).unwrap();
        views.told(1, 7, &view(2, 6, &[(1, 7)])).unwrap();
        assert!(views.told(2, 8, &view(3, 7, &[(2, 8)])).is_err());
    }

    #[test]
    fn views_of_an_incarnation_follow_each_other() {
        let mut views = Views::default();
        views.told(1, 7, &view(2, 5, &[(1, 7)])).unwrap();
        assert!(views.told(1, 7, &view(2, 5, &[(1, 7)])).is_err());
        assert!(views.told(1, 8, &view(3, 5, &[(1, 7)])).is_err());
    }
}
