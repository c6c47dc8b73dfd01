// SPDX-License-Identifier: GPL-2.0-only
//! Messages of another node's groupd, to a groupd with one group member.

use cmand_core::BootId;
use cmand_core::GroupView;
use cmand_core::Incarnation;
use cmand_core::Member;
use cmand_core::View;
use groupd_core::ClientId;
use groupd_core::Groupd;
use groupd_core::Instant;
use groupd_core::NodeId;
use groupd_core::Reachability;
use groupd_core::Service;
use groupd_core::wire::Epoch;
use groupd_core::wire::Hello;
use groupd_core::wire::Operation;
use groupd_core::wire::Packet;
use groupd_core::wire::Record;
use sim::groupd::host;
use sim::groupd::host::Recorder;

use crate::groupd_requests::check;
use crate::groupd_requests::step;
use crate::input::Input;

const NODES: [NodeId; 2] = [NodeId(1), NodeId(2)];

/// Each step is a byte and a message. After an even byte, the local messages are delivered first.
///
/// # Panics
/// A fault was found.
pub fn run(data: &[u8]) {
    let (mut input, mut host, now, client) =
        (Input(data), Recorder::default(), Instant(0), ClientId(0));
    let mut core = Groupd::new(NODES[0], host::cluster(2), &mut host);
    let members = NODES
        .map(|node| Member {
            node,
            incarnation: Incarnation(1),
            boot: BootId([1; 16]),
        })
        .into();
    core.handle_view(
        now,
        View {
            number: 1,
            tag: 0,
            members,
            joined: vec![],
            departed: vec![],
            quorate: true,
        },
        &mut host,
    );
    let (group, joined, departed, lost) = Default::default();
    core.handle_group(GroupView {
        group,
        number: 1,
        view: 1,
        members: NODES.into(),
        joined,
        departed,
        lost,
    });
    core.handle_poll(now, Reachability::new(), &mut host);
    core.connect(client, Service::Cpg);
    let mut request = host::join(b"g", 1);
    while let Some(order) = input.byte() {
        let _ = core.handle_request(client, Service::Cpg, &request, &mut host);
        request = host::mcast(b"own");
        core.advance(now, &mut host);
        if order % 2 == 0 {
            for message in std::mem::take(&mut host.messages) {
                core.handle_message(now, NODES[0], &message, &mut host);
            }
        }
        core.handle_message(now, NODES[1], input.bytes(), &mut host);
    }
    check(&host);
}

/// A hello, a record and a withdrawal, for each kind of record with a body.
#[must_use]
pub fn seeds() -> Vec<Vec<u8>> {
    let seed = |operation| {
        let epoch = Epoch {
            view: 1,
            group: 1,
            withdrawals: 0,
        };
        let hello = Hello {
            protocol: 3,
            ring: 1,
            previous: None,
            processes: vec![(1, b"g".to_vec())],
            has_been_quorate: false,
        };
        let record = Record {
            pid: 1,
            group: b"g",
            operation,
        }
        .encode();
        let packets = [
            Packet::Hello(hello),
            Packet::Data(&record),
            Packet::Withdraw,
        ];
        packets
            .map(|packet| step(0, &packet.encode(epoch)))
            .concat()
    };
    let fragment = Operation::Fragment {
        total: 2,
        position: 1,
        payload: b"x",
    };
    [
        Operation::Send(b"ping?"),
        fragment,
        Operation::Lagging(true),
        Operation::Kill(NODES[0]),
    ]
    .map(seed)
    .into()
}
