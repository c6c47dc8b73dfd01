// SPDX-License-Identifier: GPL-2.0-only
//! Clusters that are large enough to send fewer heartbeats at rest.

use crate::Effect;
use crate::LinkId;
use crate::NodeId;

use super::cluster::Cluster;
use super::cluster::DETECTION_MS;
use super::scenarios::send;
use super::scenarios::whole;

const NODES: u32 = 9;

/// Rounds of heartbeats that the last node sends in ten detection times.
fn rounds(cluster: &mut Cluster) -> u64 {
    let last = u32::try_from(cluster.nodes.len()).unwrap();
    let before = cluster.core(last).beats();
    cluster.run(10 * DETECTION_MS);
    cluster.core(last).beats() - before
}

fn at_rest(count: u32) -> Cluster {
    let mut cluster = whole(count);
    cluster.faults.delay_ms_max = 0;
    cluster.run(DETECTION_MS);
    cluster
}

fn has_first_view(cluster: &Cluster) -> bool {
    (1..=NODES).all(|node| cluster.history.views(node).len() == 1)
}

#[test]
fn a_large_cluster_at_rest_sends_three_heartbeats_in_a_detection_time_also_with_a_node_down() {
    assert_eq!(rounds(&mut at_rest(NODES - 1)), 80);
    let mut cluster = at_rest(NODES);
    assert_eq!(rounds(&mut cluster), 30);
    cluster.crash(NodeId(4));
    cluster.run(DETECTION_MS + 100);
    assert_eq!(cluster.history.last_view(1).members.len(), 8);
    cluster.run(DETECTION_MS);
    assert_eq!(rounds(&mut cluster), 30);
}

#[test]
fn every_eighth_heartbeat_is_padded() {
    let mut cluster = at_rest(NODES);
    cluster.run(DETECTION_MS);
    cluster.record = true;
    let before = cluster.core(1).beats();
    let has_beaten = |cluster: &Cluster| cluster.core(1).beats() == before + 16;
    cluster.run_until(8 * DETECTION_MS, has_beaten).unwrap();
    cluster.run(5);
    let padded = |node| {
        let sent = cluster.recorded.iter();
        sent.filter(|(from, to, packet)| (from.0, to.0) == (1, node) && packet.len() > 1000)
            .count()
    };
    assert_eq!([padded(2), padded(3)], [2, 2]);
}

#[test]
fn with_two_links_no_heartbeat_is_left_out() {
    let mut cluster = Cluster::new(1, NODES);
    (cluster.links, cluster.faults.delay_ms_max) = (2, 0);
    cluster.start_all();
    cluster.run(3 * DETECTION_MS);
    assert_eq!(rounds(&mut cluster), 80);
}

#[test]
fn a_node_whose_heartbeats_are_lost_sends_more() {
    let mut cluster = at_rest(NODES);
    cluster.cut.insert((NodeId(NODES), NodeId(5)));
    cluster.run(DETECTION_MS / 2);
    let before = [5, NODES].map(|node| cluster.core(node).beats());
    cluster.run(DETECTION_MS / 4);
    let after = [5, NODES].map(|node| cluster.core(node).beats());
    assert_eq!([after[0] - before[0], after[1] - before[1]], [2, 2]);
}

#[test]
fn a_pause_of_five_eighths_of_the_detection_time_costs_no_view() {
    for node in [1, NODES] {
        let mut cluster = at_rest(NODES);
        for offset_ms in (0..340).step_by(10) {
            let until = cluster.now.after(DETECTION_MS * 5 / 8);
            cluster.nodes.get_mut(&NodeId(node)).unwrap().paused_until = Some(until);
            cluster.run(2 * DETECTION_MS + offset_ms);
            assert!(has_first_view(&cluster), "n{node} at {offset_ms} ms");
        }
    }
}

#[test]
#[ignore = "slow"]
fn half_an_hour_of_loss_and_pauses_costs_no_view() {
    let mut cluster = whole(NODES);
    cluster.faults.loss_percent = 1;
    for round in 0..900 {
        let until = cluster.now.after(200);
        let node = NodeId(round % NODES + 1);
        cluster.nodes.get_mut(&node).unwrap().paused_until = Some(until);
        let jitter_ms = cluster.random.below(333);
        cluster.run(2000 + jitter_ms);
        assert!(has_first_view(&cluster), "round {round}");
    }
}

#[test]
fn a_probe_ends_before_fenced_gives_up_even_with_the_longest_detection_time() {
    let mut cluster = Cluster::new(1, NODES);
    for node in (1..=NODES).map(NodeId) {
        let mut config = cluster.config(node);
        config.detection_ms = 60_000;
        cluster.start_with(node, config);
    }
    cluster.run_until(120_000, Cluster::is_whole).unwrap();
    let asker = cluster.nodes.get_mut(&NodeId(1)).unwrap();
    let (core, mut fx) = (asker.core.as_mut().unwrap(), Vec::new());
    core.probe(cluster.now, 7, NodeId(2), None, &mut fx)
        .unwrap();
    for ms in 0..9000 {
        core.handle_timeout(cluster.now.after(ms), &mut fx);
    }
    let is_answer = |effect: &Effect| matches!(effect, Effect::Probed { alive: false, .. });
    assert!(fx.iter().any(is_answer));
}

#[test]
fn messages_go_on_over_a_link_that_ceases_to_carry_long_datagrams() {
    let mut cluster = at_rest(NODES);
    cluster.run(5 * DETECTION_MS);
    cluster.longest_on.insert(LinkId(0), 700);
    send(&mut cluster, NODES, 1, 1000);
    let has_it = |cluster: &Cluster| cluster.history.messages(5).len() == 1;
    cluster.run_until(DETECTION_MS / 4, has_it).unwrap();
    // In the end heartbeats have shown it, and nothing is lost any more.
    cluster.run(11 * DETECTION_MS);
    send(&mut cluster, NODES, 2, 1000);
    cluster.run(6);
    assert_eq!(cluster.history.messages(5).len(), 2);
    assert!(has_first_view(&cluster));
}
