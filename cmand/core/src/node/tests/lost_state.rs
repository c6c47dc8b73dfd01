// SPDX-License-Identifier: GPL-2.0-only
//! Nodes that are new or have lost their state file.

use super::cluster::Cluster;
use super::cluster::DETECTION_MS;
use super::ties::{self, confirm, members, quorate, reason, wait_for_tie, whole};
use crate::Breaker;
use crate::NodeId;
use crate::RememberedConfig;
use crate::Ties;

const WITNESS: u128 = 7;
const LOWEST: Ties = Ties::Breaker(Breaker::Lowest);

/// Long enough for several ballots.
const WAIT_MS: u64 = 10 * DETECTION_MS;

fn view(cluster: &Cluster, node: u32) -> u64 {
    cluster.core(node).status(cluster.now).view
}

fn reinstall(cluster: &mut Cluster, node: u32) {
    cluster.replace(NodeId(node));
    cluster.start(NodeId(node));
}

#[track_caller]
fn becomes_whole(cluster: &mut Cluster) {
    let took = cluster.run_until(WAIT_MS, Cluster::is_whole);
    took.expect("a quorate view of all running nodes");
}

/// The nodes up to `last` continue without the others, and lose power. n1 loses its state.
fn left_behind(nodes: usize, ties: Ties, last: u32) -> Cluster {
    let mut cluster = whole(&vec![1; nodes], ties.clone());
    let winners = Vec::from_iter(1..=last);
    let stale = (last + 1..=nodes as u32).map(NodeId);
    cluster.witnesses.mute.extend(stale);
    cluster.partition(&winners);
    if ties == Ties::Fencing {
        let tie = wait_for_tie(&mut cluster, 1);
        confirm(&mut cluster, 1, &tie, None);
    }
    let continued = cluster.run_until(WAIT_MS, |it| members(it, 1) == winners);
    continued.unwrap();
    cluster.run(DETECTION_MS);
    winners.iter().for_each(|node| cluster.reset(*node));
    cluster.replace(NodeId(1));
    cluster.heal();
    cluster.witnesses.heal();
    cluster
}

#[test]
fn a_node_without_history_never_completes_the_majority_of_a_stale_view() {
    for (nodes, ties, last) in [
        (3, Ties::Nobody, 2),
        (5, Ties::Nobody, 3),
        (2, Ties::Witness(WITNESS), 1),
        (4, Ties::Witness(WITNESS), 2),
        (2, LOWEST, 1),
        (4, LOWEST, 2),
        (2, Ties::Fencing, 1),
    ] {
        let mut cluster = left_behind(nodes, ties.clone(), last);
        let stale = last + 1;
        // Neither a restart nor the remedy for a damaged file gives the node a history.
        for remembered in [RememberedConfig::Unreadable, RememberedConfig::Nothing] {
            cluster.nodes.get_mut(&NodeId(1)).unwrap().remembered = remembered;
            for _ in 0..2 {
                cluster.start(NodeId(1));
                cluster.run(WAIT_MS);
                cluster.with(NodeId(1), |core, now, fx| core.accept_config(now, fx));
                cluster.run(DETECTION_MS);
                assert_eq!((view(&cluster, stale), view(&cluster, 1)), (1, 0), "{ties}");
                assert!(reason(&cluster, 1).contains("has lost its state file"));
                cluster.crash(NodeId(1));
            }
        }
    }
}

#[test]
fn the_advised_reset_forms_a_new_cluster_above_all_earlier_views() {
    for (nodes, ties, others) in [
        (3, Ties::Nobody, true),
        (2, Ties::Witness(WITNESS), false),
        (2, LOWEST, false),
    ] {
        let stale = nodes as u32;
        let mut cluster = left_behind(nodes, ties, stale - 1);
        cluster.start(NodeId(1));
        cluster.run(WAIT_MS);
        let reason = reason(&cluster, stale);
        assert!(reason.contains("the votes of n1 do not count"), "{reason}");
        assert!(reason.contains(&format!("reset n{stale} with")), "{reason}");
        assert_eq!(reason.contains("start the other nodes"), others, "{reason}");
        cluster.reset(stale);
        cluster.start(NodeId(stale));
        becomes_whole(&mut cluster);
        assert_eq!(view(&cluster, 1), 1001);
    }
}

#[test]
fn the_proposer_of_an_abandoned_first_ballot_joins_later() {
    let mut cluster = Cluster::new(1, 3);
    cluster.start_all();
    // It stores the first number when it has all promises.
    cluster
        .run_until(WAIT_MS, |it| it.nodes[&NodeId(1)].floor > 0)
        .unwrap();
    cluster.isolate(1);
    cluster.run_until(WAIT_MS, |it| quorate(it, 2)).unwrap();
    assert_eq!(view(&cluster, 1), 0);
    cluster.heal();
    becomes_whole(&mut cluster);
}

#[test]
fn a_node_with_history_ends_the_wait() {
    let mut cluster = whole(&[1; 3], Ties::Nobody);
    cluster.reset(2);
    reinstall(&mut cluster, 1);
    cluster.run(WAIT_MS);
    assert!(!quorate(&cluster, 3));
    cluster.start(NodeId(2));
    becomes_whole(&mut cluster);
}

#[test]
fn a_node_gains_no_history_from_an_inquorate_view() {
    let mut cluster = whole(&[1; 5], Ties::Nobody);
    for node in (2..=5).map(NodeId) {
        let left = cluster.with(node, |core, now, fx| core.leave(now, true, fx));
        left.unwrap();
        cluster.run(2 * DETECTION_MS);
    }
    reinstall(&mut cluster, 2);
    cluster.run(WAIT_MS);
    cluster.start(NodeId(3));
    cluster.run(WAIT_MS);
    assert!(!quorate(&cluster, 1));
    cluster.start(NodeId(4));
    becomes_whole(&mut cluster);
}

#[test]
fn a_reinstalled_node_joins_wherever_the_others_cannot_have_been_left_behind() {
    for (nodes, ties) in [
        (3, Ties::Nobody),
        (2, Ties::Nobody),
        (2, LOWEST),
        (2, Ties::Witness(WITNESS)),
    ] {
        let mut cluster = whole(&vec![1; nodes], ties);
        reinstall(&mut cluster, 2);
        becomes_whole(&mut cluster);
        // It has history now, and completes a majority after a reset.
        (2..=nodes as u32).for_each(|node| cluster.reset(node));
        cluster.witnesses.mute.insert(NodeId(1));
        cluster.start(NodeId(2));
        becomes_whole(&mut cluster);
    }
}

#[test]
fn with_two_node_the_tie_lasts_until_the_former_boot_is_fenced() {
    let mut cluster = whole(&[1, 1], Ties::Fencing);
    let boot = cluster.core(1).config.boot;
    reinstall(&mut cluster, 1);
    cluster.run(WAIT_MS);
    let (tie, reason) = (wait_for_tie(&mut cluster, 2), reason(&cluster, 2));
    assert_eq!(tie.boot_id, Some(boot));
    assert!(reason.contains("the votes of n1 do not count"), "{reason}");
    assert!(!reason.contains("reset"), "{reason}");
    confirm(&mut cluster, 2, &tie, None);
    becomes_whole(&mut cluster);
}

#[test]
fn without_fencing_a_reinstalled_node_ends_the_tie_of_two_node() {
    let mut cluster = ties::cluster(1, &[1, 1], Ties::Fencing);
    cluster.has_fencing = false;
    cluster.start_all();
    becomes_whole(&mut cluster);
    reinstall(&mut cluster, 1);
    becomes_whole(&mut cluster);
}

#[test]
fn a_cluster_that_has_lost_all_state_starts_above_the_record_of_the_witness() {
    for (recorded, first) in [(0, 1), (50, 1050)] {
        let mut cluster = ties::cluster(1, &[1, 1], Ties::Witness(WITNESS));
        cluster.start_all();
        cluster.with(NodeId(1), |core, now, fx| {
            core.witness_recorded(now, WITNESS, recorded, fx);
        });
        becomes_whole(&mut cluster);
        assert_eq!(view(&cluster, 1), first);
    }
}
