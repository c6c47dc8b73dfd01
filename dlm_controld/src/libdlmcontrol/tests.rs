// SPDX-License-Identifier: GPL-2.0-only
//! Layouts, beside what the C compiler makes of the structures; that real programs read them is
//! shown on nodes (scenarios `gfs2` and `lvmlockd`).

use dlm_controld_core::NodeId;

use super::*;

fn sample() -> Lockspace {
    let change = Change {
        first: 3,
        number: 4,
        members: vec![NodeId(1), NodeId(2)],
        joined: 1,
        removed: 0,
        failed: 0,
    };
    let node = |id, member| LockspaceNode {
        node: NodeId(id),
        member,
        departure: (!member).then_some(Departure::NodeFailed),
        start: member,
        added: 3,
        removed: 0,
        check_fence: !member,
        failed_at: 77,
    };
    Lockspace {
        delegated_files: 0,
        plocks_full: false,
        hang: None,
        name: "shared".into(),
        id: 0x0102_0304,
        flags: 0,
        joining: false,
        leaving: false,
        stopped: true,
        recovering: false,
        change: Some(change),
        new_change: None,
        wait: Wait::None,
        nodes: vec![node(1, true), node(2, true), node(3, false)],
    }
}

fn words(bytes: &[u8]) -> Vec<u32> {
    let words = bytes.chunks_exact(4);
    words
        .map(|word| u32::from_ne_bytes(word.try_into().unwrap()))
        .collect()
}

#[test]
fn structures_have_the_sizes_and_places_of_c() {
    let bytes = lockspace(&sample());
    assert_eq!(bytes.len(), 140);
    assert_eq!(words(&bytes[..32]), [2, 1, 0, 0, 0, 0, 3, 4]);
    assert_eq!(words(&bytes[32..64]), [0; 8]);
    assert_eq!(words(&bytes[64..72]), [4, 0x0102_0304]);
    assert_eq!(&bytes[72..79], b"shared\0");
    let bytes = node(&sample().nodes[2]);
    assert_eq!(bytes.len(), 40);
    assert_eq!(words(&bytes), [3, 8, 3, 0, 3, 0, 0, 0, 77, 0]);
    let bytes = state(1, 2, "quorate=1 ");
    assert_eq!(words(&bytes[..28]), [1, 0, 2, 0, 0, 11, 0]);
    assert_eq!(&bytes[28..], b"quorate=1 \0");
}

#[test]
fn a_question_is_read_and_one_of_another_protocol_is_not() {
    let asked = answer(LOCKSPACE_NODES, 2, "shared", 128, &[]);
    let header: [u8; HEADER_LEN] = asked.try_into().unwrap();
    let question = Question::read(&header).unwrap();
    let expected = Question {
        command: LOCKSPACE_NODES,
        option: 2,
        data: 128,
        flags: 0,
        name: "shared".into(),
    };
    assert_eq!(question, expected);
    for at in [0, 6] {
        let mut wrong = header;
        wrong[at] ^= 1;
        assert_eq!(Question::read(&wrong), None);
    }
}

#[test]
fn nodes_are_those_of_the_change_that_is_asked_for() {
    let space = sample();
    let count = |which| nodes(&space, which).count();
    assert_eq!([count(1), count(2), count(3)], [3, 2, 0]);
}

#[test]
fn where_there_is_nothing_clients_still_read_whole_structures() {
    for (command, len) in [(LOCKSPACE_INFO, 140), (NODE_INFO, 40), (LOCKSPACE_NODES, 0)] {
        let question = Question {
            command,
            option: 0,
            data: 9,
            flags: 0,
            name: "none".into(),
        };
        let bytes = nothing(&question, Errno::ENOENT);
        assert_eq!(bytes.len(), HEADER_LEN + len);
        assert_eq!(words(&bytes[20..24]), [(-2i32).cast_unsigned()]);
    }
}

#[test]
fn an_array_that_is_too_small_for_the_nodes_is_an_error() {
    for (data, result) in [(3, 3), (2, refused(Errno::E2BIG))] {
        let asked = answer(LOCKSPACE_NODES, 1, "shared", data, &[]);
        let question = Question::read(&asked.try_into().unwrap()).unwrap();
        let bytes = about(&question, &sample());
        assert_eq!(words(&bytes[20..24]), [result.cast_unsigned()]);
    }
}
