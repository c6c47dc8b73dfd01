// SPDX-License-Identifier: GPL-2.0-only
//! Two transports, without the layers above them.

use super::*;
use crate::Effect;
use crate::KeyNews;
use crate::ViewId;
use crate::env::ActiveConfig;
use crate::fixture::*;

const VIEW: ViewId = ViewId { number: 1, tag: 1 };
const CONTROL: Message = Message::Commit { id: VIEW };
const GROUP: Message = Message::Stable {
    view: VIEW,
    stable: 1,
};

/// Node 1 sends, and node 2 receives.
struct End(ActiveConfig, Transport);

impl End {
    fn pair() -> [Self; 2] {
        [1, 2].map(|id| Self(config(id), Transport::new(config(id).at(START))))
    }

    fn send(&mut self, message: Message) -> Vec<Vec<u8>> {
        let mut packets = Vec::new();
        for effect in capture(|out| self.1.send(NodeId(2), message, out)).1 {
            if let Effect::Send { bytes, .. } = effect {
                packets.push(bytes);
            }
        }
        packets
    }

    fn receive(&mut self, packet: &[u8]) -> (Result<Received, Drop>, Vec<Effect>) {
        let (env, from) = (self.0.at(START), origin(1).at);
        capture(|out| Ok(self.1.receive(env, None, from, packet, out)?.1))
    }
}

#[test]
fn queued_group_messages_precede_a_control_message_and_arrive_once() {
    let [mut a, mut b] = End::pair();
    assert!(a.send(GROUP).is_empty());
    let packets = a.send(CONTROL);
    assert_eq!(b.receive(&packets[0]).0, Ok(Received::Current(GROUP)));
    assert_eq!(b.receive(&packets[1]).0, Ok(Received::Current(CONTROL)));
    assert_eq!(b.receive(&packets[1]).0, Err(Drop::Replayed));
}

#[test]
fn a_new_incarnation_discards_the_queue_and_is_a_rival_until_its_proof() {
    let [mut a, mut b] = End::pair();
    b.receive(&a.send(CONTROL)[0]).0.unwrap();
    let delayed = a.send(CONTROL);
    a.send(GROUP);
    a.0.advance_incarnation();
    a.1.restart(&a.0);
    assert_eq!(
        b.receive(&a.send(CONTROL)[0]).0,
        Ok(Received::Rival(CONTROL))
    );
    let old = Contact {
        is_proven: true,
        ..Contact::default()
    };
    for (echo, is_promoted) in [(Instant(1), false), (START, true)] {
        let beat = heartbeat(1, echo);
        let result = capture(|out| b.1.arbitrate(b.0.at(START), origin(1), &beat, old, out));
        assert_eq!(result.0, is_promoted);
    }
    assert_eq!(b.receive(&delayed[0]).0, Err(Drop::Retired));
}

#[test]
fn a_packet_with_the_prepared_key_proves_the_commit() {
    let [mut a, mut b] = End::pair();
    let keys = Keys::new("alpha", &[8; 32]);
    a.1.keyring_mut().prepare(START, keys.clone()).unwrap();
    capture(|out| a.1.activate_key(START, out));
    let packet = &a.send(CONTROL)[0];
    let rejected = Received::Undecryptable(Drop::Unauthenticated);
    assert_eq!(b.receive(packet).0, Ok(rejected));
    let news = vec![Effect::Key(KeyNews::InForce(keys.name()))];
    b.1.keyring_mut().prepare(START, keys).unwrap();
    assert_eq!(b.receive(packet), (Ok(Received::Current(CONTROL)), news));
}
