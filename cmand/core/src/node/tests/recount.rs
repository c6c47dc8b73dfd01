// SPDX-License-Identifier: GPL-2.0-only
//! Nodes and votes that change while the cluster runs.

use crate::Breaker;
use crate::NodeId;
use crate::Standing;
use crate::Ties;

use super::cluster::Cluster;
use super::cluster::DETECTION_MS;
use super::daemon::Planted;
use super::files::file;

/// Nodes and their votes.
type Votes<'a> = &'a [(u32, u32)];

/// So many machines, of which those in the file are in one view.
pub(super) fn cluster(seed: u64, machines: u32, votes: Votes<'_>, ties: Ties) -> Cluster {
    let mut cluster = Cluster::new(seed, machines);
    cluster.history.has_ties = true;
    let present = file(votes, ties);
    cluster.give(&present);
    for node in present.nodes.keys() {
        cluster.start(*node);
    }
    cluster.run_until(3000, Cluster::is_whole).unwrap();
    cluster.run(2 * DETECTION_MS);
    cluster
}

/// Pushes a file on the first node, and waits for what becomes of it.
pub(super) fn push(cluster: &mut Cluster, votes: Votes<'_>, ties: Ties) -> Result<(), String> {
    let before = cluster.desk.answers.len();
    cluster.push(NodeId(1), file(votes, ties));
    let answered = |cluster: &Cluster| cluster.desk.answers.len() > before;
    cluster.run_until(3000, answered).expect("an answer");
    cluster.desk.answers[before].clone()
}

/// A machine that was in no file so far starts with the present one.
fn start_new(cluster: &mut Cluster, node: u32) {
    let present = cluster.nodes[&NodeId(1)].given.clone();
    cluster.nodes.get_mut(&NodeId(node)).unwrap().given = present;
    cluster.start(NodeId(node));
}

/// Votes heard, votes needed and members, as a node has them.
pub(super) fn count(cluster: &Cluster, node: u32) -> (u32, u32, usize) {
    let status = cluster.core(node).status(cluster.now);
    (status.votes, status.quorum, status.members)
}

#[test]
fn a_node_comes_and_another_one_goes_while_the_cluster_runs() {
    let three = [(1, 1), (2, 1), (3, 1)];
    let four = [(1, 1), (2, 1), (3, 1), (4, 1)];
    let without = [(1, 1), (3, 1), (4, 1)];
    let mut cluster = cluster(1, 4, &three, Ties::Nobody);
    push(&mut cluster, &four, Ties::Nobody).unwrap();
    cluster.run(DETECTION_MS);
    for node in 1..=3 {
        assert_eq!(count(&cluster, node), (3, 3, 3));
        assert_eq!(cluster.history.last_view(node).number, 2);
    }
    start_new(&mut cluster, 4);
    cluster.run_until(3000, Cluster::is_whole).unwrap();
    assert_eq!(count(&cluster, 4), (4, 3, 4));
    // One that is in use stays.
    let refused = push(&mut cluster, &without, Ties::Nobody).unwrap_err();
    let reason = ": cannot remove n2 while it is a member: stop cmand on n2 first";
    assert!(refused.ends_with(reason), "{refused}");
    cluster
        .with(NodeId(2), |core, now, fx| core.leave(now, true, fx))
        .unwrap();
    let is_gone = |cluster: &Cluster| cluster.history.last_view(1).members.len() == 3;
    cluster.run_until(3000, is_gone).unwrap();
    push(&mut cluster, &without, Ties::Nobody).unwrap();
    cluster.run(DETECTION_MS);
    assert_eq!(count(&cluster, 4), (3, 2, 3));
    // It is not taken in with the file that it has, and is told why.
    cluster.start(NodeId(2));
    cluster.run(5 * DETECTION_MS);
    let status = cluster.core(2).status(cluster.now);
    assert_eq!(status.standing, Standing::Joining);
    assert!(
        status.reason.contains("copy its configuration"),
        "{status:?}"
    );
    assert!(cluster.history.expelled.is_empty());
}

#[test]
fn who_was_away_is_given_the_file_and_joins_with_it() {
    let three = [(1, 1), (2, 1), (3, 1)];
    let mut cluster = cluster(7, 4, &three, Ties::Nobody);
    cluster.desk.offers = true;
    cluster.crash(NodeId(3));
    let is_gone = |cluster: &Cluster| cluster.history.last_view(1).members.len() == 2;
    cluster.run_until(3000, is_gone).unwrap();
    // One more vote of the first node: the two have three of four.
    push(&mut cluster, &[(1, 2), (2, 1), (3, 1)], Ties::Nobody).unwrap();
    cluster.start(NodeId(3));
    cluster.run_until(6000, Cluster::is_whole).unwrap();
    assert_eq!(count(&cluster, 3), (4, 3, 3));
    // Before it is in a view it founds nothing with the file that it was given.
    cluster.crash(NodeId(3));
    cluster.run_until(3000, is_gone).unwrap();
    push(&mut cluster, &[(1, 2), (2, 1), (3, 2)], Ties::Nobody).unwrap();
    cluster.start(NodeId(3));
    let is_given = |cluster: &Cluster| {
        let given = cluster.nodes[&NodeId(3)].given.as_ref().unwrap();
        given.live.expected_votes == 5
    };
    cluster.run_until(6000, is_given).unwrap();
    cluster.isolate(3);
    cluster.run(3 * DETECTION_MS);
    let reason = cluster.core(3).status(cluster.now).reason;
    assert!(reason.contains("differs from that of its last"), "{reason}");
}

#[test]
fn two_nodes_become_three_and_two_again() {
    let (two, three) = ([(1, 1), (2, 1)], [(1, 1), (2, 1), (3, 1)]);
    let mut cluster = cluster(2, 3, &two, Ties::Fencing);
    push(&mut cluster, &three, Ties::Nobody).unwrap();
    start_new(&mut cluster, 3);
    cluster.run_until(3000, Cluster::is_whole).unwrap();
    cluster.isolate(2);
    cluster.run(3 * DETECTION_MS);
    assert_eq!(count(&cluster, 1), (2, 2, 2));
    assert_eq!(cluster.nodes[&NodeId(1)].tie, None);
    cluster.heal();
    cluster.crash(NodeId(2));
    cluster.start(NodeId(2));
    cluster.run_until(9000, Cluster::is_whole).unwrap();
    cluster.crash(NodeId(3));
    let is_gone = |cluster: &Cluster| cluster.history.last_view(1).members.len() == 2;
    cluster.run_until(3000, is_gone).unwrap();
    push(&mut cluster, &two, Ties::Fencing).unwrap();
    cluster.reset(2);
    let has_tie = |cluster: &Cluster| cluster.nodes[&NodeId(1)].tie.is_some();
    cluster.run_until(3000, has_tie).unwrap();
}

#[test]
fn one_node_becomes_two() {
    let mut cluster = cluster(3, 2, &[(1, 1)], Ties::Nobody);
    let two = [(1, 1), (2, 1)];
    let refused = push(&mut cluster, &two, Ties::Nobody).unwrap_err();
    assert!(
        refused.contains("would have 1 votes, but quorum would be 2"),
        "{refused}"
    );
    push(&mut cluster, &two, Ties::Fencing).unwrap();
    assert!(cluster.core(1).is_quorate(cluster.now));
    start_new(&mut cluster, 2);
    cluster.run_until(3000, Cluster::is_whole).unwrap();
    assert_eq!(count(&cluster, 2), (2, 2, 2));
}

#[test]
fn what_could_let_two_parts_act_is_refused_with_the_remedy() {
    let three: Votes<'_> = &[(1, 1), (2, 1), (3, 1)];
    let four: Votes<'_> = &[(1, 1), (2, 1), (3, 1), (4, 1)];
    let breaker = Ties::Breaker(Breaker::Lowest);
    let cases: [(Votes<'_>, Votes<'_>, Ties, Option<&str>); 9] = [
        (three, &[(1, 2), (2, 1), (3, 1)], Ties::Nobody, None),
        (three, &[(1, 1), (2, 1), (3, 0)], Ties::Fencing, None),
        (
            three,
            &[(1, 1), (2, 1), (3, 1), (4, 0), (5, 0)],
            Ties::Nobody,
            None,
        ),
        (
            three,
            &[(1, 3), (2, 1), (3, 1)],
            Ties::Nobody,
            Some("steps of one vote"),
        ),
        (
            three,
            &[(1, 1), (2, 1), (3, 1), (4, 1), (5, 1)],
            Ties::Nobody,
            Some("steps of one vote"),
        ),
        (
            three,
            four,
            breaker.clone(),
            Some("without auto_tie_breaker first"),
        ),
        (four, four, breaker, None),
        // Of an even count there is always one vote more than half.
        (
            four,
            &[(1, 1), (2, 1), (3, 1), (4, 1), (5, 1)],
            Ties::Nobody,
            None,
        ),
        (
            three,
            &[(1, 1), (2, 1)],
            Ties::Fencing,
            Some("stop cmand on n3 first"),
        ),
    ];
    for (old, new, ties, refusal) in cases {
        let mut cluster = cluster(4, 5, old, Ties::Nobody);
        let view = cluster.history.last_view(1).number;
        let answer = push(&mut cluster, new, ties);
        match refusal {
            None => answer.unwrap(),
            Some(text) => {
                assert!(answer.as_ref().unwrap_err().contains(text), "{answer:?}");
                assert_eq!(cluster.history.last_view(1).number, view);
            }
        }
        cluster.run(2 * DETECTION_MS);
        assert!(cluster.is_whole(), "{new:?}");
    }
}

#[test]
fn who_has_to_be_fenced_stays_in_the_file_until_it_is() {
    let three = [(1, 1), (2, 1), (3, 1)];
    let mut cluster = cluster(8, 3, &three, Ties::Nobody);
    cluster.crash(NodeId(3));
    let is_gone = |cluster: &Cluster| cluster.history.last_view(1).members.len() == 2;
    cluster.run_until(3000, is_gone).unwrap();
    cluster.run(DETECTION_MS);
    // One member that knows of it is enough.
    cluster.with(NodeId(2), |core, _, _| core.keep_listed(2, &[NodeId(3)]));
    let two = [(1, 1), (2, 1)];
    let refused = push(&mut cluster, &two, Ties::Fencing).unwrap_err();
    assert!(refused.contains("n3 must be fenced first"), "{refused}");
    // Its votes may change.
    push(&mut cluster, &[(1, 1), (2, 1), (3, 0)], Ties::Fencing).unwrap();
    cluster.with(NodeId(2), |core, _, _| core.keep_listed(3, &[]));
    push(&mut cluster, &two, Ties::Fencing).unwrap();
}

#[test]
fn who_joins_with_the_old_file_while_it_changes_does_not_get_into_the_view() {
    for after_ms in (0..600).step_by(20) {
        let four = [(1, 1), (2, 1), (3, 1), (4, 1)];
        let mut cluster = cluster(9, 4, &four, Ties::Nobody);
        cluster.crash(NodeId(4));
        let is_gone = |cluster: &Cluster| cluster.history.last_view(1).members.len() == 3;
        cluster.run_until(3000, is_gone).unwrap();
        cluster.run(2 * DETECTION_MS);
        cluster.start(NodeId(4));
        cluster.run(after_ms);
        // Refused where it joins first.
        let has_joined = cluster.history.last_view(1).members.len() == 4;
        let pushed = push(
            &mut cluster,
            &[(1, 2), (2, 1), (3, 1), (4, 1)],
            Ties::Nobody,
        );
        cluster.run(4 * DETECTION_MS);
        let members = if has_joined || pushed.is_err() { 4 } else { 3 };
        assert_eq!(count(&cluster, 1).2, members, "{after_ms}: {pushed:?}");
        for node in 1..=3 {
            assert!(cluster.core(node).is_quorate(cluster.now), "{after_ms}");
        }
    }
}

#[test]
fn a_change_that_one_node_accepted_before_the_others_lost_their_power_is_brought_to_an_end() {
    let three = [(1, 1), (2, 1), (3, 1)];
    let mut cluster = cluster(10, 3, &three, Ties::Nobody);
    cluster.desk.offers = true;
    cluster.push(NodeId(1), file(&[(1, 2), (2, 1), (3, 1)], Ties::Nobody));
    let has_accepted = |cluster: &Cluster| {
        let pending = cluster.core(1).membership.pending();
        pending.is_some_and(|value| value.takes.is_some())
    };
    cluster.run_until(3000, has_accepted).unwrap();
    for node in 2..=3 {
        cluster.reset(node);
        // The promise is lost. With it, n1 would be evicted.
        cluster.nodes.get_mut(&NodeId(node)).unwrap().floor -= 1;
    }
    cluster.run(2 * DETECTION_MS);
    for node in 2..=3 {
        cluster.start(NodeId(node));
    }
    cluster.run_until(30_000, Cluster::is_whole).unwrap();
    assert_eq!(count(&cluster, 3), (4, 3, 3));
}

#[test]
fn one_node_with_the_old_file_does_not_keep_a_cluster_from_starting() {
    let four = [(1, 1), (2, 1), (3, 1), (4, 1)];
    let mut cluster = cluster(11, 4, &four, Ties::Nobody);
    cluster.desk.offers = true;
    cluster.crash(NodeId(4));
    let is_gone = |cluster: &Cluster| cluster.history.last_view(1).members.len() == 3;
    cluster.run_until(3000, is_gone).unwrap();
    push(
        &mut cluster,
        &[(1, 2), (2, 1), (3, 1), (4, 1)],
        Ties::Nobody,
    )
    .unwrap();
    cluster.run(DETECTION_MS);
    for node in 1..=3 {
        cluster.reset(node);
    }
    for node in 1..=4 {
        cluster.start(NodeId(node));
    }
    cluster.run_until(30_000, Cluster::is_whole).unwrap();
    assert_eq!(count(&cluster, 4), (5, 3, 4));
}

#[test]
fn nothing_changes_where_half_of_the_votes_act() {
    let two = [(1, 1), (2, 1)];
    let mut cluster = cluster(5, 3, &two, Ties::Breaker(Breaker::Lowest));
    cluster.crash(NodeId(2));
    let is_gone = |cluster: &Cluster| cluster.history.last_view(1).members.len() == 1;
    cluster.run_until(3000, is_gone).unwrap();
    let refused = push(&mut cluster, &[(1, 1), (3, 1)], Ties::Fencing).unwrap_err();
    assert!(refused.contains("start the other nodes first"), "{refused}");
}

/// Of three nodes two agree that the third one goes, and lose their power before they have the
/// file. One of them and the third one start again: whether they found a cluster with the old file.
fn founds_with_the_old_file(planted: Option<Planted>) -> bool {
    let three = [(1, 1), (2, 1), (3, 1)];
    let mut cluster = cluster(6, 3, &three, Ties::Nobody);
    cluster.desk.planted = planted;
    cluster.crash(NodeId(3));
    let is_gone = |cluster: &Cluster| cluster.history.last_view(1).members.len() == 2;
    cluster.run_until(3000, is_gone).unwrap();
    cluster.desk.late_ms = 200;
    cluster.push(NodeId(1), file(&[(1, 1), (2, 1)], Ties::Fencing));
    let agreed = |cluster: &Cluster| cluster.desk.yes_votes == 2;
    cluster.run_until(3000, agreed).unwrap();
    for node in 1..=2 {
        cluster.reset(node);
    }
    cluster.start(NodeId(1));
    cluster.start(NodeId(3));
    cluster.run(5 * DETECTION_MS);
    cluster.core(1).is_quorate(cluster.now)
}

#[test]
fn who_agreed_founds_nothing_with_the_old_file() {
    // The second node may have the new one, and go on alone when the first one is fenced.
    assert!(!founds_with_the_old_file(None));
    assert!(founds_with_the_old_file(Some(Planted::Unremembered)));
}
