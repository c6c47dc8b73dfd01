// SPDX-License-Identifier: GPL-2.0-only
//! Golden bytes of every message, and bytes that are none.

use proptest::prelude::*;

use super::*;
use crate::endpoint::LinkSet;

fn member(node: u32) -> Member {
    Member {
        node: NodeId(node),
        incarnation: Incarnation(0x0102_0304_0506_0708),
        boot: BootId([0xbb; 16]),
    }
}

fn value() -> Value {
    Value {
        id: ViewId {
            number: 6,
            tag: 0x66,
        },
        base: Some(ViewId {
            number: 5,
            tag: 0x55,
        }),
        flush: 17,
        quorate: true,
        takes: None,
        members: vec![(member(1), false), (member(3), true)],
        departed: vec![(member(2), Fate::Left)],
        groups: crate::groups::Groups::default().encode(),
    }
}

/// A view that fencing made possible.
fn after_a_tie() -> Value {
    let fencing = Fencing {
        by: NodeId(1),
        at: 0x6000_0000,
        method: Some(2),
    };
    let by_an_operator = Fencing {
        method: None,
        ..fencing
    };
    Value {
        members: vec![(member(1), false)],
        departed: vec![
            (member(2), Fate::Fenced(fencing)),
            (member(3), Fate::Fenced(by_an_operator)),
            (member(4), Fate::Failed),
        ],
        ..value()
    }
}

fn ballot() -> Ballot {
    Ballot {
        round: 9,
        proposer: NodeIdOrNone(1),
    }
}

const VIEW: ViewId = ViewId {
    number: 5,
    tag: 0x55,
};

fn heartbeat(links: Option<HeardOn>) -> Heartbeat {
    Heartbeat {
        boot: BootId([0xbb; 16]),
        config: 0xc0,
        time: 1000,
        echo: (Incarnation(7), 900),
        view: Some(VIEW),
        quorate: true,
        stopped: false,
        founds: true,
        waives: false,
        member: false,
        blocked: true,
        joining: false,
        round: 9,
        heard: vec![NodeId(2), NodeId(3)],
        received: 18,
        stable: 17,
        unanswered_ms: 1200,
        silent: 4,
        dead: 2,
        largest: 1400,
        links,
        protocol: 2,
        lacks_module: true,
        later: vec![0xab],
        padding: 3,
    }
}

/// One of every kind.
fn messages() -> Vec<Message> {
    let view = VIEW;
    let chunk = Chunk {
        more: true,
        bytes: (*b"abc").into(),
    };
    let entry = Entry {
        sequence: 18,
        sender: NodeId(3),
        number: 4,
        chunk: chunk.clone(),
    };
    vec![
        Message::Heartbeat(heartbeat(None)),
        Message::Propose {
            ballot: ballot(),
            base: None,
            members: vec![member(1)],
        },
        Message::Promise {
            open: None,
            ballot: ballot(),
            base: Some(view),
            received: 18,
            floor: 5,
            pending: Some((Ballot::default(), value())),
        },
        Message::Reject {
            ballot: ballot(),
            promised: Ballot::default(),
        },
        Message::Accept {
            ballot: ballot(),
            value: value(),
        },
        Message::Accepted { ballot: ballot() },
        Message::Commit { id: view },
        Message::Submit {
            view,
            number: 4,
            chunks: vec![chunk.clone(), chunk],
            received: 18,
            highest: 19,
        },
        Message::Order {
            view,
            entries: vec![entry.clone(), entry.clone()],
            stable: 17,
        },
        Message::Ack {
            view,
            received: 18,
            highest: 20,
        },
        Message::Stable { view, stable: 17 },
        Message::Fetch {
            view,
            first: 1,
            last: 2,
        },
        Message::Fill { view, entry },
        Message::FetchView { id: view },
        Message::Install { value: value() },
        Message::Refuse {
            incarnation: Incarnation(7),
            text: "no".to_owned(),
        },
        Message::File {
            summary: FileSummary {
                expected_votes: 3,
                detection_ms: 1000,
                nodes: vec![(NodeId(1), 2), (NodeId(4), 1)],
                ties: Ties::Nobody,
                wait_for_all: false,
                has_fencing: true,
            },
        },
        Message::File {
            summary: FileSummary {
                expected_votes: 2,
                detection_ms: 1000,
                nodes: vec![(NodeId(1), 1), (NodeId(4), 1)],
                ties: Ties::Breaker(crate::Breaker::FirstOf(vec![NodeId(4)])),
                wait_for_all: true,
                has_fencing: true,
            },
        },
        Message::Install {
            value: after_a_tie(),
        },
        Message::Heartbeat(heartbeat(Some(HeardOn {
            steady: LinkSet(1),
            any: LinkSet(0x81),
        }))),
        Message::Install {
            value: Value {
                takes: Some(0xc1),
                ..value()
            },
        },
        Message::Offer {
            part: FilePart {
                digest: 0xd1,
                count: 3,
                index: 2,
                bytes: b"[cluster]".to_vec(),
            },
        },
        Message::Run {
            view,
            sequence: 18,
            sender: NodeId(3),
            number: 4,
            chunks: vec![Chunk {
                more: false,
                bytes: [7, 8].into(),
            }],
            stable: 17,
        },
        Message::Lease {
            view,
            node: NodeId(3),
            report: Some(LeaseReport {
                age_ms: 9,
                armed: Some((BootId([5; 16]), ARMED)),
                marks: None,
            }),
        },
        Message::Lease {
            view,
            node: NodeId(3),
            report: Some(LeaseReport {
                age_ms: 9,
                armed: Some((BootId([5; 16]), ARMED)),
                marks: Some(Marks([1, 2, 3])),
            }),
        },
        Message::Marks(Marks([1, 2, 3])),
        Message::Expelled {
            boot: BootId([5; 16]),
            echo: (Incarnation(7), 9),
        },
        Message::Window {
            view: crate::ViewId { number: 3, tag: 4 },
            notice: super::WindowNotice {
                serial: (2, NodeId(1)),
                nodes: vec![NodeId(2), NodeId(3)],
                left_ms: 120_000,
                wants_answer: true,
            },
        },
    ]
}

const ARMED: cmand_view::watchdog::Armed = cmand_view::watchdog::Armed {
    terms: cmand_view::watchdog::Terms::DEFAULT,
    disks: Some(7),
};

#[test]
fn lease_fields_follow_the_health_report_and_truncated_ones_grant_nothing() {
    let mut beat = heartbeat(None);
    beat.later = Health::default().encode();
    beat.add_lease(LeaseFields::default());
    assert_eq!(beat.later.len(), 17);
    let grant = Grant {
        majority: true,
        unanimous: false,
    };
    let fields = LeaseFields {
        armed: Some(ARMED),
        grant,
        revoked: false,
    };
    beat.add_lease(fields);
    let golden = b"\x01\x01\xb8\x0b\0\0\xd0\x07\0\0\x2c\x01\0\0\x05\x01\x07\0\0\0\0\0\0\0\x01\0\0";
    assert_eq!((&beat.later[17..], beat.lease()), (&golden[..], fields));
    while beat.later.pop().is_some() {
        assert_eq!(beat.lease(), LeaseFields::default());
    }
}

#[test]
fn stamps_follow_any_lease_fields_and_truncated_ones_are_ignored() {
    for armed in [None, Some(ARMED)] {
        let mut beat = heartbeat(None);
        beat.later = Health::default().encode();
        let lease = LeaseFields {
            armed,
            ..LeaseFields::default()
        };
        beat.add_lease(lease);
        let stamps = Stamps {
            sent: 7,
            echo: Some(9),
        };
        beat.add_stamps(stamps);
        assert!(beat.later.ends_with(&[2, 7, 0, 0, 0, 1, 9, 0, 0, 0]));
        assert!(beat.later.len() <= LATER_LIMIT);
        assert_eq!((beat.lease(), beat.stamps()), (lease, Some(stamps)));
        while beat.later.pop().is_some() {
            assert_eq!(beat.stamps(), None);
        }
    }
}

#[test]
fn golden_bytes_of_every_message() {
    let hex =
        |bytes: Vec<u8>| -> String { bytes.iter().map(|byte| format!("{byte:02x}")).collect() };
    let lines: Vec<String> = messages()
        .iter()
        .map(|message| hex(message.encode()))
        .collect();
    assert_eq!(lines.join("\n"), include_str!("golden.txt").trim());
}

#[test]
fn messages_come_back_and_their_parts_do_not() {
    for message in messages() {
        let bytes = message.encode();
        assert_eq!(Message::decode(&bytes), Ok(message));
        for length in 0..bytes.len() {
            assert_eq!(Message::decode(&bytes[..length]), Err(Malformed));
        }
        let longer = [&bytes[..], &[0]].concat();
        assert_eq!(Message::decode(&longer), Err(Malformed));
    }
}

#[test]
fn no_entry_of_a_run_has_a_number_over_the_limit() {
    let chunk = Chunk {
        more: false,
        bytes: [7].into(),
    };
    for (sequence, number) in [(1, NUMBER_LIMIT), (NUMBER_LIMIT, 1)] {
        for count in [1, 2] {
            let run = Message::Run {
                view: VIEW,
                sequence,
                sender: NodeId(3),
                number,
                chunks: vec![chunk.clone(); count],
                stable: 0,
            };
            assert_eq!(Message::decode(&run.encode()).is_ok(), count == 1);
        }
    }
}

#[test]
fn a_heartbeat_of_the_largest_cluster_fits_the_smallest_datagram() {
    let mut beat = heartbeat(Some(HeardOn::default()));
    beat.heard = (1..=NODE_LIMIT as u32).map(NodeId).collect();
    beat.padding = 0;
    beat.later = vec![1; LATER_LIMIT];
    let around = crate::seal::HEADER + crate::seal::TAG;
    let length = |beat: &Heartbeat| {
        let body = pieces(1, &Message::Heartbeat(beat.clone()).encode(), 1300);
        assert_eq!(body.len(), 1);
        around + body[0].len()
    };
    assert!(length(&beat) <= crate::seal::SMALLEST);
    for size in [700, 1300] {
        beat.pad(size - around);
        assert_eq!(length(&beat), size);
    }
}

proptest! {
    #[test]
    fn any_bytes_are_a_message_or_malformed(
        bytes in proptest::collection::vec(any::<u8>(), 0..400),
    ) {
        if let Ok(message) = Message::decode(&bytes) {
            prop_assert_eq!(message.encode(), bytes);
        }
    }

    #[test]
    fn a_changed_message_is_a_message_or_malformed(
        which in 0..messages().len(), at in 0_usize..400, to in any::<u8>(),
    ) {
        let mut bytes = messages()[which].encode();
        let at = at % bytes.len();
        bytes[at] = to;
        if let Ok(message) = Message::decode(&bytes) {
            prop_assert_eq!(message.encode(), bytes);
        }
    }
}

#[test]
fn a_summary_carries_the_identity_of_the_witness() {
    let summary = FileSummary {
        expected_votes: 2,
        detection_ms: 1000,
        nodes: Vec::new(),
        ties: Ties::Witness(3 << 100 | 5),
        wait_for_all: false,
        has_fencing: true,
    };
    let message = Message::File { summary };
    assert_eq!(Message::decode(&message.encode()), Ok(message));
}
