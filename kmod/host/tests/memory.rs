// SPDX-License-Identifier: GPL-2.0-only
//! A shard on a machine where only allocations that may wait get more than a page.

use std::cell::RefCell;

use crate::support::shard::{asking, shard, Sink};
use dlm_core::lockcore::flags::LockFlags;
use dlm_core::lockcore::hash::name_hash;
use dlm_core::lockcore::members::NodeId;
use dlm_core::lockcore::mode::Mode;
use dlm_core::lockcore::name::ResourceName;
use dlm_core::lockcore::room::Guarded;
use dlm_core::lockcore::shard::{Received, Refused, Shard, Stop};
use dlm_core::lockcore::wire::message::{Message, MessageKind};
use dlm_core::platform::fail;

/// Enough objects for every vector of a shard to outgrow a page.
const MANY: u32 = 20_000;

struct Mutex(RefCell<Shard<u32>>);

impl Guarded<Shard<u32>> for Mutex {
    fn with<R>(&self, f: impl FnOnce(&mut Shard<u32>) -> R) -> R {
        f(&mut self.0.borrow_mut())
    }
}

/// Does a step [`MANY`] times. A step that is refused must succeed after [`Shard::make_room`].
fn fill(nodes: u32, step: impl Fn(&mut Shard<u32>, &mut Sink, u32) -> bool) -> Shard<u32> {
    let (shard, mut sink) = shard(nodes);
    let mutex = Mutex(RefCell::new(shard));
    fail::above(4096);
    let mut refusals = 0;
    for number in 0..MANY {
        if !mutex.with(|shard| step(shard, &mut sink, number)) {
            refusals += 1;
            assert_eq!(Shard::make_room(&mutex), Ok(true));
            assert!(mutex.with(|shard| step(shard, &mut sink, number)));
        }
    }
    assert!(refusals > 0);
    assert_eq!(Shard::make_room(&mutex), Ok(false));
    fail::after(None);
    mutex.0.into_inner()
}

fn name(number: u32, len: usize) -> ResourceName {
    ResourceName::new(format!("{number:len$}").as_bytes()).unwrap()
}

#[test]
fn locks_and_resources_get_room() {
    let shard = fill(1, |shard, sink, number| {
        let args = asking(Mode::Ex, LockFlags::NONE, number);
        shard.request(0, &name(number, 24), args, sink) != Err(Refused::NoMemory)
    });
    let counts = shard.counts();
    assert_eq!((counts.locks, counts.resources), (MANY, MANY));
    shard.check().unwrap();
}

#[test]
fn directory_records_get_room() {
    for len in [24, 31] {
        let shard = fill(2, |shard, _, number| {
            shard.add_directory(&name(number, len), NodeId(2)).is_ok()
        });
        assert!(shard.counts().records > MANY / 3);
    }
}

/// Otherwise the peer's recovery messages would wait behind the message that cannot be saved.
#[test]
fn messages_that_arrive_during_a_stop_get_room() {
    let shard = fill(2, |shard, sink, number| {
        if number == 0 {
            shard.stop(Stop::All);
        }
        let request = Message {
            lkid: number + 1,
            rqmode: Some(Mode::Pr),
            extra: b"door",
            hash: name_hash(b"door"),
            ..Message::new(MessageKind::Request)
        };
        shard.receive(0, NodeId(2), &request, sink) != Received::NoMemory
    });
    assert_eq!(shard.counts().saved, MANY);
}
