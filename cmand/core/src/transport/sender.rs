// SPDX-License-Identifier: GPL-2.0-only
//! The outgoing side of one local incarnation: queues, fragmentation and encryption.

use std::collections::BTreeMap;
use std::collections::VecDeque;
use std::mem::take;

use crate::Config;
use crate::Effect;
use crate::Endpoint;
use crate::Event;
use crate::Incarnation;
use crate::NodeId;
use crate::env::Output;
use crate::seal::DATAGRAM_LIMIT;
use crate::seal::HEADER;
use crate::seal::Header;
use crate::seal::Key;
use crate::seal::Keys;
use crate::seal::SMALLEST;
use crate::seal::TAG;
use crate::wire::Message;
use crate::wire::PREFIX;
use crate::wire::pieces;

type Destination = (NodeId, Endpoint);

#[derive(Debug)]
pub(crate) struct Sender {
    node: NodeId,
    incarnation: Incarnation,
    keys: Keys,
    /// Derived from `keys` for this incarnation.
    key: Key,
    /// The nonce of the last packet. It never repeats in an incarnation, even across keys.
    packets: u64,
    /// Identifies the fragments of one message.
    message_id: u32,
    /// Group messages that wait to be packed.
    outbox: BTreeMap<NodeId, Vec<Message>>,
    loopback: VecDeque<Message>,
}

impl Sender {
    pub(super) fn new(config: &Config, keys: Keys) -> Self {
        Self {
            node: config.node,
            incarnation: config.incarnation,
            key: keys.key(config.node, config.incarnation),
            keys,
            packets: 0,
            message_id: 0,
            outbox: BTreeMap::new(),
            loopback: VecDeque::new(),
        }
    }

    /// The sender of the next incarnation, which must not send what this one has queued.
    pub(super) fn successor(&self, config: &Config) -> Self {
        assert_ne!(config.incarnation, self.incarnation, "nonces never repeat");
        Self {
            message_id: self.message_id,
            ..Self::new(config, self.keys.clone())
        }
    }

    pub(super) fn rekey(&mut self, keys: &Keys) {
        (self.key, self.keys) = (keys.key(self.node, self.incarnation), keys.clone());
    }

    pub(crate) fn packets(&self) -> u64 {
        self.packets
    }

    pub(crate) fn needs_flush(&self) -> bool {
        !self.outbox.is_empty()
    }

    /// Queues a group message or a message to this node. Returns any other message.
    pub(super) fn enqueue(&mut self, to: NodeId, message: Message) -> Option<Message> {
        if to == self.node {
            self.loopback.push_back(message);
        } else if message.is_of_a_group() {
            self.outbox.entry(to).or_default().push(message);
        } else {
            return Some(message);
        }
        None
    }

    pub(super) fn take_outbox(&mut self) -> BTreeMap<NodeId, Vec<Message>> {
        take(&mut self.outbox)
    }

    pub(super) fn next_loopback(&mut self) -> Option<Message> {
        self.loopback.pop_front()
    }

    /// Sends a control message. Membership must not depend on the path MTU, so only heartbeats,
    /// which probe it, use large packets.
    pub(super) fn send(&mut self, to: Destination, message: &Message, out: &mut Output) {
        let is_probe = matches!(message, Message::Heartbeat(_));
        let mtu = if is_probe { DATAGRAM_LIMIT } else { SMALLEST };
        self.seal(None, to, message, mtu, out);
    }

    /// Sends a control message with an inactive key.
    pub(super) fn send_with(
        &mut self,
        keys: &Keys,
        to: Destination,
        message: &Message,
        out: &mut Output,
    ) {
        let key = keys.key(self.node, self.incarnation);
        self.seal(Some(&key), to, message, SMALLEST, out);
    }

    /// Sends group messages in as few datagrams of at most `mtu` bytes as possible.
    pub(super) fn pack(
        &mut self,
        to: Destination,
        batch: Vec<Message>,
        mtu: usize,
        out: &mut Output,
    ) {
        for message in crate::wire::pack(batch, mtu - HEADER - TAG - PREFIX) {
            self.seal(None, to, &message, mtu, out);
        }
    }

    fn seal(
        &mut self,
        other_key: Option<&Key>,
        (to, at): Destination,
        message: &Message,
        mtu: usize,
        out: &mut Output,
    ) {
        let key = other_key.unwrap_or(&self.key);
        self.message_id = self.message_id.wrapping_add(1);
        for body in pieces(self.message_id, &message.encode(), mtu - HEADER - TAG) {
            self.packets += 1;
            let header = Header {
                from: self.node,
                to,
                incarnation: self.incarnation,
                counter: self.packets,
                link: at.link,
            };
            let bytes = self.keys.seal(key, &header, &body);
            out.count(&Event::PacketSent);
            out.push(Effect::Send { to: at, bytes });
        }
    }
}
