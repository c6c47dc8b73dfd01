// SPDX-License-Identifier: GPL-2.0-only
//! Which failures a set of members would survive. No decision depends on this.

use crate::Ground;
use crate::NodeId;
use crate::Proposal;
use crate::Role;
use crate::Rule;
use crate::Ties;

/// How the remaining members have quorum after a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Survival {
    /// They keep it.
    AtOnce,
    /// They regain it when the failed node is fenced.
    AfterFencing,
    /// They regain it when the witness has answered.
    WithWitness,
}

impl Rule {
    /// The effect of losing `lost` from `members`; `None` if quorum is lost. `has_witness` says
    /// whether the witness would answer.
    #[must_use]
    pub fn survival(
        &self,
        members: &[NodeId],
        lost: &[NodeId],
        has_witness: bool,
    ) -> Option<Survival> {
        let ground = |fate| {
            let role = |node| {
                if lost.contains(node) {
                    fate
                } else {
                    Role::Stays
                }
            };
            self.decide(&Proposal::successor(
                members.iter().map(|it| (*it, role(it))),
            ))
        };
        let keep_quorum = |fate| ground(fate).is_some_and(Ground::is_quorate);
        if ground(Role::Failed) == Some(Ground::Witness) {
            has_witness.then_some(Survival::WithWitness)
        } else if keep_quorum(Role::Failed) {
            Some(Survival::AtOnce)
        } else {
            keep_quorum(Role::Fenced).then_some(Survival::AfterFencing)
        }
    }

    /// The number of simultaneous failures that quorum survives in the worst case, without fencing.
    #[must_use]
    pub fn failures_tolerated(&self, members: &[NodeId], has_witness: bool) -> usize {
        let mut largest = members.to_vec();
        largest.sort_by_key(|node| std::cmp::Reverse(self.votes([*node])));
        let survives = |count: &usize| {
            let (lost, left) = largest.split_at(*count);
            // Unlike a tie-breaker, a witness serves whichever half is left.
            if matches!(self.ties, Ties::Witness(_)) {
                self.survival(members, lost, has_witness).is_some()
            } else {
                self.is_majority(left.iter().copied())
            }
        };
        (1..members.len()).take_while(survives).count()
    }
}
