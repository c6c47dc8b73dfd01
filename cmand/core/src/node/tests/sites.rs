// SPDX-License-Identifier: GPL-2.0-only
//! A half that has survived the other half, and whose nodes restart.

use super::cluster::Cluster;
use super::cluster::DETECTION_MS;
use super::ties::quorate;
use super::ties::reason;
use super::witness_ties::continues;
use super::witness_ties::leave;
use super::witness_ties::whole;
use crate::NodeId;

/// The lower half of the nodes is quorate. The other half and the witness are lost.
fn survivor(count: u32) -> Cluster {
    let mut cluster = whole(&vec![1; count as usize]);
    (count / 2 + 1..=count).for_each(|node| cluster.reset(node));
    continues(&mut cluster, &Vec::from_iter(1..=count / 2));
    cluster.run(100);
    cluster.witnesses.mute.extend(cluster.nodes.keys());
    cluster
}

fn reboot(cluster: &mut Cluster, nodes: &[u32]) {
    for node in nodes {
        cluster.reset(*node);
        cluster.start(NodeId(*node));
    }
}

#[track_caller]
fn waits(cluster: &mut Cluster) {
    assert_eq!(
        cluster.run_until(6 * DETECTION_MS, |it| quorate(it, 1)),
        None
    );
}

#[test]
fn it_regains_quorum_after_each_leave_or_crash() {
    let mut cluster = survivor(4);
    for (node, is_clean) in [(2, true), (1, false), (1, true), (2, false)] {
        if is_clean {
            leave(&mut cluster, node);
            cluster.run(DETECTION_MS);
        }
        reboot(&mut cluster, &[node]);
        continues(&mut cluster, &[1, 2]);
        cluster.run(100);
        assert_eq!(cluster.history.last_view(1).joined, [NodeId(node)]);
    }
    reboot(&mut cluster, &[3, 4]);
    continues(&mut cluster, &[1, 2, 3, 4]);
    assert!(cluster.nodes.values().all(|it| it.half.is_none()));
}

#[test]
fn it_waits_if_a_node_has_voted_on_a_later_view() {
    let mut cluster = survivor(4);
    cluster.reset(2);
    cluster.run(2 * DETECTION_MS);
    cluster.nodes.get_mut(&NodeId(2)).unwrap().floor += 2;
    cluster.start(NodeId(2));
    waits(&mut cluster);
}

#[test]
fn it_waits_if_a_node_has_lost_its_state() {
    let mut cluster = survivor(4);
    cluster.replace(NodeId(2));
    cluster.run(2 * DETECTION_MS);
    cluster.start(NodeId(2));
    waits(&mut cluster);
}

#[test]
fn it_waits_if_a_node_has_been_in_another_cluster() {
    let mut cluster = survivor(4);
    cluster.isolate(1);
    reboot(&mut cluster, &[2, 3, 4]);
    continues(&mut cluster, &[2, 3, 4]);
    cluster.reset(2);
    continues(&mut cluster, &[3, 4]);
    cluster.heal();
    cluster.partition(&[1, 2]);
    cluster.start(NodeId(2));
    waits(&mut cluster);
}

#[test]
fn only_an_operator_starts_it_after_all_its_nodes_were_down() {
    for (count, half) in [(4, &[1, 2][..]), (2, &[1])] {
        let mut cluster = survivor(count);
        reboot(&mut cluster, half);
        waits(&mut cluster);
        assert_eq!(reason(&cluster, 1).contains("quorum unblock"), count == 4);
        cluster.with(NodeId(1), |core, now, fx| core.waive(now, fx));
        if count == 4 {
            continues(&mut cluster, half);
            assert!(
                cluster.history.last_view(1).number < 10,
                "it has missed no view"
            );
        } else {
            waits(&mut cluster);
        }
    }
}

#[test]
fn the_other_half_cannot_be_unblocked() {
    let mut cluster = survivor(4);
    cluster.partition(&[1, 2]);
    reboot(&mut cluster, &[3, 4]);
    cluster.with(NodeId(3), |core, now, fx| core.waive(now, fx));
    assert_eq!(
        cluster.run_until(6 * DETECTION_MS, |it| quorate(it, 3)),
        None
    );
}
