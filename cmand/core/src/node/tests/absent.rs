// SPDX-License-Identifier: GPL-2.0-only
//! Votes of nodes that are away, until they are back.

use crate::LiveConfig;
use crate::NodeId;

use super::cluster::Cluster;
use super::cluster::DETECTION_MS;
use super::files::counting;
use super::files::file;
use super::files::ties;
use super::recount::count;

const WINDOW_MS: u64 = 5000;

/// Nodes with these votes in one view, of which lost ones are not counted after a while.
fn cluster(seed: u64, votes: &[u32]) -> Cluster {
    let votes: Vec<(u32, u32)> = (1..).zip(votes.iter().copied()).collect();
    let mut present = file(&votes, ties(votes.iter().map(|(_, votes)| *votes)));
    present.wait_for_all = true;
    present.absent.window_ms = Some(WINDOW_MS);
    start(seed, &present)
}

fn start(seed: u64, present: &LiveConfig) -> Cluster {
    let mut cluster = Cluster::new(seed, present.nodes.len() as u32);
    cluster.history.has_ties = true;
    cluster.desk.offers = true;
    cluster.give(present);
    cluster.start_all();
    cluster.run_until(3000, Cluster::is_whole).unwrap();
    cluster
}

/// A node loses its power, and the fence daemons know that it has none.
fn lose(cluster: &mut Cluster, node: u32) {
    let members = cluster.history.last_view(1).members.len();
    cluster.reset(node);
    let is_gone = |cluster: &Cluster| cluster.history.last_view(1).members.len() < members;
    cluster.run_until(3000, is_gone).unwrap();
    tell_victims(cluster);
}

fn tell_victims(cluster: &mut Cluster) {
    let running: Vec<NodeId> = cluster.history.present().map(|(node, _)| node).collect();
    for node in running {
        cluster.name_victims(node);
    }
}

fn runs_until_expected(cluster: &mut Cluster, limit_ms: u64, votes: u32) -> Option<u64> {
    cluster.run_until(limit_ms, |cluster| {
        let cores = cluster.nodes.values().filter_map(|node| node.core.as_ref());
        let mut cores = cores.map(|core| core.config.expected_votes);
        cores.all(|expected| expected == votes)
    })
}

#[test]
fn the_last_of_five_goes_on_and_all_count_again_when_they_are_back() {
    let mut cluster = cluster(1, &[1; 5]);
    for (node, left) in [(5, 4), (4, 3), (3, 2)] {
        lose(&mut cluster, node);
        cluster.run(WINDOW_MS - DETECTION_MS);
        assert_eq!(cluster.core(1).config.expected_votes, left + 1, "too early");
        runs_until_expected(&mut cluster, 3 * DETECTION_MS, left).unwrap();
        assert!(cluster.core(1).is_quorate(cluster.now));
    }
    // The last two as in a pair.
    cluster.reset(2);
    let has_tie = |cluster: &Cluster| cluster.nodes[&NodeId(1)].tie.is_some();
    cluster.run_until(3000, has_tie).unwrap();
    let tie = cluster.nodes[&NodeId(1)].tie.unwrap();
    let how = crate::Fencing {
        by: NodeId(1),
        at: 7,
        method: Some(0),
    };
    cluster.with(NodeId(1), |core, now, fx| {
        core.confirm_fenced(now, &tie, how, fx);
    });
    cluster.run(WINDOW_MS * 2);
    assert_eq!(count(&cluster, 1), (1, 1, 1));
    for node in 3..=5 {
        cluster.start(NodeId(node));
    }
    cluster.run_until(60_000, Cluster::is_whole).unwrap();
    // The other of the last two may still begin alone with the count that it knows.
    cluster.run(WINDOW_MS * 2);
    assert_eq!(count(&cluster, 1), (1, 1, 4));
    let told = cluster.core(1).status(cluster.now).troubles.concat();
    assert!(
        told.contains("n3, n4, n5 do not count until n2 rejoins"),
        "{told}"
    );
    cluster.start(NodeId(2));
    cluster.run_until(60_000, Cluster::is_whole).unwrap();
    runs_until_expected(&mut cluster, 60_000, 5).unwrap();
    cluster.run(DETECTION_MS);
    assert!(cluster.is_whole());
    assert_eq!(count(&cluster, 4), (5, 3, 5));
    assert_eq!(cluster.core(1).warnings(cluster.now), []);
}

#[test]
fn the_votes_of_who_has_to_be_fenced_stay() {
    let mut cluster = cluster(2, &[1; 5]);
    // It runs, and nobody hears it.
    cluster.isolate(5);
    let is_gone = |cluster: &Cluster| cluster.history.last_view(1).members.len() == 4;
    cluster.run_until(3000, is_gone).unwrap();
    cluster.run(WINDOW_MS * 3);
    assert_eq!(cluster.core(1).config.expected_votes, 5);
    cluster.reset(5);
    tell_victims(&mut cluster);
    runs_until_expected(&mut cluster, DETECTION_MS, 4).unwrap();
}

#[test]
fn who_has_more_votes_than_can_go_at_once_stays_counted() {
    let mut cluster = cluster(3, &[1, 1, 1, 2]);
    lose(&mut cluster, 4);
    cluster.run(WINDOW_MS * 3);
    assert_eq!(count(&cluster, 1), (3, 3, 3));
    // Without one more vote the count is even.
    cluster.start(NodeId(4));
    cluster.run_until(9000, Cluster::is_whole).unwrap();
    lose(&mut cluster, 3);
    runs_until_expected(&mut cluster, WINDOW_MS * 2, 4).unwrap();
}

#[test]
fn who_gives_its_vote_up_leaves_fewer_needed_and_has_it_again_when_it_is_back() {
    let present = file(&[(1, 1), (2, 1), (3, 1), (4, 1)], crate::Ties::Nobody);
    let mut cluster = start(4, &present);
    cluster.push(NodeId(4), counting(present, NodeId(4), false));
    runs_until_expected(&mut cluster, 3000, 3).unwrap();
    let left = cluster.with(NodeId(4), |core, now, fx| core.leave(now, true, fx));
    left.unwrap();
    cluster.run(DETECTION_MS * 30);
    assert_eq!(count(&cluster, 1), (3, 2, 3));
    // Without a window nobody else goes.
    lose(&mut cluster, 3);
    cluster.run(DETECTION_MS * 30);
    assert_eq!(count(&cluster, 1), (2, 2, 2));
    cluster.start(NodeId(4));
    runs_until_expected(&mut cluster, 20_000, 4).unwrap();
    cluster.run(DETECTION_MS);
    assert_eq!(count(&cluster, 4), (3, 3, 3));
}
