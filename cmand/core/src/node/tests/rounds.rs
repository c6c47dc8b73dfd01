// SPDX-License-Identifier: GPL-2.0-only
//! Many messages in a view whose leader tells what is stable: what they cost in packets, and that
//! none waits for a timer that is meant for losses.

use crate::NodeId;

use super::cluster::Cluster;
use super::cluster::DETECTION_MS;
use super::scenarios::send;
use super::scenarios::whole;

const NODES: u32 = 6;

/// A member that neither leads nor sends.
const BYSTANDER: u32 = 3;

/// A cluster just after its heartbeats, in which every packet takes a millisecond and is recorded.
fn quiet() -> Cluster {
    let mut cluster = whole(NODES);
    cluster.faults.delay_ms_max = 0;
    cluster.run(DETECTION_MS);
    let beats = cluster.core(1).beats();
    let has_beaten = |cluster: &Cluster| cluster.core(1).beats() > beats;
    cluster.run_until(DETECTION_MS, has_beaten).unwrap();
    cluster.run(10);
    cluster.record = true;
    cluster
}

fn burst(cluster: &mut Cluster, node: u32, numbers: std::ops::Range<u64>) {
    for number in numbers {
        send(cluster, node, number, 20);
    }
}

fn packets(cluster: &Cluster, from: u32, to: u32) -> usize {
    let ends = cluster.recorded.iter().map(|(from, to, _)| (from.0, to.0));
    ends.filter(|ends| *ends == (from, to)).count()
}

fn delivered(cluster: &Cluster, node: u32) -> usize {
    cluster.history.messages(node).len()
}

#[test]
fn messages_that_come_during_a_round_go_together_when_it_ends() {
    let mut cluster = quiet();
    for number in 0..20 {
        send(&mut cluster, NODES, number, 20);
        cluster.run(1);
    }
    cluster.run(5);
    assert_eq!(delivered(&cluster, BYSTANDER), 20);
    // A round takes two milliseconds.
    assert!(packets(&cluster, BYSTANDER, 1) <= 11);
}

#[test]
fn after_a_long_round_its_sender_delivers_at_once_and_the_others_two_milliseconds_later() {
    let mut cluster = quiet();
    burst(&mut cluster, NODES, 0..10);
    cluster.run(4);
    assert_eq!([NODES, BYSTANDER].map(|n| delivered(&cluster, n)), [10, 0]);
    cluster.run(2);
    assert_eq!(delivered(&cluster, BYSTANDER), 10);
}

#[test]
fn in_a_stream_what_is_stable_goes_with_the_next_entries() {
    let mut cluster = quiet();
    for round in 0..5 {
        burst(&mut cluster, NODES, round * 10..round * 10 + 10);
        cluster.run(3);
    }
    cluster.run(3);
    assert_eq!(delivered(&cluster, BYSTANDER), 50);
    assert_eq!(packets(&cluster, 1, BYSTANDER), 5 + 1);
}

#[test]
fn a_member_that_does_not_answer_keeps_no_message_from_its_place() {
    let mut cluster = quiet();
    cluster.crash(NodeId(2));
    for number in 0..10 {
        send(&mut cluster, NODES, number, 20);
        cluster.run(10);
    }
    let order = cluster.core(BYSTANDER).state().order().unwrap();
    assert_eq!(order.received() - order.stable(), 10);
}

#[test]
fn a_whole_window_that_was_lost_comes_again_in_a_few_full_packets() {
    let mut cluster = quiet();
    cluster.cut.insert((NodeId(NODES), NodeId(1)));
    burst(&mut cluster, NODES, 0..256);
    cluster.run(2);
    cluster.heal();
    cluster.recorded.clear();
    let has_all = |cluster: &Cluster| delivered(cluster, BYSTANDER) == 256;
    cluster.run_until(DETECTION_MS / 3, has_all).unwrap();
    assert!(packets(&cluster, NODES, 1) < 40);
}

#[test]
fn when_a_view_ends_a_member_is_not_flooded_with_the_entries_that_it_lacks() {
    let mut cluster = quiet();
    for node in 3..=NODES {
        cluster.cut.insert((NodeId(1), NodeId(node)));
    }
    burst(&mut cluster, NODES, 0..200);
    cluster.run(5);
    cluster.crash(NodeId(1));
    cluster.recorded.clear();
    let has_all = |cluster: &Cluster| delivered(cluster, BYSTANDER) == 200;
    cluster.run_until(2 * DETECTION_MS, has_all).unwrap();
    let sent = packets(&cluster, 2, BYSTANDER);
    // The timer for losses may repeat one batch.
    assert!((200..300).contains(&sent), "{sent}");
}

#[test]
fn a_member_that_catches_up_for_longer_than_a_ballot_may_take_stays_a_member() {
    let mut cluster = quiet();
    cluster.cut.insert((NodeId(1), NodeId(BYSTANDER)));
    for node in 1..=NODES {
        let first = u64::from(node) * 256;
        burst(&mut cluster, node, first..first + 256);
    }
    cluster.run(100);
    cluster.crash(NodeId(1));
    cluster.faults.loss_percent = 10;
    cluster.slow_ms.insert(crate::LinkId(0), 10);
    let has_next = |cluster: &Cluster| cluster.history.views(2).len() > 1;
    let took = cluster.run_until(8 * DETECTION_MS, has_next).unwrap();
    assert_eq!(cluster.history.last_view(2).members.len(), 5);
    assert!(took > 2 * DETECTION_MS, "{took} ms");
}
