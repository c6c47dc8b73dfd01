// SPDX-License-Identifier: GPL-2.0-only
//! Packets of programs and messages of another node, to a replica of the group services.

use cmand_core::GroupView;
use conclave_services::Registry;
use conclave_services::protocol::PACKET_LIMIT;
use conclave_services::protocol::ToDaemon;
use conclave_services::protocol::ToProgram;
use conclave_services::protocol::decode;
use conclave_services::protocol::encode;
use conclave_services::transaction::Record;
use groupd_core::NodeId;
use groupd_core::programs::Message;
use groupd_core::programs::Programs;

use crate::groupd_requests::step;
use crate::input::Input;

const LOCAL: NodeId = NodeId(1);
const PEER: NodeId = NodeId(2);

/// Each step is a source and its bytes: 0 to 2 are programs, and 3 is the node that has the state.
///
/// # Panics
/// A fault was found.
pub fn run(data: &[u8]) {
    let (mut input, mut core) = (Input(data), Programs::new(LOCAL));
    let (group, departed, lost) = Default::default();
    let (members, joined) = (vec![LOCAL, PEER], vec![LOCAL]);
    let view = GroupView {
        group,
        number: 1,
        view: 1,
        members,
        joined,
        departed,
        lost,
    };
    core.handle_quorum(true);
    assert_eq!(core.handle_group(&view), Ok(()));
    let clients: Vec<_> = (0..3).flat_map(|pid| core.connect(pid, true)).collect();
    while let Some(source) = input.byte() {
        let bytes = input.bytes();
        // The library decodes these.
        let _ = (decode::<ToProgram<'_>>(bytes), decode::<Record>(bytes));
        match clients.get(usize::from(source % 4)) {
            Some(client) if bytes.is_empty() => core.disconnect(*client),
            Some(client) => core.handle_packet(*client, bytes),
            None if core.handle_message(PEER, bytes).is_err() => return,
            None => {}
        }
        while let Some(message) = core.next_message() {
            assert!(message.len() <= cmand_core::PAYLOAD_LIMIT);
            assert_eq!(core.handle_message(LOCAL, &message), Ok(()));
        }
        while let Some(client) = core.next_ready() {
            core.flush(client, |packet| {
                assert!(packet.len() <= PACKET_LIMIT && decode::<ToProgram<'_>>(packet).is_ok());
                assert!(
                    !crate::is_planted() || !packet.ends_with(b"ping!"),
                    "planted: a message"
                );
                true
            });
        }
    }
    if let Some(snapshot) = core.registry().map(encode) {
        assert_eq!(
            decode(&snapshot).map(|copy: Registry| encode(&copy)),
            Ok(snapshot)
        );
    }
}

/// For each service: a snapshot, two joins, its requests from both members, and a failure.
#[must_use]
pub fn seeds() -> Vec<Vec<u8>> {
    let requests: [&[&[u8]]; 7] = [
        &[b"\x05ping?"],
        &[b""],
        &[b"\0\x01q", b"\x01\x01\x01", b"\x02\x02"],
        &[
            b"\x07\0\x02\x01a\x01b\0",
            b"\x07\x01\x01",
            b"\x07\x03",
            b"\x08\x02\x01\x01a\0",
        ],
        &[b"\0\x01t", b"\x02\x01t\x01x", b"\x01\x01t"],
        &[b"\0\x01x", b"\x01", b"\x02\x01", b"\x03"],
        &[b"\0\x01k\x01v", b"\x02\x01k", b"\x03", b"\x01\x01k"],
    ];
    let content = &encode(&Registry::default());
    let snapshot = encode(&Message::Snapshot {
        view: 1,
        index: 0,
        count: 1,
        content,
    });
    let seed = |(kind, requests): (u8, &[&[u8]])| {
        let join = |source| step(source, &[0, kind, 1, b'g', 2, 1, b'a' + source]);
        let mut steps = vec![step(3, &snapshot), join(0), join(1)];
        for request in requests {
            steps.extend([0, 1].map(|source| step(source, &encode(&ToDaemon::Call(request)))));
        }
        [steps.concat(), step(0, &[])].concat()
    };
    (0..).zip(requests).map(seed).collect()
}
