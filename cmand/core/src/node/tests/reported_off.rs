// SPDX-License-Identifier: GPL-2.0-only
//! Evidence of death: which members are late, and what fenced's report that one is off changes.

use super::cluster::Cluster;
use super::cluster::DETECTION_MS;
use super::scenarios;
use super::ties;
use super::ties::members;
use crate::NodeId;
use crate::Ties;

const INTERVAL_MS: u64 = DETECTION_MS / 8;

/// A cluster whose quorum is stable.
fn whole(count: u32) -> Cluster {
    let mut cluster = scenarios::whole(count);
    cluster.run(DETECTION_MS);
    cluster
}

fn report(cluster: &mut Cluster, at: u32, node: u32) {
    cluster.with(NodeId(at), |core, now, fx| {
        core.report_off(now, NodeId(node), fx)
    });
}

fn late(cluster: &Cluster, at: u32) -> Vec<u32> {
    let nodes = cluster.history.late.get(&NodeId(at)).into_iter().flatten();
    nodes.map(|node| node.0).collect()
}

#[test]
fn a_member_is_late_from_a_missed_heartbeat_until_the_next_one() {
    let mut cluster = whole(3);
    assert_eq!(cluster.history.late, [].into());
    cluster.isolate(3);
    let took_ms = cluster
        .run_until(DETECTION_MS, |it| late(it, 1) == [3])
        .unwrap();
    assert!(
        (INTERVAL_MS / 2 - 5..=INTERVAL_MS * 3 / 2 + 5).contains(&took_ms),
        "{took_ms}"
    );
    cluster.run(2 * INTERVAL_MS);
    assert!(late(&cluster, 3).is_empty(), "n3 alone could not continue");
    cluster.heal();
    assert!(
        cluster
            .run_until(INTERVAL_MS + 10, |it| late(it, 1).is_empty())
            .is_some()
    );
}

#[test]
fn a_report_on_the_proposer_alone_gives_a_view_after_two_intervals() {
    for (victim, proposer, rest) in [(3, 1, [1, 2]), (1, 2, [2, 3])] {
        // A node that has only just become quorate waits longer for a node that may return.
        for mut cluster in [whole(3), scenarios::whole(3)] {
            cluster.crash(NodeId(victim));
            cluster.run(INTERVAL_MS / 2);
            report(&mut cluster, proposer, victim);
            let has_view = |it: &Cluster| rest.iter().all(|node| members(it, *node) == rest);
            assert!(
                cluster.run_until(2 * INTERVAL_MS, has_view).is_some(),
                "n{victim}"
            );
        }
    }
}

#[test]
fn a_proof_cancels_a_report() {
    let mut cluster = whole(3);
    report(&mut cluster, 1, 3);
    cluster.run(2 * INTERVAL_MS);
    cluster.isolate(3);
    cluster.run(DETECTION_MS * 3 / 4);
    cluster.heal();
    cluster.run(2 * DETECTION_MS);
    assert_eq!(cluster.history.last_view(1).departed, []);
    assert!(cluster.is_whole());
}

#[test]
fn a_report_on_another_node_evicts_no_third_one() {
    for (at, victim) in [(2, 3), (3, 2), (3, 1), (4, 2), (2, 4)] {
        let mut cluster = whole(4);
        cluster.crash(NodeId(victim));
        report(&mut cluster, at, victim);
        cluster.run(6 * DETECTION_MS);
        let rest = Vec::from_iter((1..=4).filter(|node| *node != victim));
        assert_eq!(members(&cluster, at), rest);
        assert_eq!(cluster.history.expelled, []);
    }
}

#[test]
fn a_maintenance_window_protects_a_node_that_is_reported_off() {
    let mut cluster = whole(3);
    let window = cluster.with(NodeId(1), |core, now, fx| {
        core.set_window(now, &[NodeId(3)], 30_000, fx)
    });
    window.unwrap();
    cluster.run(DETECTION_MS);
    cluster.isolate(3);
    report(&mut cluster, 1, 3);
    cluster.run(10 * DETECTION_MS);
    assert_eq!(
        (members(&cluster, 1), late(&cluster, 1)),
        (vec![1, 2, 3], vec![])
    );
}

#[test]
fn an_early_tie_says_when_the_regular_one_would_have_begun() {
    let mut cluster = ties::whole(&[1, 1], Ties::Fencing);
    cluster.crash(NodeId(1));
    report(&mut cluster, 2, 1);
    let tie = ties::wait_for_tie(&mut cluster, 2);
    assert_eq!(
        (tie.early_ms, tie.has_exited),
        (DETECTION_MS - INTERVAL_MS * 17 / 8, false)
    );
}

#[test]
fn members_repeat_their_view_at_once_when_a_ballot_loses_a_joining_node() {
    let mut cluster = whole(3);
    cluster.crash(NodeId(3));
    cluster
        .run_until(3000, |it| members(it, 1) == [1, 2])
        .unwrap();
    cluster.run(DETECTION_MS);
    // It is switched off while it writes its promise to disk.
    cluster.nodes.get_mut(&NodeId(3)).unwrap().sync_ms = 50;
    cluster.start(NodeId(3));
    let is_blocked = |it: &Cluster| it.core(2).heartbeat(it.now).blocked;
    assert!(cluster.run_until(3000, is_blocked).unwrap() > 0);
    cluster.crash(NodeId(3));
    report(&mut cluster, 1, 3);
    let took_ms = cluster.run_until(3000, |it| !is_blocked(it)).unwrap();
    assert!(took_ms < 3 * INTERVAL_MS, "{took_ms}");
    assert_eq!(members(&cluster, 2), [1, 2]);
}

#[test]
fn a_tie_says_whether_the_death_notice_has_arrived() {
    let mut cluster = ties::whole(&[1, 1], Ties::Fencing);
    let incarnation = cluster.core(1).config.incarnation;
    cluster.crash(NodeId(1));
    cluster.say_last_words(NodeId(1), incarnation);
    assert!(ties::wait_for_tie(&mut cluster, 2).has_exited);
    assert!(late(&cluster, 2).is_empty());
}
