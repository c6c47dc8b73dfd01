// SPDX-License-Identifier: GPL-2.0-only
//! Examples of the rule, and an exhaustive check of its safety for up to five nodes.

use cmand_quorum::Role::*;
use cmand_quorum::*;

const NODES: u32 = 5;
const LOWEST: Ties = Ties::Breaker(Breaker::Lowest);
const HIGHEST: Ties = Ties::Breaker(Breaker::Highest);
const WITNESS: Ties = Ties::Witness(7);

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
        for ties in [Ties::Nobody, LOWEST, HIGHEST, first_of(&[4, 2]), WITNESS] {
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
/// the other nodes keep running. `is_granted` is the answer of the witness.
fn deciders(rule: &Rule, view: Set, is_granted: bool) -> Vec<Set> {
    // The false beliefs about the other nodes that the rule must tolerate.
    let fates = match rule.ties {
        Ties::Fencing => &[Failed][..],
        Ties::Witness(_) => &[Failed, Fenced],
        Ties::Nobody | Ties::Breaker(_) => &[Failed, Fenced, Left],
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
        let holds = |it: Ground| it.is_quorate() && (it != Ground::Witness || is_granted);
        rule.decide(&proposal).is_some_and(holds)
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
            // The witness grants to at most one of two disjoint sets.
            let [sets, refused] = [true, false].map(|it| deciders(&rule, view, it));
            assert!(intersect(&sets, &refused), "{rule:?} after {view:05b}");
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
    let with_deciders = |rule| (deciders(&rule, ALL, true), rule);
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
        (WITNESS, &[Stays, Failed], Some(Ground::Witness)),
        (WITNESS, &[Stays, Left], Some(Ground::Unopposed)),
        (
            WITNESS,
            &[Stays, Stays, Left, Failed],
            Some(Ground::Unopposed),
        ),
        (WITNESS, &[Stays, Joins, Failed, Failed], None),
        (WITNESS, &[Stays, Failed, Failed], None),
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
fn a_half_that_gathers_in_an_inquorate_view_stays_inquorate() {
    let mut proposal = Proposal::successor(nodes(0b11).map(|node| (node, Stays)));
    let rule = rule(&[1; 4], WITNESS);
    assert_eq!(rule.decide(&proposal), Some(Ground::Unopposed));
    proposal.follows_quorate = false;
    assert_eq!(rule.decide(&proposal), Some(Ground::Leaves));
}

#[test]
fn the_first_view_waits_for_all_unless_an_operator_intervenes() {
    let decide = |mut rule: Rule, roles: &[Role], skips_wait| {
        rule.wait_for_all = true;
        let nodes = nodes(ALL).zip(roles.iter().copied()).collect();
        rule.decide(&Proposal {
            is_first: true,
            follows_quorate: false,
            resumes: false,
            skips_wait,
            nodes,
        })
    };
    let (two, three) = (|| rule(&[1; 2], Ties::Fencing), || rule(&[1; 3], LOWEST));
    assert_eq!(decide(three(), &[Joins; 3], false), Some(Ground::Majority));
    assert_eq!(decide(three(), &[Joins; 2], false), None);
    assert_eq!(decide(three(), &[Joins; 2], true), Some(Ground::Majority));
    assert_eq!(decide(two(), &[Joins], true), None);
    let witnessed = |count, roles| decide(rule(&vec![1; count], WITNESS), roles, true);
    assert_eq!(witnessed(2, &[Joins]), None);
    assert_eq!(witnessed(2, &[Joins, Fenced]), Some(Ground::Fencing));
    assert_eq!(witnessed(4, &[Joins, Joins, Fenced, Fenced]), None);
    assert_eq!(
        decide(two(), &[Joins, Fenced], false),
        Some(Ground::Fencing)
    );
}

#[test]
fn two_members_can_add_replace_and_remove_a_witness_but_one_cannot() {
    let all = [
        Ties::Nobody,
        Ties::Fencing,
        LOWEST,
        WITNESS,
        Ties::Witness(8),
    ];
    let rules = all.map(|ties| rule(&[1; 2], ties));
    for old in &rules {
        for new in &rules {
            assert_eq!(old.check_change(new, &[NodeId(1), NodeId(2)]), Ok(()));
            assert!(old.check_change(new, &[NodeId(1)]).is_err());
        }
    }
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
    assert_eq!(three_to(4, WITNESS, 0b111), Err(Witness));
    let refused = |members| three_to(4, Ties::Nobody, members);
    assert!(matches!(refused(0b1), Err(NoMajority { votes: 1, .. })));
    assert!(matches!(refused(0b11), Err(LosesQuorum { quorum: 3, .. })));
}

#[test]
fn a_chosen_half_may_only_take_votes_from_the_other_nodes() {
    let change = |ties: Ties, new: &[u32]| {
        rule(&[1; 4], ties.clone())
            .check_change(&rule(new, ties), &[NodeId(1), NodeId(2)])
            .is_ok()
    };
    for new in [&[1, 1][..], &[1, 1, 1], &[1, 1, 0, 1]] {
        assert!(change(Ties::Witness(1), new) && change(LOWEST, new) && !change(Ties::Nobody, new));
    }
    for new in [&[1; 4][..], &[1, 0], &[2, 1, 1, 1], &[1, 1, 0, 0, 1]] {
        assert!(!change(Ties::Witness(1), new), "{new:?}");
    }
}
