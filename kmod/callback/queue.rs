// SPDX-License-Identifier: GPL-2.0-only
//! The callback queue for the kernel users of a shard, oldest first.
//!
//! Rule it keeps: nothing is allocated when a completion is queued. An operation is accepted only
//! when there is room for one completion more than those that are queued or promised already
//! ([`Queue::has_room`], [`Queue::promise`]). Room grows outside of the lock that guards the queue
//! ([`Room`]). Pure: the module and the tests in user space both mount it.

use crate::platform::{Flags, KVVec, Result};

/// Least room: what a shard needs that does one thing after the other.
const ROOM_MIN: usize = 32;

/// Room above this is given back when little of it is promised.
const ROOM_KEPT: usize = 1024;

/// The callbacks of a shard in order, with room for each promised completion.
pub struct Queue<T> {
    /// A ring; every place behind the queued ones is `None`.
    ring: KVVec<Option<T>>,
    first: usize,
    len: usize,
    promised: usize,
    /// A callback found no room while the ring was smaller than [`ROOM_KEPT`].
    has_overflowed: bool,
}

/// Memory for a [`Queue`]; made and dropped outside the lock.
pub struct Room<T>(KVVec<Option<T>>);

impl<T> Room<T> {
    /// Memory for `len` callbacks.
    pub fn new(len: usize, flags: Flags) -> Result<Self> {
        let mut ring = KVVec::with_capacity(len, flags)?;
        for _place in 0..len {
            ring.push(None, flags)?;
        }
        Ok(Self(ring))
    }
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T> Queue<T> {
    /// An empty queue that has no memory yet, and so no room for a completion.
    pub const fn new() -> Self {
        Self {
            ring: KVVec::new(),
            first: 0,
            len: 0,
            promised: 0,
            has_overflowed: false,
        }
    }

    /// Whether nothing is queued.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Whether one more completion may be promised.
    pub fn has_room(&self) -> bool {
        self.len + self.promised < self.ring.len()
    }

    /// Whether it has much more memory than it needs.
    pub fn is_roomy(&self) -> bool {
        self.ring.len() > ROOM_KEPT && self.len + self.promised < self.ring.len() / 8
    }

    /// Whether an idle queue should get another [`Room`].
    pub fn needs_resize(&self) -> bool {
        self.is_roomy() || self.has_overflowed
    }

    /// The size of the [`Room`] that the queue should get; `None` if what it has is right.
    pub fn wanted(&self) -> Option<usize> {
        let used = self.len + self.promised;
        let least = if self.has_overflowed {
            ROOM_KEPT
        } else {
            ROOM_MIN
        };
        (!self.has_room() || self.needs_resize()).then(|| least.max(used.saturating_mul(2)))
    }

    /// Moves into other memory; gives the old memory back, or the new one if it is too small.
    pub fn take_room(&mut self, room: Room<T>) -> Room<T> {
        let Room(mut ring) = room;
        if ring.len() <= self.len + self.promised {
            return Room(ring);
        }
        for place in 0..self.len {
            let value = self.take_at(self.first + place);
            if let Some(to) = ring.get_mut(place) {
                *to = value;
            }
        }
        self.first = 0;
        self.has_overflowed = false;
        core::mem::swap(&mut self.ring, &mut ring);
        Room(ring)
    }

    fn take_at(&mut self, place: usize) -> Option<T> {
        let place = self.wrapped(place);
        self.ring.get_mut(place)?.take()
    }

    /// `place` is below twice the length of the ring.
    fn wrapped(&self, place: usize) -> usize {
        if place < self.ring.len() {
            place
        } else {
            place - self.ring.len()
        }
    }

    /// An operation is accepted that may lead to a completion. There must be room.
    pub fn promise(&mut self) {
        self.promised = self.promised.saturating_add(1);
    }

    /// `completions` that were promised will not come, or need no room.
    pub fn forget(&mut self, completions: usize) {
        self.promised = self.promised.saturating_sub(completions);
    }

    /// Queues at the end; gives the value back if the room that is left is promised to others. A
    /// promised completion is to be forgotten before: then there is room.
    #[inline(always)]
    pub fn push(&mut self, value: T) -> Result<(), T> {
        if !self.has_room() {
            self.has_overflowed = self.ring.len() < ROOM_KEPT;
            return Err(value);
        }
        let place = self.wrapped(self.first + self.len);
        match self.ring.get_mut(place) {
            Some(vacant) => *vacant = Some(value),
            None => return Err(value),
        }
        self.len += 1;
        Ok(())
    }

    /// Drops the entries that are not wanted, and keeps the order of the others.
    pub fn retain(&mut self, is_wanted: impl Fn(&T) -> bool) {
        for _entry in 0..self.len {
            if let Some(value) = self.pop().filter(&is_wanted) {
                // The pop has made room.
                let _ = self.push(value);
            }
        }
    }

    /// Takes out what is to be told next.
    pub fn pop(&mut self) -> Option<T> {
        if self.len == 0 {
            return None;
        }
        let value = self.take_at(self.first);
        self.first = self.wrapped(self.first + 1);
        self.len -= 1;
        value
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::platform::GFP;

    /// Makes room for an operation, as the shell does.
    fn accept(queue: &mut Queue<u32>) {
        if let Some(wanted) = queue.wanted() {
            drop(queue.take_room(Room::new(wanted, GFP).unwrap()));
        }
        assert!(queue.has_room());
        queue.promise();
    }

    fn complete(queue: &mut Queue<u32>, value: u32) {
        queue.forget(1);
        queue.push(value).unwrap();
    }

    #[test]
    fn keeps_its_order_while_it_grows_and_shrinks() {
        let mut queue = Queue::new();
        let (mut next, mut told) = (0, 0);
        for round in 0..40u32 {
            let many = if round % 10 == 5 { 5000 } else { 7 };
            for _ in 0..many {
                accept(&mut queue);
            }
            for _ in 0..many {
                complete(&mut queue, next);
                next += 1;
            }
            let left = round % 3;
            while queue.len > left as usize {
                assert_eq!(queue.pop(), Some(told));
                told += 1;
            }
        }
        accept(&mut queue);
        assert!(queue.ring.len() <= ROOM_KEPT, "room is given back");
    }

    #[test]
    fn what_was_promised_has_room_whatever_else_is_queued() {
        let mut queue = Queue::new();
        for _ in 0..100 {
            accept(&mut queue);
        }
        let mut others = 0;
        while queue.push(1000).is_ok() {
            others += 1;
        }
        assert_eq!(others + 100, queue.ring.len());
        for n in 0..100 {
            complete(&mut queue, n);
        }
        assert_eq!(queue.push(7), Err(7));
        assert!((0..others).all(|_| queue.pop() == Some(1000)));
        assert!((0..100).all(|n| queue.pop() == Some(n)));
        assert_eq!(queue.pop(), None);
    }

    #[test]
    fn room_that_came_too_late_is_not_taken() {
        let mut queue = Queue::new();
        let small: Room<u32> = Room::new(ROOM_MIN, GFP).unwrap();
        for _ in 0..ROOM_MIN {
            accept(&mut queue);
        }
        let Room(back) = queue.take_room(small);
        assert_eq!(back.len(), ROOM_MIN);
        assert!(!queue.has_room());
    }

    #[test]
    fn completions_that_do_not_come_leave_their_room() {
        let mut queue = Queue::new();
        for _ in 0..1000 {
            accept(&mut queue);
            queue.forget(1);
        }
        assert_eq!(queue.ring.len(), ROOM_MIN);
    }

    #[test]
    fn an_overflow_grows_the_ring_once() {
        let mut queue = Queue::new();
        for wanted in [Some(ROOM_KEPT), None] {
            while queue.push(0).is_ok() {}
            while queue.pop().is_some() {}
            assert_eq!(
                (queue.needs_resize(), queue.wanted()),
                (wanted.is_some(), wanted)
            );
            queue.take_room(Room::new(ROOM_KEPT, crate::platform::GFP).unwrap());
        }
    }
}
