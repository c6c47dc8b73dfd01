// SPDX-License-Identifier: GPL-2.0-only
//! Tracks which task may run the callbacks of a shard, and which tasks are still in the shard.
//!
//! Callbacks of a shard are called by one task at a time, in the order of its callback queue: that
//! keeps the order of each lock. An operation whose completion is the only thing to be told takes
//! the turn under the shard's mutex, calls without any lock, and gives the turn back with one
//! atomic step. A task that finds the turn taken queues, and the step of the other one then fails:
//! it takes the mutex again and tells the rest.
//!
//! ```text
//!            take (mutex)              take (mutex), taken already
//!   free ───────────────────► telling ─────────────────────────────► telling, more
//!     ▲                          │                                        │
//!     ├──────────────────────────┘ end_turn                               │
//!     └───────────────────────────────────────────────────────────────────┘
//!                         give_up (mutex, the queue is empty or held back)
//! ```
//!
//! The same word counts who is inside, for whoever takes the lockspace down: it may go when nobody
//! is. Pure: the module and the tests in user space both mount it.

use core::sync::atomic::{AtomicU32, Ordering};

/// A task has the turn: it calls the callbacks of the shard.
const TELLING: u32 = 0x1;
/// Something was queued after the turn was taken.
const MORE: u32 = 0x2;
/// Another task waits until nobody is inside.
const CLOSING: u32 = 0x4;
/// One call that is inside; the bits from here on count them.
const CALL: u32 = 0x8;

/// One word: whether a task calls a shard's callbacks, and how many tasks are inside.
#[derive(Debug, Default)]
pub struct Turn(AtomicU32);

/// How a step ended that may have been the last thing somebody did here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum Left {
    /// Nothing is to be done.
    Quietly,
    /// It was the last one, and somebody waits for that: wake it.
    Last,
}

impl Left {
    fn of(state: u32) -> Self {
        if state == CLOSING {
            Left::Last
        } else {
            Left::Quietly
        }
    }
}

impl Turn {
    /// Nobody is inside and nobody tells.
    pub const fn new() -> Self {
        Self(AtomicU32::new(0))
    }

    /// A call comes in.
    pub fn enter(&self) {
        // The closing task has seen to it that no call begins that it does not know of.
        self.0.fetch_add(CALL, Ordering::Relaxed);
    }

    /// A call goes; it touches nothing here any more.
    pub fn leave(&self) -> Left {
        let before = self.0.fetch_sub(CALL, Ordering::AcqRel);
        Left::of(before.wrapping_sub(CALL))
    }

    /// Takes the turn, or has whoever has it look into the queue again. Under the shard's mutex,
    /// after what is to be told was queued.
    pub fn take(&self) -> bool {
        let mut state = self.0.load(Ordering::Relaxed);
        loop {
            let is_free = state & TELLING == 0;
            let next = state | if is_free { TELLING } else { MORE };
            if next == state {
                // The turn is given up only under the mutex, which is ours.
                return false;
            }
            match self
                .0
                .compare_exchange_weak(state, next, Ordering::AcqRel, Ordering::Relaxed)
            {
                Ok(_) => return is_free,
                Err(newer) => state = newer,
            }
        }
    }

    /// Whether nobody has the turn. Under the shard's mutex that stays so until it is taken.
    pub fn is_free(&self) -> bool {
        self.0.load(Ordering::Relaxed) & TELLING == 0
    }

    /// Takes the turn, which is free. Under the shard's mutex.
    pub fn take_free(&self) {
        self.0.fetch_or(TELLING, Ordering::AcqRel);
    }

    /// The task that took the turn for one callback has called it, and leaves. `None`: something
    /// was queued meanwhile; the caller is still inside and has the turn.
    pub fn end_turn(&self) -> Option<Left> {
        let mut state = self.0.load(Ordering::Relaxed);
        while state & MORE == 0 {
            let next = (state & !TELLING).wrapping_sub(CALL);
            match self
                .0
                .compare_exchange_weak(state, next, Ordering::AcqRel, Ordering::Relaxed)
            {
                Ok(_) => return Some(Left::of(next)),
                Err(newer) => state = newer,
            }
        }
        None
    }

    /// The task with the turn finds nothing to tell. Under the shard's mutex.
    pub fn give_up(&self) -> Left {
        let before = self.0.fetch_and(!(TELLING | MORE), Ordering::AcqRel);
        Left::of(before & !(TELLING | MORE))
    }

    /// Asks to be woken when nobody is inside any more. Returns whether that is so already.
    pub fn close(&self) -> bool {
        self.0.fetch_or(CLOSING, Ordering::AcqRel) & !CLOSING == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::VecDeque;
    use std::sync::atomic::{AtomicBool, AtomicU64};
    use std::sync::Mutex;

    #[test]
    fn what_is_queued_behind_a_callback_keeps_its_caller() {
        let turn = Turn::new();
        turn.enter();
        assert!(turn.take());
        turn.enter();
        assert!(!turn.take());
        assert!(!turn.take());
        assert_eq!(turn.leave(), Left::Quietly);
        assert_eq!(turn.end_turn(), None);
        assert!(!turn.close(), "one is inside");
        assert_eq!(turn.give_up(), Left::Quietly);
        assert_eq!(turn.leave(), Left::Last);
    }

    #[test]
    fn the_last_one_wakes_who_closes() {
        let turn = Turn::new();
        assert!(turn.close());
        turn.enter();
        assert!(turn.take());
        assert_eq!(turn.end_turn(), Some(Left::Last));
        // A worker has the turn without being inside.
        turn.enter();
        assert!(turn.take());
        assert_eq!(turn.leave(), Left::Quietly);
        assert_eq!(turn.give_up(), Left::Last);
    }

    /// The protocol of `lockspace/cell.rs` with numbers for callbacks.
    struct Cell {
        turn: Turn,
        queue: Mutex<VecDeque<u64>>,
        inside: AtomicBool,
        /// Number told last: they are given out under the mutex, in order.
        told: AtomicU64,
    }

    impl Cell {
        fn call(&self, number: u64) {
            assert!(!self.inside.swap(true, Ordering::AcqRel), "two at a time");
            let last = self.told.load(Ordering::Relaxed);
            assert_eq!(number, last + 1, "out of order");
            self.told.store(number, Ordering::Relaxed);
            self.inside.store(false, Ordering::Release);
        }

        fn operate(&self, next: &mut dyn FnMut() -> u64) {
            self.turn.enter();
            let direct = {
                let mut queue = self.queue.lock().unwrap();
                let number = next();
                let direct = queue.is_empty() && self.turn.take();
                if !direct {
                    queue.push_back(number);
                }
                if direct {
                    Some(number)
                } else if self.turn.take() {
                    None
                } else {
                    drop(queue);
                    let _ = self.turn.leave();
                    return;
                }
            };
            if let Some(number) = direct {
                self.call(number);
                if self.turn.end_turn().is_some() {
                    return;
                }
            }
            loop {
                let mut queue = self.queue.lock().unwrap();
                let Some(number) = queue.pop_front() else {
                    let _ = self.turn.give_up();
                    break;
                };
                drop(queue);
                self.call(number);
            }
            let _ = self.turn.leave();
        }
    }

    #[test]
    fn threads_tell_everything_once_in_order_and_one_at_a_time() {
        const EACH: u64 = 20_000;
        let cell = Cell {
            turn: Turn::new(),
            queue: Mutex::default(),
            inside: AtomicBool::new(false),
            told: AtomicU64::new(0),
        };
        let given = AtomicU64::new(0);
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    for _ in 0..EACH {
                        cell.operate(&mut || given.fetch_add(1, Ordering::Relaxed) + 1);
                    }
                });
            }
        });
        assert_eq!(cell.told.load(Ordering::Relaxed), 4 * EACH);
        assert!(cell.turn.close(), "nobody is left inside");
    }
}
