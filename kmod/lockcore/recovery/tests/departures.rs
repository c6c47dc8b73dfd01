// SPDX-License-Identifier: GPL-2.0-only
//! Members that do not answer, and members that depart without a clean leave.

use super::*;
use crate::lockcore::errno::ETIMEDOUT;

/// Runs the nodes, and drops the packets for which `is_lost(from, to, packets so far)` holds.
fn run(nodes: &mut [Node], until_ms: u64, is_lost: impl Fn(u32, u32, u32) -> bool) {
    let mut count = 0;
    for now_ms in (0..until_ms).step_by(5) {
        for at in 0..nodes.len() {
            let (from, node) = (nodes[at].id, &mut nodes[at]);
            node.recovery
                .handle_timeout(now_ms, &node.shards, &mut node.fx);
            for (to, packet) in core::mem::take(&mut node.fx.rcoms) {
                count += 1;
                if !is_lost(from, to, count) {
                    let Node {
                        recovery,
                        shards,
                        fx,
                        ..
                    } = &mut nodes[to as usize - 1];
                    recovery
                        .handle_packet(now_ms, NodeId(from), &packet, shards, fx)
                        .unwrap();
                }
            }
        }
    }
}

fn start_all(nodes: &mut [Node]) {
    let members = Vec::from_iter(nodes.iter().map(|node| node.id));
    for node in nodes {
        node.recovery.set_join_timeout(1000);
        node.fx.result = None;
        node.start(&members);
    }
}

#[test]
fn a_join_gives_up_whenever_a_link_fails_in_either_direction() {
    for link in [(1, 3), (3, 1), (2, 3), (3, 2)] {
        let mut timeouts = 0;
        for first_lost in 0..80 {
            let mut nodes = [1, 2, 3].map(Node::new);
            start_all(&mut nodes[..2]);
            recover(&mut nodes[..2]);
            start_all(&mut nodes);
            run(&mut nodes, 3000, |from, to, count| {
                (from, to) == link && count > first_lost
            });
            let results = nodes.each_ref().map(|node| node.fx.result);
            match results {
                [None | Some(0), None | Some(0), Some(ETIMEDOUT)] => timeouts += 1,
                _ => assert_eq!(results, [Some(0); 3], "{link:?} from {first_lost}"),
            }
        }
        assert!(timeouts > 5, "{link:?}: {timeouts}");
    }
}

#[test]
fn only_the_silence_of_an_established_member_is_reported_to_the_transport() {
    let mut nodes = [1, 2, 3].map(Node::new);
    start_all(&mut nodes[..2]);
    recover(&mut nodes[..2]);
    start_all(&mut nodes);
    run(&mut nodes, 20_000, |_, _, _| true);
    assert_eq!(
        nodes.map(|node| node.fx.tracked),
        [vec![2], vec![1], vec![]]
    );
}

#[test]
fn a_departure_without_the_promised_clean_leave_is_recovered() {
    for (promises, announces, expected) in [
        (true, false, &[(2, 2)][..]),
        (true, true, &[]),
        (false, false, &[]),
    ] {
        // With two members, node 2 has joined again before node 1 recovers.
        for members in [1, 2] {
            let mut nodes = [1, 2].map(Node::new);
            if promises {
                nodes[1].recovery = Recovery::new(NodeId(2), LVB_LEN, 0).with_clean_leaves();
            }
            nodes[0].recovery = Recovery::new(NodeId(1), LVB_LEN, 0).with_clean_leaves();
            start_all(&mut nodes);
            recover(&mut nodes);
            if announces {
                let leaver = &mut nodes[1];
                leaver.recovery.announce_clean_leave(&mut leaver.fx);
                recover(&mut nodes);
            }
            nodes[1] = Node::new(2);
            start_all(&mut nodes[..members]);
            recover(&mut nodes[..members]);
            assert_eq!(
                nodes[0].fx.failed, expected,
                "{promises} {announces} {members}"
            );
        }
    }
}

#[test]
fn a_member_without_extensions_replays_no_withdrawal_and_may_hide_its_own() {
    for (has_extensions, obstacle, failed) in [(false, Some(NodeId(2)), 1), (true, None, 0)] {
        let mut nodes = [1, 2].map(Node::new);
        nodes[0].recovery = Recovery::new(NodeId(1), LVB_LEN, 0).with_hidden_withdrawals();
        nodes[1].recovery = Recovery::new(NodeId(2), LVB_LEN, 0).with_hidden_withdrawals();
        if !has_extensions {
            nodes[1].recovery = Recovery::new(NodeId(2), LVB_LEN, 0).without_extensions();
        }
        start_all(&mut nodes);
        recover(&mut nodes);
        assert_eq!(nodes[0].recovery.member_without_replay(), obstacle);
        if has_extensions {
            let leaver = &mut nodes[1];
            leaver.recovery.announce_clean_leave(&mut leaver.fx);
            recover(&mut nodes);
        }
        start_all(&mut nodes[..1]);
        recover(&mut nodes[..1]);
        assert_eq!(nodes[0].fx.failed.len(), failed);
        assert_eq!(nodes[0].recovery.member_without_replay(), None);
    }
}
