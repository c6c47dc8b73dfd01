// SPDX-License-Identifier: GPL-2.0-only
//! Examples of the rule, and an exhaustive check of its safety for up to five nodes.

use cmand_quorum::Role::*;
use cmand_quorum::*;

const NODES: u32 = 5;
const LOWEST: Ties = Ties::Breaker(Breaker::Lowest);
const HIGHEST: Ties = Ties::Breaker(Breaker::Highest);

/// A set of nodes: bit 0 is node 1.
type Set = u32;
const ALL: Set = (1 << NODES) - 1;

fn nodes(set: Set) -> impl Iterator<Item = NodeId> {
    (1..=NODES)
        .filter(move |id| set & 1 << (id - 1) != 0)
        .map(NodeId)
}

fn rule(votes: &[u32], ties: Ties) -> Rule {
    Rule {
        nodes: nodes(ALL).zip(votes.iter().copied()).collect(),
        expected_votes: votes.iter().sum(),
        ties,
        wait_for_all: false,
    }
}

fn first_of(ids: &[u32]) -> Ties {
    Ties::Breaker(Breaker::FirstOf(ids.iter().copied().map(NodeId).collect()))
}

/// Every assignment of 0 to 2 votes, with and without a spare expected vote, with each way to
/// resolve ties. Nodes without votes stand for the smaller clusters.
fn rules() -> Vec<Rule> {
    let mut rules = Vec::new();
    for code in 1..3_u32.pow(NODES) {
        let votes: Vec<u32> = (0..NODES).map(|at| code / 3_u32.pow(at) % 3).collect();
        for ties in [Ties::Nobody, LOWEST, HIGHEST, first_of(&[4, 2])] {
            let mut rule = rule(&votes, ties);
            rules.push(rule.clone());
            rule.expected_votes += 1;
            rules.push(rule);
        }
        rules.extend(Some(rule(&votes, Ties::Fencing)).filter(|two| two.voters().count() == 2));
    }
    rules
}

/// The sets that can decide a quorate successor of `view`, or a first view if it is empty, while
/// the other nodes keep running.
fn deciders(rule: &Rule, view: Set) -> Vec<Set> {
    // Only `two_node` may depend on what a partition believes about the other nodes.
    let fates = if rule.ties == Ties::Fencing {
        &[Failed][..]
    } else {
        &[Failed, Fenced, Left]
    };
    let decides = |set: Set, fate: Role| {
        let roles = [
            (set & view, Stays),
            (set & !view, Joins),
            (view & !set, fate),
        ];
        let roles = roles.map(|(set, role)| nodes(set).map(move |node| (node, role)));
        let mut proposal = Proposal::successor(roles.into_iter().flatten());
        proposal.is_first = view == 0;
        rule.decide(&proposal).is_some_and(Ground::is_quorate)
    };
    (0..=ALL)
        .filter(|set| fates.iter().any(|fate| decides(*set, *fate)))
        .collect()
}

fn intersect(ones: &[Set], others: &[Set]) -> bool {
    ones.iter()
        .all(|one| others.iter().all(|other| one & other != 0))
}

#[test]
fn no_two_disjoint_sets_decide() {
    for mut rule in rules() {
        let views = (0..=ALL).map(|view| (view, false));
        for (view, wait_for_all) in views.chain([(0, true), (ALL, true)]) {
            rule.wait_for_all = wait_for_all;
            let sets = deciders(&rule, view);
            assert!(intersect(&sets, &sets), "{rule:?} after {view:05b}");
            if sets.contains(&view) {
                let acts =
                    |set: &Set| rule.votes(nodes(set & view)) >= rule.votes_to_act(nodes(view));
                let acting: Vec<Set> = (0..=ALL).filter(acts).collect();
                assert!(intersect(&sets, &acting), "{rule:?} acting in {view:05b}");
            }
        }
    }
}

#[test]
fn no_set_decides_by_a_new_rule_beside_an_old_majority() {
    let with_deciders = |rule| (deciders(&rule, ALL), rule);
    let rules: Vec<_> = rules().into_iter().map(with_deciders).collect();
    for (majorities, old) in rules.iter().filter(|(_, old)| old.ties == Ties::Nobody) {
        assert_eq!(old.overlaps(old), Ok(()));
        for (sets, new) in rules.iter().filter(|(_, new)| old.overlaps(new).is_ok()) {
            assert!(intersect(majorities, sets), "{old:?} to {new:?}");
        }
    }
}

#[test]
fn a_successor_needs_a_majority_a_resolved_tie_or_clean_leaves() {
    for (ties, roles, ground) in [
        (
            Ties::Nobody,
            &[Stays, Joins, Failed][..],
            Some(Ground::Majority),
        ),
        (Ties::Nobody, &[Stays, Fenced], None),
        (Ties::Nobody, &[Stays, Left], Some(Ground::Leaves)),
        (Ties::Nobody, &[Left, Left], None),
        (Ties::Fencing, &[Stays, Fenced], Some(Ground::Fencing)),
        (Ties::Fencing, &[Stays, Left], Some(Ground::Fencing)),
        (Ties::Fencing, &[Joins, Fenced], None),
        (LOWEST, &[Stays, Failed], Some(Ground::Breaker)),
        (LOWEST, &[Stays, Joins, Failed, Failed], None),
        (HIGHEST, &[Failed, Stays], Some(Ground::Breaker)),
        (
            first_of(&[5, 2, 1]),
            &[Failed, Stays],
            Some(Ground::Breaker),
        ),
    ] {
        let rule = rule(&vec![1; roles.len()], ties);
        let proposal = Proposal::successor(nodes(ALL).zip(roles.iter().copied()));
        assert_eq!(rule.decide(&proposal), ground, "{rule:?} {roles:?}");
    }
}

#[test]
fn the_first_view_waits_for_all_unless_an_operator_intervenes() {
    let decide = |mut rule: Rule, roles: &[Role], skips_wait| {
        rule.wait_for_all = true;
        let nodes = nodes(ALL).zip(roles.iter().copied()).collect();
        rule.decide(&Proposal {
            is_first: true,
            skips_wait,
            nodes,
        })
    };
    let (two, three) = (|| rule(&[1; 2], Ties::Fencing), || rule(&[1; 3], LOWEST));
    assert_eq!(decide(three(), &[Joins; 3], false), Some(Ground::Majority));
    assert_eq!(decide(three(), &[Joins; 2], false), None);
    assert_eq!(decide(three(), &[Joins; 2], true), Some(Ground::Majority));
    assert_eq!(decide(two(), &[Joins], true), None);
    assert_eq!(
        decide(two(), &[Joins, Fenced], false),
        Some(Ground::Fencing)
    );
}

#[test]
fn a_refused_change_names_its_condition() {
    use ChangeError::*;
    let three_to = |count, ties, members| {
        let members: Vec<NodeId> = nodes(members).collect();
        rule(&[1; 3], Ties::Nobody).check_change(&rule(&vec![1; count], ties), &members)
    };
    assert_eq!(three_to(4, Ties::Nobody, 0b111), Ok(()));
    assert_eq!(three_to(5, Ties::Nobody, 0b111), Err(TooManyVotes));
    assert_eq!(three_to(4, LOWEST, 0b111), Err(TieBreaker));
    let refused = |members| three_to(4, Ties::Nobody, members);
    assert!(matches!(refused(0b1), Err(NoMajority { votes: 1, .. })));
    assert!(matches!(refused(0b11), Err(LosesQuorum { quorum: 3, .. })));
}
