// SPDX-License-Identifier: GPL-2.0-only
//! Reports of contended resources, stamps and counters.

use crate::support::name;
use crate::support::shard::{asking, name_of, reply, shard, Sink};
use dlm_core::lockcore::errno::EINPROGRESS;
use dlm_core::lockcore::flags::{LockFlags, CANCEL, SHARED_USER};
use dlm_core::lockcore::lkb::LockId;
use dlm_core::lockcore::members::NodeId;
use dlm_core::lockcore::mode::Mode::{self, Ex, Nl, Pr};
use dlm_core::lockcore::name::ResourceName;
use dlm_core::lockcore::shard::{Conversion, Shard};
use dlm_core::lockcore::wire::message::{Message, MessageKind};
use dlm_core::uapi::waits::{Lock, Program};

const NONE: LockFlags = LockFlags::NONE;

struct Node(Shard<u32>, Sink);

fn program(owner: &u32) -> Option<Program> {
    Some(Program {
        file: (*owner).into(),
        xid: 8,
        process: 9,
    })
}

impl Node {
    fn among(count: u32) -> Self {
        let (shard, sink) = shard(count);
        Self(shard, sink)
    }

    fn request(&mut self, now_ms: u64, name: &ResourceName, mode: Mode) -> LockId {
        let args = asking(mode, NONE, 7);
        self.0.request(now_ms, name, args, &mut self.1).unwrap()
    }

    fn convert(&mut self, now_ms: u64, id: LockId, mode: Mode) {
        let args = Conversion {
            mode: mode as i32,
            flags: NONE,
            pid: 42,
            wants_blocking: false,
            lvb: None,
        };
        let Self(shard, sink) = self;
        shard.convert(now_ms, id, args, |_| {}, sink).unwrap();
    }

    fn unlock(&mut self, now_ms: u64, id: LockId, flags: LockFlags) {
        let Self(shard, sink) = self;
        shard.unlock(now_ms, id, flags, None, |_| {}, sink).unwrap();
    }

    fn receive(&mut self, mut message: Message<'_>) {
        message.flags = SHARED_USER;
        self.0.receive(0, NodeId(2), &message, &mut self.1);
    }

    fn contended(&mut self, now_ms: u64) -> Vec<Lock> {
        self.0.check().unwrap();
        let mut locks = Vec::new();
        assert!(self.0.report_contended(now_ms, program, |lock| {
            assert_eq!(Lock::decode(&lock.encode()), Some(lock));
            locks.push(lock);
            true
        }));
        locks
    }

    fn lock(&mut self, now_ms: u64, id: LockId) -> Lock {
        self.0.report_lock(now_ms, id, program).unwrap()
    }
}

#[test]
fn a_resource_is_reported_only_while_it_is_contended() {
    let mut node = Node::among(1);
    node.request(0, &name(1), Ex);
    let [holder, converter] = [Pr, Pr].map(|mode| node.request(0, &name(0), mode));
    assert_eq!(node.contended(0), []);
    let waiter = node.request(100, &name(0), Ex);
    node.convert(200, converter, Ex);
    let locks = node.contended(500);
    let seen = locks.iter().map(|l| (LockId::from_raw(l.id), l.age_ms));
    assert!(seen.eq([(converter, 300), (waiter, 400), (holder, 500)]));
    assert_eq!(&*locks[0].resource, name(0).as_bytes());
    assert_eq!(node.0.oldest_wait_ms(500), 400);

    node.unlock(500, holder, NONE);
    node.unlock(200_000, waiter, CANCEL);
    assert_eq!(node.contended(200_000), []);
    node.convert(200_000, converter, Nl);
    node.unlock(200_000, converter, NONE);
    let counters = node.0.counters();
    assert_eq!(counters.operations, [4, 2, 2, 1].map(|local| [local, 0, 0]));
    assert_eq!(counters.wait_buckets, [0, 0, 0, 1, 0, 0, 0, 0, 0, 1]);
    assert_eq!(counters.wait_sum_ms, 300 + 199_900);
}

#[test]
fn the_master_reports_a_remote_waiter_but_does_not_own_it() {
    let (mut node, name) = (Node::among(2), name_of(1, 2));
    node.request(0, &name, Ex);
    node.receive(Message {
        lkid: 900,
        rqmode: Some(Pr),
        extra: name.as_bytes(),
        ..Message::new(MessageKind::Request)
    });
    let copy = node.contended(5)[0];
    assert_eq!((copy.node, copy.id, copy.program), (2, 900, None));
    let id = LockId::from_raw(copy.master_id);
    assert_eq!(node.0.report_lock(5, id, program), None);
    assert!(!node.0.still_waits(id, copy.stamp));
    assert_eq!(node.0.oldest_wait_ms(5), 0);
    assert_eq!(node.0.counters().operations[0], [1, 1, 0]);
}

#[test]
fn a_wait_on_a_remote_master_is_busy_while_its_cancel_is_in_flight() {
    let mut node = Node::among(2);
    let id = node.request(0, &name_of(2, 2), Ex);
    node.receive(reply(MessageKind::RequestReply, id, EINPROGRESS));
    let lock = node.contended(5)[0];
    assert_eq!((lock.master, lock.master_id, lock.busy), (2, 900, false));
    assert!(node.0.still_waits(id, lock.stamp));
    node.unlock(5, id, CANCEL);
    assert!(node.lock(5, id).busy && !node.0.still_waits(id, lock.stamp));
    let operations = node.0.counters().operations;
    assert_eq!(operations, [1, 0, 0, 1].map(|out| [0, 0, out]));
}

#[test]
fn stamps_change_even_if_the_caller_read_the_clock_before_the_report() {
    let mut node = Node::among(1);
    let [_, holder, waiter] = [Pr, Pr, Ex].map(|mode| node.request(0, &name(0), mode));
    let (held, waited) = (node.lock(1, holder), node.lock(1, waiter));
    node.convert(0, holder, Nl);
    node.convert(0, holder, Pr);
    assert_ne!(node.lock(1, holder).stamp, held.stamp);
    node.unlock(0, waiter, CANCEL);
    assert_eq!(node.request(0, &name(0), Ex), waiter, "the id is reused");
    assert!(!node.0.still_waits(waiter, waited.stamp));
}

#[test]
fn kernel_locks_and_unknown_ids_cannot_be_deadlock_victims() {
    let mut node = Node::among(1);
    node.request(0, &name(0), Ex);
    let mut args = asking(Ex, NONE, 7);
    args.user = false;
    let id = node.0.request(0, &name(0), args, &mut node.1).unwrap();
    assert!(!node.0.still_waits(id, 0));
    for id in [0, 77, u32::MAX].map(LockId::from_raw) {
        assert!(!node.0.still_waits(id, 0));
        assert_eq!(node.0.report_lock(0, id, program), None);
    }
    node.0.check().unwrap();
}

#[test]
fn a_long_queue_is_truncated_and_its_holder_is_still_reported() {
    let mut node = Node::among(1);
    for _ in 0..1100 {
        node.request(0, &name(0), Nl);
    }
    let ids: Vec<_> = (0..1100).map(|_| node.request(0, &name(0), Ex)).collect();
    let mut seen = Vec::new();
    assert!(!node.0.report_contended(0, program, |lock| {
        seen.push(LockId::from_raw(lock.id));
        true
    }));
    assert_eq!(seen, [&ids[1..=1024], &ids[..1]].concat());
}
