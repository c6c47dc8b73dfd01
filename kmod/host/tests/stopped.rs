// SPDX-License-Identifier: GPL-2.0-only
//! The operations that continue in a shard while locking is stopped, and the events that end this.

use crate::support::shard::{asking, name_of, shard, Sink};
use crate::support::{members, name};
use dlm_core::lockcore::flags::{LockFlags, NOQUEUE};
use dlm_core::lockcore::lkb::LockId;
use dlm_core::lockcore::members::NodeId;
use dlm_core::lockcore::mode::Mode;
use dlm_core::lockcore::name::ResourceName;
use dlm_core::lockcore::shard::{Drained, Received, Refused, Shard, Stop, Sweep};
use dlm_core::lockcore::wire::message::{Message, MessageKind};

type Asked = Result<LockId, Refused>;

/// A shard that masters `name`, on which nobody has a lock any more.
fn with_idle(name: &ResourceName) -> (Shard<u32>, Sink) {
    let (mut shard, mut fx) = shard(2);
    let id = ask(&mut shard, &mut fx, name, Mode::Ex).unwrap();
    shard
        .unlock(0, id, LockFlags::NONE, None, |_| {}, &mut fx)
        .unwrap();
    (shard, fx)
}

fn ask(shard: &mut Shard<u32>, fx: &mut Sink, name: &ResourceName, mode: Mode) -> Asked {
    let asked = shard.request(0, name, asking(mode, NOQUEUE, 1), fx);
    shard.check().unwrap();
    asked
}

/// Node 2 asks for a lock, or gives up the one with this number.
fn hear(shard: &mut Shard<u32>, fx: &mut Sink, name: &ResourceName, kind: MessageKind, remid: u32) {
    let message = Message {
        lkid: 77,
        remid,
        rqmode: Some(Mode::Nl),
        extra: if remid == 0 { name.as_bytes() } else { &[] },
        ..Message::new(kind)
    };
    assert_eq!(shard.receive(0, NodeId(2), &message, fx), Received::Done);
}

fn mastered(shard: &Shard<u32>) -> usize {
    let mut sweep = Sweep::default();
    std::iter::from_fn(|| shard.next_mastered(&mut sweep)).count()
}

#[test]
fn what_one_node_has_alone_goes_on_until_the_end_and_is_named() {
    let name = name_of(1, 2);
    let (mut shard, mut fx) = with_idle(&name);
    shard.stop(Stop::Shared);
    let first = ask(&mut shard, &mut fx, &name, Mode::Ex).unwrap();
    // A refusal is exact: nobody else has a lock, and a node that asks now comes later.
    hear(&mut shard, &mut fx, &name, MessageKind::Request, 0);
    ask(&mut shard, &mut fx, &name, Mode::Pr).unwrap();
    assert_eq!(fx.told.last(), Some(&(1, -11)));
    shard
        .unlock(0, first, LockFlags::NONE, None, |_| {}, &mut fx)
        .unwrap();
    shard.begin(members(1, &[1, 2]), &[], &mut Sweep::default());
    assert_eq!(mastered(&shard), 1, "it is idle, and may be locked again");
    ask(&mut shard, &mut fx, &name, Mode::Ex).unwrap();
    let unknown = ask(&mut shard, &mut fx, &crate::support::name(9999), Mode::Ex);
    assert_eq!(unknown, Err(Refused::Blocked));
    assert_eq!((fx.sent(), shard.counts().waits), (vec![], 0));
    shard.enable();
    assert_eq!(shard.drain_saved(0, 9, &mut fx), Drained::Done);
    assert_eq!(fx.sent(), [(2, MessageKind::RequestReply)]);
}

#[test]
fn the_weakest_lock_of_another_node_ends_it_and_so_does_its_purge() {
    let name = name_of(1, 2);
    let (mut shard, mut fx) = with_idle(&name);
    hear(&mut shard, &mut fx, &name, MessageKind::Request, 0);
    shard.stop(Stop::Shared);
    let blocked = Err(Refused::Blocked);
    assert_eq!(ask(&mut shard, &mut fx, &name, Mode::Nl), blocked);
    shard.begin(members(1, &[1]), &[NodeId(2)], &mut Sweep::default());
    shard.purge_gone(0, &[NodeId(2)], &mut Sweep::default(), &mut fx);
    assert_eq!(ask(&mut shard, &mut fx, &name, Mode::Nl), blocked);
    shard.repair(&mut Sweep::default()).unwrap();
    assert_eq!(ask(&mut shard, &mut fx, &name, Mode::Nl), blocked);
    shard.enable();
    ask(&mut shard, &mut fx, &name, Mode::Nl).unwrap();
    assert_eq!(shard.counts().waits, 2, "those after the purge");
}

#[test]
fn nothing_goes_on_for_another_reason_than_a_change_of_members() {
    let name = name_of(1, 2);
    let ends: [fn(&mut Shard<u32>); 4] = [
        |shard| shard.stop(Stop::All),
        |shard| shard.close(),
        |shard| {
            shard.set_quorate(false);
            shard.set_quorate(true);
        },
        |shard| {
            shard.begin(
                crate::support::members_of(1, &[1, 2], true),
                &[],
                &mut Sweep::default(),
            )
        },
    ];
    for (at, end) in ends.into_iter().enumerate() {
        let (mut shard, mut fx) = with_idle(&name);
        let held = ask(&mut shard, &mut fx, &name, Mode::Ex).unwrap();
        shard.stop(Stop::Shared);
        let on = shard.unlock(0, held, LockFlags::NONE, None, |_| {}, &mut fx);
        assert_eq!(on, Ok(()), "{at}");
        let held = ask(&mut shard, &mut fx, &name, Mode::Ex).unwrap();
        end(&mut shard);
        let off = shard.unlock(0, held, LockFlags::NONE, None, |_| {}, &mut fx);
        assert_eq!(off, Err(Refused::Blocked), "{at}");
        // Another stop does not open it again.
        shard.stop(Stop::Shared);
        let off = ask(&mut shard, &mut fx, &name, Mode::Nl);
        assert_eq!(off, Err(Refused::Blocked), "{at}");
        assert_eq!(shard.counts().waits, 2, "{at}");
    }
}

#[test]
fn what_is_under_way_to_another_node_keeps_its_resource_closed() {
    let (mut shard, mut fx) = shard(2);
    let away = name_of(2, 2);
    ask(&mut shard, &mut fx, &away, Mode::Ex).unwrap();
    assert_eq!(fx.sent(), [(2, MessageKind::Lookup)]);
    shard.stop(Stop::Shared);
    let off = ask(&mut shard, &mut fx, &away, Mode::Nl);
    assert_eq!((off, shard.counts().waits), (Err(Refused::Blocked), 0));
    assert_eq!(ask(&mut shard, &mut fx, &name(1), Mode::Nl), off);
}

#[test]
fn operations_go_on_between_the_slices_of_a_step() {
    let (mut shard, mut fx) = shard(1);
    let names: Vec<ResourceName> = (0..100).map(name).collect();
    let mut held: Vec<LockId> = Vec::new();
    for name in &names {
        held.push(ask(&mut shard, &mut fx, name, Mode::Ex).unwrap());
    }
    shard.stop(Stop::Shared);
    let (mut sweep, mut slices) = (Sweep::default(), 0);
    while slices == 0 || sweep.is_spent() {
        sweep.allow(8);
        shard.begin(members(1, &[1, 2]), &[], &mut sweep);
        // One that the sweep has passed, and one that it has not.
        for at in [0, 99] {
            shard
                .unlock(0, held[at], LockFlags::NONE, None, |_| {}, &mut fx)
                .unwrap();
            held[at] = ask(&mut shard, &mut fx, &names[at], Mode::Ex).unwrap();
        }
        slices += 1;
    }
    assert_eq!((slices, mastered(&shard)), (100 / 8 + 1, 100));
    assert_eq!((fx.sent(), shard.counts().waits), (vec![], 0));
}
