// SPDX-License-Identifier: GPL-2.0-only
//! Chooses the member to evict when all members are reachable, but a daemon is unresponsive or a
//! DLM connection is dead.
//!
//! A pure function of the evidence. It finds the largest set of members without either fault,
//! preferring lower ids. If few enough members remain outside it, one of them is evicted, and the
//! new view resets all evidence. Evicting several at once could empty a cluster on a slow network.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use crate::NodeId;

/// More that would have to go at once are no fault of nodes, and are not looked for.
const COVER_MAX: usize = 8;

/// The evidence against members of a view.
#[derive(Debug, Default)]
pub(super) struct Case {
    /// The members and their votes.
    pub(super) votes: BTreeMap<NodeId, u32>,
    /// Votes needed to act.
    pub(super) quorum: u32,
    /// Members with a daemon that does not answer.
    pub(super) silent: BTreeSet<NodeId>,
    /// Pairs of members with a dead lock wire between them.
    pub(super) wires: BTreeSet<(NodeId, NodeId)>,
}

/// The member that has to leave the view, if any.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Nothing speaks against anybody.
    Sound,
    /// This member goes.
    Out(NodeId),
    /// Something is wrong, but nobody goes, for this reason.
    Nobody(&'static str),
}

impl Case {
    /// Returns the member that has to leave by the rule at the head of this file, or why none does.
    pub(super) fn judge(&self) -> Verdict {
        if self.silent.is_empty() && self.wires.is_empty() {
            return Verdict::Sound;
        }
        let sound =
            |(a, b): &&(NodeId, NodeId)| !self.silent.contains(a) && !self.silent.contains(b);
        let wires: Vec<_> = self.wires.iter().filter(sound).copied().collect();
        let half = "at least half of the members would have to be evicted";
        let most = self.votes.len().saturating_sub(1) / 2;
        let left = most.checked_sub(self.silent.len());
        let Some(cover) = left.and_then(|left| cover(&wires, left.min(COVER_MAX))) else {
            return Verdict::Nobody(half);
        };
        let goes = |node: &NodeId| self.silent.contains(node) || cover.contains(node);
        let rest = self.votes.iter().filter(|(node, _)| !goes(node));
        if rest.map(|(_, votes)| votes).sum::<u32>() < self.quorum {
            return Verdict::Nobody("the remaining members would not have a majority of the votes");
        }
        let first = self.silent.last().or(cover.last());
        first.map_or(Verdict::Sound, |node| Verdict::Out(*node))
    }
}

/// The fewest nodes that are an end of every pair, if so many do; of several such sets the one with
/// the higher ids.
fn cover(pairs: &[(NodeId, NodeId)], most: usize) -> Option<BTreeSet<NodeId>> {
    let mut ends: BTreeMap<NodeId, BTreeSet<NodeId>> = BTreeMap::new();
    for (a, b) in pairs {
        ends.entry(*a).or_default().insert(*b);
        ends.entry(*b).or_default().insert(*a);
    }
    // The one in most pairs goes, or all at the other ends do.
    let Some((busiest, others)) = ends.iter().max_by_key(|(node, ends)| (ends.len(), **node))
    else {
        return Some(BTreeSet::new());
    };
    let without = |gone: &BTreeSet<NodeId>| {
        let left = most.checked_sub(gone.len())?;
        let rest = pairs.iter().copied();
        let rest: Vec<_> = rest
            .filter(|(a, b)| !gone.contains(a) && !gone.contains(b))
            .collect();
        let mut all = cover(&rest, left)?;
        all.extend(gone);
        Some(all)
    };
    let choices = [without(&BTreeSet::from([*busiest])), without(others)];
    let rank = |set: &BTreeSet<NodeId>| {
        let ids: Vec<NodeId> = set.iter().rev().copied().collect();
        (std::cmp::Reverse(set.len()), ids)
    };
    choices.into_iter().flatten().max_by_key(rank)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn case(count: u32, silent: &[u32], wires: &[(u32, u32)]) -> Case {
        Case {
            votes: (1..=count).map(|id| (NodeId(id), 1)).collect(),
            quorum: cmand_quorum::majority(count),
            silent: silent.iter().copied().map(NodeId).collect(),
            wires: wires
                .iter()
                .map(|(a, b)| (NodeId(*a), NodeId(*b)))
                .collect(),
        }
    }

    /// How many members, silent ones, dead wires, who goes.
    type Row<'a> = (u32, &'a [u32], &'a [(u32, u32)], Option<u32>);

    #[test]
    fn one_goes_where_fewer_than_half_have_to() {
        let cases: [Row<'_>; 12] = [
            (3, &[1], &[], Some(1)),
            (3, &[1, 2], &[], None),
            (2, &[2], &[], None),
            (2, &[], &[(1, 2)], None),
            (3, &[], &[(1, 2)], Some(2)),
            (3, &[], &[(1, 2), (1, 3)], Some(1)),
            (3, &[], &[(1, 2), (1, 3), (2, 3)], None),
            (4, &[2, 3], &[], None),
            (5, &[2, 3], &[], Some(3)),
            (5, &[4], &[(4, 5), (1, 4)], Some(4)),
            (5, &[], &[(1, 2), (3, 4)], Some(4)),
            (5, &[5], &[(1, 2), (3, 4)], None),
        ];
        for (count, silent, wires, goes) in cases {
            let verdict = case(count, silent, wires).judge();
            match goes {
                Some(node) => {
                    assert_eq!(verdict, Verdict::Out(NodeId(node)), "{silent:?} {wires:?}")
                }
                None => assert!(
                    matches!(verdict, Verdict::Nobody(_)),
                    "{silent:?} {wires:?}"
                ),
            }
        }
        assert_eq!(case(3, &[], &[]).judge(), Verdict::Sound);
    }

    #[test]
    fn nobody_goes_where_the_others_could_not_act() {
        let mut case = case(3, &[3], &[]);
        case.votes.insert(NodeId(3), 4);
        case.quorum = 4;
        assert!(matches!(case.judge(), Verdict::Nobody(_)));
    }

    /// Against all subsets: no smaller set would do, and no better one of that size.
    #[test]
    fn the_cover_is_the_smallest_with_the_highest_ids() {
        let mut state = 7_u64;
        for _ in 0..2000 {
            let mut pairs = BTreeSet::new();
            for a in 1..=7 {
                for b in a + 1..=7 {
                    state = state
                        .wrapping_mul(6_364_136_223_846_793_005)
                        .wrapping_add(1);
                    if (state >> 40).is_multiple_of(5) {
                        pairs.insert((NodeId(a), NodeId(b)));
                    }
                }
            }
            let pairs: Vec<_> = pairs.into_iter().collect();
            let sets = (0_u32..128).map(|bits| {
                let ids = (0..7).filter(|bit| bits >> bit & 1 == 1);
                ids.map(|bit| NodeId(bit + 1)).collect::<BTreeSet<_>>()
            });
            let covers = sets.filter(|set| {
                let mut all = pairs.iter();
                all.all(|(a, b)| set.contains(a) || set.contains(b))
            });
            let size = covers.map(|set| set.len()).min().unwrap();
            let found = cover(&pairs, 7).unwrap();
            assert!(
                pairs
                    .iter()
                    .all(|(a, b)| found.contains(a) || found.contains(b))
            );
            assert_eq!(found.len(), size, "{pairs:?}");
            assert_eq!(cover(&pairs, size).map(|set| set.len()), Some(size));
            assert!(size == 0 || cover(&pairs, size - 1).is_none());
        }
    }

    #[test]
    fn evidence_against_everybody_is_judged_at_once() {
        let wires: Vec<_> = (1..=64)
            .flat_map(|a| (a + 1..=64).map(move |b| (a, b)))
            .collect();
        assert!(matches!(case(64, &[], &wires).judge(), Verdict::Nobody(_)));
        let wires: Vec<_> = (1..=32).map(|a| (a, a + 32)).collect();
        assert!(matches!(case(64, &[], &wires).judge(), Verdict::Nobody(_)));
    }
}
