// SPDX-License-Identifier: GPL-2.0-only
//! Clusters without fencing, and group members that hold nothing.

use crate::Departure;
use crate::NodeId;
use crate::Ties;

use super::check::Payload;
use super::cluster::Cluster;
use super::cluster::GROUP;

/// A formed cluster with stateless members. Two nodes use `two_node`.
fn formed(count: u32, has_fencing: bool) -> Cluster {
    let mut cluster = Cluster::new(1, count);
    (cluster.has_fencing, cluster.is_stateless) = (has_fencing, true);
    if count == 2 {
        (cluster.ties, cluster.history.has_ties) = (Ties::Fencing, true);
    }
    cluster.start_all();
    assert_recovers(&mut cluster);
    cluster
}

fn assert_recovers(cluster: &mut Cluster) {
    cluster.heal();
    cluster.run(3000);
    assert!(cluster.is_whole());
    assert_eq!(cluster.history.expelled, []);
    for node in cluster.nodes.keys() {
        let group = cluster.history.groups(node.0).pop().unwrap();
        assert_eq!(group.members.len(), cluster.nodes.len());
    }
}

/// Partitions a node from the others, with a message that it cannot deliver.
fn isolate(cluster: &mut Cluster, node: u32) {
    cluster.isolate(node);
    let (node, payload) = (NodeId(node), Payload(1, 20));
    cluster.history.sent(node, payload);
    let sent = cluster.with(node, |core, now, fx| {
        core.send(now, GROUP, &payload.bytes(), fx)
    });
    sent.unwrap();
    cluster.run(5000);
}

#[test]
fn an_evicted_node_rejoins_without_its_waiting_messages() {
    let mut cluster = formed(3, false);
    let before = cluster.core(3).config.me().incarnation;
    isolate(&mut cluster, 3);
    assert_recovers(&mut cluster);
    assert_ne!(cluster.core(3).config.me().incarnation, before);
    for node in 1..=3 {
        assert_eq!(cluster.history.messages(node), []);
    }
}

#[test]
fn fencing_or_one_stateful_group_still_means_expulsion() {
    let mut stateful = formed(3, false);
    let joined = stateful.with(NodeId(3), |core, now, fx| core.join_group(now, "locks", fx));
    joined.unwrap();
    for mut cluster in [formed(3, true), stateful] {
        isolate(&mut cluster, 3);
        cluster.heal();
        cluster.run(3000);
        assert_eq!(cluster.history.expelled, [NodeId(3)]);
    }
}

#[test]
fn a_tie_ends_when_the_peer_has_rebooted() {
    for (survivor, peer) in [(1, 2), (2, 1)] {
        let mut cluster = formed(2, false);
        let before = cluster.core(survivor).config.me();
        cluster.reset(peer);
        isolate(&mut cluster, survivor);
        assert!(cluster.nodes[&NodeId(survivor)].tie.is_some());
        // A cold start during the partition forms no cluster.
        cluster.start(NodeId(peer));
        cluster.run(5000);
        for node in [survivor, peer] {
            let reason = cluster.core(node).status(cluster.now).reason;
            assert!(reason.contains("fencing is disabled"), "{reason}");
        }
        assert_recovers(&mut cluster);
        assert_eq!(cluster.core(survivor).config.me(), before);
        assert_eq!(cluster.nodes[&NodeId(survivor)].tie, None);
    }
}

#[test]
fn a_tie_ends_in_the_same_view_when_the_partition_heals() {
    let mut cluster = formed(2, false);
    isolate(&mut cluster, 1);
    assert!(cluster.nodes.values().all(|node| node.tie.is_some()));
    assert_recovers(&mut cluster);
    assert_eq!(cluster.history.last_view(1).number, 1);
    assert_eq!(cluster.history.messages(2).len(), 1);
}

#[test]
fn a_failed_member_does_not_make_its_node_a_failure() {
    let mut cluster = formed(3, true);
    let failed = cluster.with(NodeId(3), |core, now, fx| core.fail_group(now, GROUP, fx));
    failed.unwrap();
    cluster.run(30_000);
    assert_eq!(cluster.history.groups(1).pop().unwrap().lost, [NodeId(3)]);
    assert_eq!(cluster.history.last_view(1).number, 1);
    let left = cluster.with(NodeId(3), |core, now, fx| core.leave(now, false, fx));
    left.unwrap();
    cluster.run(3000);
    assert_eq!(
        cluster.history.last_view(1).departed[0].why,
        Departure::Left
    );
}

#[test]
fn all_nodes_must_agree_on_fencing() {
    let mut cluster = formed(3, true);
    cluster.reset(3);
    cluster.has_fencing = false;
    cluster.start(NodeId(3));
    cluster.run(5000);
    let status = cluster.core(1).status(cluster.now);
    assert!(status.quorate && status.members == 2, "{status:?}");
    assert!(status.foreign[0].ends_with("[fence] enabled is false there, true here"));
    // After a restart of all nodes, the new setting needs no `cman_tool config accept`.
    (1..=3).for_each(|node| cluster.reset(node));
    cluster.start_all();
    assert_recovers(&mut cluster);
}
