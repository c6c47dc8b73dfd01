// SPDX-License-Identifier: GPL-2.0-only
//! The work that a shard does under its mutex, counted in steps through its queues.

use super::conversions::OtherConversions;
use super::dump::Format;
use super::*;
use crate::lockcore::flags::{LockFlags, QUECVT};
use crate::lockcore::members::Member;
use crate::lockcore::queue::tests::STEPS;
use crate::lockcore::rsb::state::UNORDERED;
use crate::lockcore::wire::message::Message;
use crate::platform::GFP;

/// The length of a long queue.
const LOCKS: usize = 1000;

struct NoEffects;

impl Effects for NoEffects {
    type Owner = ();

    fn send(&mut self, _: NodeId, _: &Message<'_>) {}
    fn complete(&mut self, (): &mut (), _: &Completion<'_>) {}
    fn blocking(&mut self, (): &mut (), _: Mode) {}
    fn release(&mut self, (): ()) {}
}

/// The only shard of a lockspace with one member.
fn shard() -> Shard<()> {
    let config = Config {
        shard: 0,
        shard_bits: 0,
        lvb_len: 8,
        toss_ms: 1000,
    };
    let member = Member {
        node: NodeId(1),
        weight: 1,
        forwards: true,
    };
    let members = Members::new(member.node, &[member]).unwrap();
    let members = Arc::new(members, GFP).unwrap();
    let mut shard = Shard::new(config, members).unwrap();
    shard.enable();
    assert_eq!(shard.drain_saved(0, 1, &mut NoEffects), Drained::Done);
    shard
}

fn request(shard: &mut Shard<()>, name: &str, mode: Mode) -> LockId {
    let name = ResourceName::new(name.as_bytes()).unwrap();
    let request = Request {
        mode: mode as i32,
        flags: LockFlags::NONE,
        pid: 1,
        user: true,
        wants_blocking: false,
        lvb: None,
        owner: (),
    };
    shard.request(0, &name, request, &mut NoEffects).unwrap()
}

/// Queues conversions from CR to PW behind a holder of PW, and returns that holder. No two of them
/// are deadlocked, so a search for a deadlock never ends early.
fn queue_conversions(shard: &mut Shard<()>) -> LockId {
    let holder = request(shard, "busy", Mode::Pw);
    let readers = Vec::from_iter((0..LOCKS).map(|_| request(shard, "busy", Mode::Cr)));
    for id in readers {
        let conversion = Conversion {
            mode: Mode::Pw as i32,
            flags: LockFlags::NONE,
            pid: 1,
            wants_blocking: false,
            lvb: None,
        };
        let result = shard.convert(0, id, conversion, |()| {}, &mut NoEffects);
        result.unwrap();
    }
    holder
}

fn count_steps(work: impl FnOnce()) -> usize {
    STEPS.set(0);
    work();
    STEPS.get()
}

#[test]
fn an_unlock_is_linear_in_the_waiting_conversions() {
    let mut shard = shard();
    let holder = queue_conversions(&mut shard);
    let steps = count_steps(|| {
        let result = shard.unlock(0, holder, LockFlags::NONE, None, |()| {}, &mut NoEffects);
        result.unwrap();
    });
    assert!(steps < 5 * LOCKS, "{steps} steps");
    assert_eq!(shard.waiters().count(), LOCKS - 1);
}

#[test]
fn a_report_after_a_recovery_is_linear_in_the_waiting_conversions() {
    let mut shard = shard();
    let holder = queue_conversions(&mut shard);
    let resource = shard.lock(shard.index_of(holder).unwrap()).resource;
    shard.resource_mut(resource).set(UNORDERED, true);
    let steps = count_steps(|| assert!(shard.report_contended(0, |()| None, |_| true)));
    assert!(steps < 5 * LOCKS, "{steps} steps");
}

#[test]
fn the_summary_of_a_walk_finds_the_same_deadlocks_as_a_search() {
    const LENGTH: u32 = 3;
    let mut shard = shard();
    let mut queue = Vec::new();
    for _ in 0..LENGTH {
        let id = request(&mut shard, "busy", Mode::Nl);
        queue.push(shard.index_of(id).unwrap());
    }
    for &index in &queue {
        shard.requeue(index, Queue::Convert);
    }
    let modes = Mode::ALL.len();
    for combination in 0..modes.pow(2 * LENGTH) {
        let mut digits = (0..).map(|place| Mode::ALL[combination / modes.pow(place) % modes]);
        for &index in &queue {
            shard.lock_mut(index).granted = digits.next();
            shard.lock_mut(index).requested = digits.next();
        }
        let locks = queue.iter().map(|&index| (index, shard.lock(index)));
        let mut others = OtherConversions::new(locks.clone());
        for (index, lock) in locks {
            others.arrive_at(lock);
            let expected = shard.is_deadlocked(index, None);
            assert_eq!(others.is_deadlocked(lock), expected, "{combination}");
            others.move_past(lock);
        }
    }
}

#[test]
fn the_pages_of_a_listing_visit_each_lock_once() {
    let mut shard = shard();
    for number in 0..LOCKS {
        request(&mut shard, &number.to_string(), Mode::Ex);
    }
    assert!(shard.pages() > 1);
    for format in [Format::Resources, Format::Locks, Format::All] {
        let mut text = String::new();
        let steps = count_steps(|| shard.dump(0, format, &|()| 0, &mut text).unwrap());
        assert_eq!(steps, LOCKS, "{format:?}");
    }
}

/// Records the status of each completion.
#[derive(Default)]
struct Completions(Vec<Status>);

impl Effects for Completions {
    type Owner = ();

    fn send(&mut self, _: NodeId, _: &Message<'_>) {}
    fn complete(&mut self, (): &mut (), done: &Completion<'_>) {
        self.0.push(done.status);
    }
    fn blocking(&mut self, (): &mut (), _: Mode) {}
    fn release(&mut self, (): ()) {}
}

#[test]
fn a_kept_lock_stays_exclusive_through_conversions_and_its_unlock() {
    let mut shard = shard();
    let mut fx = Completions::default();
    let exclusive = Request {
        mode: Mode::Ex as i32,
        flags: LockFlags::NONE,
        pid: 1,
        user: false,
        wants_blocking: true,
        lvb: None,
        owner: (),
    };
    let name = ResourceName::new(b"inode").unwrap();
    let kept = shard.request(0, &name, exclusive, &mut NoEffects).unwrap();
    request(&mut shard, "inode", Mode::Pr);
    assert!(shard.has_exclusive_lock(b"in") && !shard.has_exclusive_lock(b"out"));
    shard.keep_exclusive_locks();
    for (mode, flags) in [(Mode::Nl, LockFlags::NONE), (Mode::Pr, QUECVT)] {
        let conversion = Conversion {
            mode: mode as i32,
            flags,
            pid: 1,
            wants_blocking: true,
            lvb: None,
        };
        shard
            .convert(0, kept, conversion, |()| {}, &mut fx)
            .unwrap();
    }
    let result = shard.unlock(0, kept, LockFlags::NONE, None, |()| {}, &mut fx);
    result.unwrap();
    assert_eq!(fx.0, [Status::Granted; 2]);
    shard.disown(|()| true, &mut fx);
    assert_eq!(fx.0[2..], [Status::Unlocked]);
    assert_eq!(shard.waiters().count(), 1);
}
