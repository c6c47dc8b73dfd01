// SPDX-License-Identifier: GPL-2.0-only
//! Which node is evicted when live members cannot all reach each other.

use crate::NodeId;

use super::cluster::Cluster;
use super::cluster::DETECTION_MS;

fn stable(seed: u64, count: u32) -> Cluster {
    let mut cluster = Cluster::new(seed, count);
    cluster.start_all();
    cluster.run_until(5000, Cluster::is_whole).unwrap();
    let phase = cluster.random.below(DETECTION_MS);
    cluster.run(2 * DETECTION_MS + phase);
    cluster
}

fn cut(cluster: &mut Cluster, directions: &[(u32, u32)]) {
    let directions = directions.iter();
    let directions = directions.map(|(from, to)| (NodeId(*from), NodeId(*to)));
    cluster.cut.extend(directions);
}

/// The nodes that are missing from the latest view of any node.
fn evicted(cluster: &Cluster) -> Vec<u32> {
    let nodes = || cluster.nodes.keys().map(|node| node.0);
    let views = nodes().filter_map(|node| cluster.core(node).state().value());
    let view = views.max_by_key(|view| view.id.number).unwrap();
    let missing = nodes().filter(|node| view.member(NodeId(*node)).is_none());
    missing.collect()
}

#[test]
fn a_node_with_two_failed_links_goes_alone_whatever_its_id() {
    for count in 3..=5 {
        let triples = (1..=count).flat_map(|bad| {
            let pairs = (1..=count).flat_map(move |a| (a + 1..=count).map(move |b| (bad, a, b)));
            pairs.filter(|(bad, a, b)| bad != a && bad != b)
        });
        for (seed, (bad, a, b)) in (0..).zip(triples) {
            let mut cluster = stable(seed, count);
            // Deaf or mute, and the second link may fail almost a detection time after the first.
            let direction = |other| [(other, bad), (bad, other)][seed as usize % 2];
            cut(&mut cluster, &[direction(a)]);
            cluster.run(seed % 3 * 450);
            cut(&mut cluster, &[direction(b)]);
            cluster.run(3 * DETECTION_MS);
            assert_eq!(evicted(&cluster), [bad], "{count} nodes, {a} and {b}");
        }
    }
}

#[test]
fn a_node_that_loses_packets_with_all_peers_never_costs_a_healthy_one() {
    for seed in 0..36 {
        let (count, percent) = (3 + seed as u32 % 3, [70, 80, 90][seed as usize / 3 % 3]);
        let mut cluster = stable(seed, count);
        for other in (2..=count).map(NodeId) {
            let direction = [(other, NodeId(1)), (NodeId(1), other)][seed as usize % 2];
            cluster.lossy_to.insert(direction, percent);
        }
        cluster.run_until(60 * DETECTION_MS, |cluster| !evicted(cluster).is_empty());
        cluster.run(2 * DETECTION_MS);
        assert_eq!(evicted(&cluster), [1], "seed {seed}");
    }
}

#[test]
fn a_single_failed_link_costs_its_higher_end_unless_it_recovers() {
    let mut cluster = stable(1, 3);
    cut(&mut cluster, &[(1, 2), (2, 1)]);
    cluster.run(DETECTION_MS * 3 / 2);
    cluster.cut.clear();
    cluster.run(10 * DETECTION_MS);
    assert!(evicted(&cluster).is_empty());
    cut(&mut cluster, &[(1, 2), (2, 1)]);
    cluster.run(3 * DETECTION_MS);
    assert_eq!(evicted(&cluster), [2]);
}

#[test]
fn a_view_is_proposed_when_its_lowest_member_expects_a_better_one() {
    let mut cluster = stable(1, 5);
    // n1 cannot know that n3 and n5 do not reach each other.
    cut(&mut cluster, &[(3, 1), (5, 1), (3, 5)]);
    cluster.run(4 * DETECTION_MS);
    assert_eq!(evicted(&cluster), [3, 5]);
}

#[test]
fn random_failed_links_leave_a_largest_connected_majority() {
    for seed in 0..30 {
        let count = 4 + seed as u32 % 3;
        let mut cluster = stable(seed, count);
        let mut draw = || 1 + cluster.random.below(count.into()) as u32;
        let links: Vec<(u32, u32)> = (0..1 + seed % 5).map(|_| (draw(), draw())).collect();
        cut(&mut cluster, &links);
        let is_connected = |set: &u32| {
            let has = |node: &u32| set >> (node - 1) & 1 == 1;
            !links.iter().any(|(a, b)| a != b && has(a) && has(b))
        };
        let sets = (0..1 << count).filter(is_connected);
        let largest = sets.map(u32::count_ones).max().unwrap();
        cluster.run(7 * DETECTION_MS);
        let expected = if largest > count / 2 { largest } else { count };
        let kept = count - evicted(&cluster).len() as u32;
        assert_eq!(kept, expected, "seed {seed}: {links:?}");
    }
}

#[test]
fn a_deaf_node_is_evicted_as_soon_as_a_dead_one() {
    for deaf in 1..=3 {
        let mut cluster = super::scenarios::whole(3);
        cluster.run(DETECTION_MS);
        let others = Vec::from_iter((1..=3).filter(|node| *node != deaf));
        cluster.cut = others
            .iter()
            .map(|node| (NodeId(*node), NodeId(deaf)))
            .collect();
        let is_evicted = |it: &Cluster| super::ties::members(it, others[0]) == others;
        assert!(
            cluster
                .run_until(DETECTION_MS * 5 / 4, is_evicted)
                .is_some(),
            "n{deaf}"
        );
    }
}
