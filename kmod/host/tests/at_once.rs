// SPDX-License-Identifier: GPL-2.0-only
//! Operations that end at once, as the module's shell asks for them: without a sink of effects.

use crate::support::shard::{name_in, shard_of, Sink};
use dlm_core::lockcore::flags::*;
use dlm_core::lockcore::hash::name_hash;
use dlm_core::lockcore::lkb::LockId;
use dlm_core::lockcore::members::NodeId;
use dlm_core::lockcore::mode::Mode;
use dlm_core::lockcore::name::{HashedName, ResourceName};
use dlm_core::lockcore::shard::{Conversion, PlainRequest, Request, Shard};
use dlm_core::lockcore::wire::message::{Message, MessageKind};

/// Shard 1 of 2 of node 1 among nodes 1 to `count`.
fn shard(count: u32) -> (Shard<u32>, Sink) {
    shard_of(1, 1, count)
}

/// A name of that shard whose directory node among nodes 1 to `count` is `node`.
fn name_of(node: u32, count: u32) -> ResourceName {
    name_in(1, 1, node, count)
}

fn asking(mode: Mode, flags: LockFlags) -> PlainRequest {
    PlainRequest {
        mode: mode as i32,
        flags,
        pid: 42,
        user: false,
        wants_blocking: true,
    }
}

/// The general way, which makes the resource.
fn lock(shard: &mut Shard<u32>, name: &ResourceName, mode: Mode, fx: &mut Sink) -> LockId {
    let request = Request {
        mode: mode as i32,
        flags: LockFlags::NONE,
        pid: 42,
        user: false,
        wants_blocking: true,
        lvb: None,
        owner: 1,
    };
    shard.request(0, name, request, fx).unwrap()
}

#[test]
fn a_lock_is_taken_converted_and_given_up() {
    let (mut shard, mut fx) = shard(1);
    let name = name_of(1, 1);
    let hashed = HashedName::from(&name);
    let new = shard.request_at_once(&hashed, asking(Mode::Ex, NOQUEUE), 7);
    assert_eq!(new, Err(7), "there is no resource yet");
    let keeper = lock(&mut shard, &name, Mode::Nl, &mut fx);
    for round in 0..200 {
        let id = shard
            .request_at_once(&hashed, asking(Mode::Pr, LockFlags::NONE), round)
            .unwrap();
        shard.check().unwrap();
        assert_eq!(shard.owner(id), Some(&round));
        let owner = shard
            .convert_at_once(id, asking(Mode::Ex, CONVERT))
            .unwrap();
        *owner += 1;
        shard.check().unwrap();
        // It is held in truth:
        let other = shard.request_at_once(&hashed, asking(Mode::Cr, LockFlags::NONE), 8);
        assert_eq!(other, Err(8));
        assert_eq!(
            shard.convert_at_once(keeper, asking(Mode::Cr, CONVERT)),
            None
        );
        assert_eq!(shard.unlock_at_once(id), Some(round + 1));
        assert_eq!(shard.unlock_at_once(id), None);
        shard.check().unwrap();
    }
    // The last one leaves an idle resource, which the next one finds.
    assert_eq!(shard.unlock_at_once(keeper), Some(1));
    assert_eq!(shard.idle_count(), 1);
    assert!(shard.new_timeout().is_some());
    let id = shard.request_at_once(&hashed, asking(Mode::Ex, LockFlags::NONE), 9);
    assert!(id.is_ok());
    assert_eq!((shard.idle_count(), shard.counts().locks), (0, 1));
    shard.check().unwrap();
    assert_eq!((fx.sent.len(), fx.told.len()), (0, 1));
}

#[test]
fn many_locks_come_and_go_in_any_order() {
    let (mut shard, mut fx) = shard(1);
    let name = name_of(1, 1);
    let hashed = HashedName::from(&name);
    lock(&mut shard, &name, Mode::Nl, &mut fx);
    let mut held = Vec::new();
    let mut state = 88_172_645_463_325_252_u64;
    for owner in 0..5000 {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        let is_full = held.len() > (state >> 40) as usize % 300;
        if is_full {
            let (id, owner) = held.swap_remove((state >> 20) as usize % held.len());
            assert_eq!(shard.unlock_at_once(id), Some(owner));
        } else {
            let new = shard.request_at_once(&hashed, asking(Mode::Cw, LockFlags::NONE), owner);
            // Where there is no memory for more, the general way gets some.
            let id = new.unwrap_or_else(|_| lock(&mut shard, &name, Mode::Cw, &mut fx));
            held.push((id, *shard.owner(id).unwrap()));
        }
        if owner % 50 == 0 {
            shard.check().unwrap();
        }
    }
    shard.check().unwrap();
    assert_eq!(shard.counts().locks as usize, held.len() + 1);
}

/// An operation that must wait, go to another node or be refused is left to the general path, with
/// nothing changed.
#[test]
fn nothing_ends_at_once_that_anything_is_against() {
    let (mut shard, mut fx) = shard(2);
    let name = name_of(1, 2);
    let hashed = HashedName::from(&name);
    let id = lock(&mut shard, &name, Mode::Pr, &mut fx);
    let before = shard.counts();
    let plain = asking(Mode::Pr, LockFlags::NONE);
    let none = |shard: &mut Shard<u32>, asked, why: &str| {
        assert_eq!(shard.request_at_once(&hashed, asked, 5), Err(5), "{why}");
        assert_eq!(shard.convert_at_once(id, asked), None, "{why}");
        shard.check().unwrap();
        assert_eq!(shard.counts(), before, "{why}");
    };
    for flags in [CANCEL, QUECVT, CONVDEADLK, EXPEDITE, VALBLK, IVVALBLK] {
        none(
            &mut shard,
            asking(Mode::Pr, flags),
            "a flag with rules of its own",
        );
    }
    for mode in [-1, 6, i32::MIN, i32::MAX] {
        none(&mut shard, PlainRequest { mode, ..plain }, "no mode");
    }
    shard.set_quorate(false);
    none(&mut shard, plain, "no quorum");
    assert_eq!(shard.unlock_at_once(id), None);
    shard.set_quorate(true);
    // Neither a lock of another shard nor one that is not there.
    for raw in [0, id.raw() ^ 1, id.raw() + 2, u32::MAX, 1 << 31] {
        let other = LockId::from_raw(raw);
        assert_eq!(shard.convert_at_once(other, plain), None, "{raw:#x}");
        assert_eq!(shard.unlock_at_once(other), None, "{raw:#x}");
    }
    assert!(!shard.is_broken());

    // Another node's lock is not ours to touch, and while it waits nobody overtakes it.
    let asked = Message {
        lkid: 0x77,
        rqmode: Some(Mode::Ex),
        hash: name_hash(name.as_bytes()),
        extra: name.as_bytes(),
        ..Message::new(MessageKind::Request)
    };
    shard.receive(0, NodeId(2), &asked, &mut fx);
    let theirs = LockId::from_raw(id.raw() + 2);
    assert_eq!(shard.counts().locks, 2);
    assert_eq!(shard.unlock_at_once(theirs), None);
    assert_eq!(shard.convert_at_once(theirs, plain), None);
    let new = shard.request_at_once(&hashed, plain, 5);
    assert_eq!(new, Err(5), "somebody waits");
    assert_eq!(shard.unlock_at_once(id), None, "somebody has to be granted");
    shard
        .unlock(0, id, LockFlags::NONE, None, |_| {}, &mut fx)
        .unwrap();
    shard.check().unwrap();
}

#[test]
fn what_another_node_masters_does_not_end_here() {
    let (mut shard, mut fx) = shard(2);
    let name = name_of(2, 2);
    let id = lock(&mut shard, &name, Mode::Pr, &mut fx);
    assert_eq!(fx.sent.len(), 1);
    let plain = asking(Mode::Pr, LockFlags::NONE);
    let hashed = HashedName::from(&name);
    for is_granted in [false, true] {
        assert_eq!(shard.request_at_once(&hashed, plain, 5), Err(5));
        assert_eq!(shard.convert_at_once(id, plain), None);
        assert_eq!(shard.unlock_at_once(id), None);
        if !is_granted {
            let found = Message {
                remid: id.raw(),
                nodeid: 2,
                ..Message::new(MessageKind::LookupReply)
            };
            shard.receive(0, NodeId(2), &found, &mut fx);
            let granted = Message {
                remid: id.raw(),
                lkid: 900,
                ..Message::new(MessageKind::RequestReply)
            };
            shard.receive(0, NodeId(2), &granted, &mut fx);
            assert_eq!(fx.told, [(1, 0)]);
        }
    }
    shard.check().unwrap();
}

/// An operation under way keeps its lock: a cancel that comes too late finds nothing to cancel, and
/// what it was promised is not taken back.
#[test]
fn a_lock_that_waits_is_neither_converted_nor_unlocked_at_once() {
    let (mut shard, mut fx) = shard(1);
    let name = name_of(1, 1);
    let first = lock(&mut shard, &name, Mode::Pr, &mut fx);
    let second = lock(&mut shard, &name, Mode::Pr, &mut fx);
    let up = Conversion {
        mode: Mode::Ex as i32,
        flags: CONVERT,
        pid: 42,
        wants_blocking: true,
        lvb: None,
    };
    shard.convert(0, first, up, |_| {}, &mut fx).unwrap();
    let down = asking(Mode::Nl, CONVERT);
    for id in [first, second] {
        assert_eq!(shard.convert_at_once(id, down), None);
        assert_eq!(shard.unlock_at_once(id), None);
    }
    shard
        .unlock(0, first, CANCEL, None, |_| {}, &mut fx)
        .unwrap();
    shard
        .unlock(0, first, CANCEL, None, |_| {}, &mut fx)
        .unwrap();
    assert_eq!(fx.told.len(), 3, "two grants and one cancel");
    assert!(shard.convert_at_once(second, down).is_some());
    assert!(shard
        .convert_at_once(first, asking(Mode::Ex, CONVERT))
        .is_some());
    assert_eq!(shard.unlock_at_once(first), Some(1));
    shard.check().unwrap();
}
