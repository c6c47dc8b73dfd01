// SPDX-License-Identifier: GPL-2.0-only
//! Several victims at once, and nodes that nobody can fence.

use super::operations::PARALLEL_LIMIT;
use super::*;

const N4: NodeId = NodeId(4);

/// Nodes that are members, of which n1 has a fence daemon; those from 3 on fail together.
fn rack(nodes: u32, failed: u32, devices: &[(u32, &[u32])]) -> Bus {
    let mut bus = Bus::new();
    bus.nodes = nodes;
    let devices = devices.iter();
    bus.devices = devices
        .map(|(node, devices)| (NodeId(*node), devices.iter().copied().collect()))
        .collect();
    let all: Vec<u32> = (1..=nodes).collect();
    bus.cluster_join(&all);
    bus.daemon_join(1);
    bus.run();
    let gone = (3..3 + failed).map(|node| bus.cluster.remove(&NodeId(node)).unwrap());
    let gone = gone.collect();
    bus.cluster_view(gone);
    bus
}

#[test]
fn victims_without_a_common_device_are_fenced_at_the_same_time() {
    let devices: &[(u32, &[u32])] = &[(3, &[1, 2]), (4, &[2, 3]), (5, &[4])];
    let mut bus = rack(9, 3, devices);
    let n5 = NodeId(5);
    assert_eq!(bus.fenced, [(N1, N3), (N1, n5)], "n4 shares one with n3");
    // The end of one run says nothing of another victim.
    let run = bus.runs[&(N1, N3)];
    bus.agent_run(N1, n5, run, true);
    assert!(bus.pending.is_empty());
    bus.agent(N1, n5, true);
    bus.run();
    assert_eq!(bus.victims(N1), [N3, N4]);
    assert_eq!(bus.fenced.len(), 2);
    // One that failed pauses, and the device is free for the other one.
    bus.agent(N1, N3, false);
    bus.run();
    assert_eq!(bus.fenced[2..], [(N1, N4)]);
    bus.advance(RETRY_DELAY_MS);
    assert_eq!(bus.fenced.len(), 3);
    bus.agent(N1, N4, true);
    bus.run();
    assert_eq!(bus.victims(N1), [N3]);
    assert_eq!(bus.fenced[3..], [(N1, N3)]);
}

#[test]
fn not_more_are_fenced_at_once_than_there_is_memory_for() {
    let mut bus = rack(40, 12, &[]);
    assert_eq!(bus.fenced.len(), PARALLEL_LIMIT);
    bus.agent(N1, N4, true);
    bus.run();
    assert_eq!(bus.fenced.len(), PARALLEL_LIMIT + 1);
    for (_, victim) in bus.fenced.clone() {
        bus.agent(N1, victim, true);
    }
    bus.run();
    for (_, victim) in bus.fenced.clone() {
        bus.agent(N1, victim, true);
    }
    bus.run();
    assert_eq!(bus.victims(N1), []);
    assert_eq!(bus.fenced.len(), 12, "each once");
}

#[test]
fn a_node_that_nobody_can_fence_is_trusted_only_while_it_was_never_seen() {
    let mut bus = Bus::new();
    bus.clean_start = false;
    bus.undefined = BTreeSet::from([N2, N3]);
    bus.nodes = 4;
    bus.cluster_join(&[1, 2]);
    bus.daemon_join(1);
    bus.run();
    assert_eq!(bus.victims(N1), [N4], "n3 has no method");
    bus.kill(2);
    assert_eq!(bus.victims(N1), [N2, N4], "n2 was seen, and may write");
}
