// SPDX-License-Identifier: GPL-2.0-only
//! The directory rebuild and the barriers, with and without [`rcom::STREAMS`].

use super::*;

const NAMES: u32 = 20_000;

/// Node 1 masters all names, and node 2 has just been started to join it.
fn joining(shard_bits: [u32; 2], missing: u32) -> [Node; 2] {
    let [mut master, mut new] = [0, 1].map(|at| Node::with_shards(at as u32 + 1, shard_bits[at]));
    new.recovery = Recovery::new(NodeId(2), LVB_LEN, 0).without(missing);
    master.start(&[1]);
    recover(core::slice::from_mut(&mut master));
    for number in 0..NAMES {
        let name = format!("{number:24x}");
        let name = HashedName::new(name.as_bytes()).unwrap();
        let args = Request {
            mode: Mode::Ex as i32,
            flags: LockFlags::NONE,
            pid: 1,
            user: false,
            wants_blocking: false,
            lvb: None,
            owner: 1,
        };
        let index = shard::Config::shard_of_hash(name.hash(), shard_bits[0]) as usize;
        master
            .shards
            .with(index, |shard, fx| shard.request(0, name, args, fx))
            .unwrap();
    }
    [master, new].map(|mut node| {
        node.start(&[1, 2]);
        node
    })
}

fn assert_complete(node: &Node) {
    let records = (0..node.shards.count()).map(|index| {
        node.shards
            .with(index, |shard, _| shard.counts().records as usize)
    });
    let kept =
        (0..NAMES).filter(|number| name_hash(format!("{number:24x}").as_bytes()) >> 16 & 1 == 1);
    assert_eq!(records.sum::<usize>(), kept.count());
}

#[test]
fn every_name_arrives_whatever_the_shards_and_the_release() {
    for shard_bits in [[0, 3], [3, 1], [4, 4]] {
        for (missing, bytes) in [(0, 1..10), (rcom::STREAMS, 25..29)] {
            let mut nodes = joining(shard_bits, missing);
            fail::one_in(50, 1 << 40);
            recover(&mut nodes);
            fail::after(None);
            assert_complete(&nodes[1]);
            let replies = nodes[0]
                .fx
                .history
                .iter()
                .filter(|(kind, _)| *kind == RcomKind::NamesReply);
            let each = replies.map(|(_, len)| len).sum::<usize>() / (NAMES as usize / 2);
            assert!(bytes.contains(&each), "{each} bytes for a name");
        }
    }
}

#[test]
fn a_recovery_waits_for_no_timer() {
    for (missing, expected) in [(0, State::Running), (rcom::STREAMS, State::Recovering)] {
        let mut nodes = joining([4, 1], missing);
        for from in (0..2).cycle().take(2000) {
            step(&mut nodes[from], 1);
            for (_, packet) in core::mem::take(&mut nodes[from].fx.rcoms) {
                let Node {
                    recovery,
                    shards,
                    fx,
                    ..
                } = &mut nodes[1 - from];
                recovery
                    .handle_packet(0, NodeId(from as u32 + 1), &packet, shards, fx)
                    .unwrap();
            }
        }
        assert_eq!(nodes.map(|node| node.recovery.state()), [expected; 2]);
    }
}
