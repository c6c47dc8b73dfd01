// SPDX-License-Identifier: GPL-2.0-only
//! Node 1 connects, node 2 accepts; what each reads comes in pieces of any size.

use super::*;
use crate::lockcore::members::NodeId;
use crate::lockcore::secure::host::Host;
use crate::lockcore::secure::{Extensions, Key, NodeIncarnation, Side, NONCE_LEN};
use crate::lockcore::wire::header::{Command, Header};

fn session(side: Side, key: u8) -> Session<Host> {
    let identity = |node| NodeIncarnation {
        node: NodeId(node),
        incarnation: 7,
    };
    let (own, peer) = match side {
        Side::Connector => (identity(1), identity(2)),
        Side::Acceptor => (identity(2), identity(1)),
    };
    let nonce = [key ^ own.node.0 as u8; NONCE_LEN];
    Session::new(side, own, peer, Key::new([key; 32]), &nonce)
}

fn packet(length: usize, fill: u8) -> Vec<u8> {
    let header = Header::new(Command::Message, 1, NodeId(1), length);
    let mut packet = header.encode().to_vec();
    packet.resize(length, fill);
    packet
}

/// An end with what it has heard and said.
struct End {
    incoming: Incoming<Host>,
    outgoing: Option<Outgoing<Host>>,
    said: Vec<u8>,
    packets: Vec<Vec<u8>>,
}

impl End {
    fn new(side: Side, key: u8) -> Self {
        Self::announcing(side, key, Extensions::NONE)
    }

    fn announcing(side: Side, key: u8, extensions: Extensions) -> Self {
        let mut end = End {
            incoming: Incoming::greeting(session(side, key).announcing(extensions)),
            outgoing: None,
            said: Vec::new(),
            packets: Vec::new(),
        };
        let mut out = [0; PREFACE_MAX];
        let len = end.incoming.preface(&mut out);
        end.said.extend(&out[..len]);
        end
    }

    fn hear(&mut self, mut stream: &[u8], size: usize) -> Result<(), Ended> {
        while !stream.is_empty() {
            let space = self.incoming.space();
            let count = size.min(stream.len()).min(space.len());
            assert!(count > 0, "no room");
            space[..count].copy_from_slice(&stream[..count]);
            self.incoming.filled(count);
            stream = &stream[count..];
            if self.incoming.is_greeting() {
                let mut out = [0; PREFACE_MAX];
                let (greeted, len) = self.incoming.greet(&mut out)?;
                self.said.extend(&out[..len]);
                if let Greeted::Proven(outgoing) = greeted {
                    self.outgoing = Some(outgoing);
                }
            }
            while let Some(packet) = self.incoming.next_packet()? {
                self.packets.push(packet.to_vec());
            }
        }
        Ok(())
    }

    fn says(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.said)
    }

    fn seal(&mut self, plain: &[u8]) -> Vec<u8> {
        let mut out = vec![0; Outgoing::<Host>::room_for(plain.len())];
        let outgoing = self.outgoing.as_mut().expect("proven");
        let len = outgoing.write(&mut plain.to_vec(), &mut out).unwrap();
        out[..len].to_vec()
    }
}

#[test]
fn packets_come_out_as_they_went_in_whatever_the_pieces() {
    let packets: Vec<Vec<u8>> = [16, 4096, 17, 88, 4096, 4095, 4096, 4096, 112, 16]
        .into_iter()
        .enumerate()
        .map(|(n, length)| packet(length, n as u8))
        .collect();
    let sizes = [1, 7, 20, 72, 92, 93, 1000, 4096, 100_000];
    let cases = [Extensions::NONE, COMPRESSION].map(|both| sizes.map(|size| (both, size)));
    for (both, size) in cases.concat() {
        let mut one = End::announcing(Side::Connector, 5, both);
        let mut two = End::announcing(Side::Acceptor, 5, both);
        two.hear(&one.says(), size).unwrap();
        one.hear(&two.says(), size).unwrap();
        // The first data follows the proof at once.
        let stream = [one.says(), one.seal(&packets.concat())].concat();
        two.hear(&stream, size).unwrap();
        assert_eq!(two.packets, packets, "pieces of {size}");
        let back = two.seal(&packets.concat());
        one.hear(&back, size).unwrap();
        assert_eq!(one.packets, packets, "pieces of {size}");
    }
}

#[test]
fn packets_are_compressed_only_if_both_ends_announce_it() {
    let (none, later) = (Extensions::NONE, Extensions::from_raw(0x81));
    let packets = vec![packet(112, 7); 10];
    for (of_one, of_two, is_compressed) in [
        (none, COMPRESSION, false),
        (COMPRESSION, none, false),
        (COMPRESSION, later.without(COMPRESSION), false),
        (COMPRESSION, later, true),
    ] {
        let mut one = End::announcing(Side::Connector, 5, of_one);
        let mut two = End::announcing(Side::Acceptor, 5, of_two);
        two.hear(&one.says(), 100).unwrap();
        one.hear(&two.says(), 100).unwrap();
        two.hear(&one.says(), 100).unwrap();
        let sealed = one.seal(&packets.concat());
        assert_eq!(sealed.len() < 200, is_compressed, "{of_one:?} {of_two:?}");
        two.hear(&sealed, 100).unwrap();
        assert_eq!(two.packets, packets);
    }
}

#[test]
fn what_is_refused_is_over() {
    let mut two = End::new(Side::Acceptor, 5);
    let clear = packet(80, 0);
    assert_eq!(two.hear(&clear, 80), Err(Ended::Refused(Refusal::Clear)));
    assert!(two.incoming.space().is_empty());
    assert_eq!(two.incoming.next_packet(), Ok(None));
    assert_eq!(two.says(), [0_u8; 0]);
    let mut stranger = End::new(Side::Connector, 6);
    let mut two = End::new(Side::Acceptor, 5);
    two.hear(&stranger.says(), 100).unwrap();
    let heard = stranger.hear(&two.says(), 100);
    assert_eq!(heard, Err(Ended::Refused(Refusal::NotAuthentic)));
}

#[test]
fn impossible_packets_end_the_stream_though_they_are_authentic() {
    let mut one = End::new(Side::Connector, 5);
    let mut two = End::new(Side::Acceptor, 5);
    two.hear(&one.says(), 100).unwrap();
    one.hear(&two.says(), 100).unwrap();
    let mut bad = packet(80, 0);
    bad[12..14].copy_from_slice(&5_u16.to_le_bytes());
    let stream = [one.says(), one.seal(&bad)].concat();
    assert_eq!(two.hear(&stream, 1000), Err(Ended::Malformed));
}

#[test]
fn a_clear_stream_is_only_cut() {
    let mut incoming = Incoming::<Host>::clear().unwrap();
    assert!(!incoming.is_greeting());
    let packet = packet(88, 3);
    incoming.space()[..88].copy_from_slice(&packet);
    incoming.filled(88);
    assert_eq!(incoming.next_packet(), Ok(Some(&packet[..])));
}
