// SPDX-License-Identifier: GPL-2.0-only
//! A steady flow of remote operations allocates nothing, from one shard over the conversation,
//! compression and framing to the other one and back.

use crate::support::shard::Sink;
use crate::support::{members, name};
use dlm_core::lockcore::flags::LockFlags;
use dlm_core::lockcore::framer::Framer;
use dlm_core::lockcore::lkb::LockId;
use dlm_core::lockcore::members::NodeId;
use dlm_core::lockcore::mode::Mode;
use dlm_core::lockcore::name::ResourceName;
use dlm_core::lockcore::peer::{Peer, PeerEffects};
use dlm_core::lockcore::shard::{Config, Request, Shard};
use dlm_core::lockcore::wire::compress::Compressor;
use dlm_core::lockcore::wire::header::ack;
use dlm_core::lockcore::wire::message::Message;
use dlm_core::platform::fail;

/// Operations under way at once.
const DEPTH: usize = 64;

#[derive(Default)]
struct Wire(Vec<u8>);

impl PeerEffects for Wire {
    fn transmit(&mut self, packet: &[u8]) {
        self.0.extend_from_slice(packet);
    }

    fn closed(&mut self) {}
}

/// One of nodes 1 and 2.
struct Node {
    own: NodeId,
    shard: Shard<u32>,
    sink: Sink,
    peer: Peer,
    wire: Wire,
    compressor: Compressor,
    framer: Framer,
}

impl Node {
    fn new(own: u32) -> Self {
        let config = Config {
            shard: 0,
            shard_bits: 0,
            lvb_len: 8,
            toss_ms: 1000,
        };
        let other = NodeId(3 - own);
        let mut node = Self {
            own: NodeId(own),
            shard: Shard::new(config, members(own, &[1, 2])).unwrap(),
            sink: Sink::default(),
            peer: Peer::new(NodeId(own), other),
            wire: Wire::default(),
            compressor: Compressor::default(),
            framer: Framer::compressed().unwrap(),
        };
        node.shard.enable();
        let _ = node.shard.drain_saved(0, 1, &mut node.sink);
        node.peer.member_added(0);
        node.peer.connected(0, &mut node.wire);
        // Nothing is sent before the other node has shown its version.
        assert_eq!(node.peer.receive(0, &ack(other, 0), &mut node.wire), None);
        node
    }

    fn request(&mut self, name: &ResourceName, mode: Mode) -> LockId {
        let request = Request {
            lvb: None,
            ..crate::support::shard::asking(mode, LockFlags::NONE, 1)
        };
        self.shard
            .request(0, name, request, &mut self.sink)
            .unwrap()
    }

    /// Sends all that the shard has said, and has the other node handle it.
    fn send_to(&mut self, other: &mut Node) {
        for (_, message, _) in self.sink.sent.drain(..) {
            let packet = message.encode(7, self.own).parts().concat();
            self.peer.send(0, &packet, true, &mut self.wire).unwrap();
        }
        let mut bytes = std::mem::take(&mut self.wire.0);
        let len = self.compressor.compress(&mut bytes).unwrap();
        other.framer.space()[..len].copy_from_slice(&bytes[..len]);
        other.framer.filled(len);
        while let Some(packet) = other.framer.next_packet().unwrap() {
            if let Some(inner) = other.peer.receive(0, packet, &mut other.wire) {
                let message = Message::decode(inner).unwrap();
                let _ = other.shard.receive(0, self.own, &message, &mut other.sink);
            }
        }
    }
}

fn settle(one: &mut Node, two: &mut Node) {
    while !one.sink.sent.is_empty() || !two.sink.sent.is_empty() {
        one.send_to(two);
        two.send_to(one);
    }
}

#[test]
fn remote_locks_and_unlocks_need_no_memory_once_they_flow() {
    let (mut master, mut holder) = (Node::new(1), Node::new(2));
    let names: Vec<ResourceName> = (0..DEPTH).map(name).collect();
    // A lock on each node keeps the resources.
    for name in &names {
        master.request(name, Mode::Nl);
        settle(&mut master, &mut holder);
        holder.request(name, Mode::Nl);
    }
    let refused = fail::count();
    for round in 0..20 {
        settle(&mut master, &mut holder);
        holder.sink.told.clear();
        fail::after((round >= 10).then_some(0));
        let locks = names.iter().map(|name| holder.request(name, Mode::Ex));
        let locks: Vec<_> = locks.collect();
        assert_eq!(
            holder.sink.sent.len(),
            DEPTH,
            "the master is the other node"
        );
        settle(&mut master, &mut holder);
        for id in locks {
            let (shard, sink) = (&mut holder.shard, &mut holder.sink);
            let unlocked = shard.unlock(0, id, LockFlags::NONE, None, |_| {}, sink);
            unlocked.unwrap();
        }
        settle(&mut master, &mut holder);
        assert_eq!(holder.sink.told.len(), 2 * DEPTH, "round {round}");
    }
    fail::after(None);
    assert_eq!(fail::count(), refused);
}
