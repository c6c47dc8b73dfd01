// SPDX-License-Identifier: GPL-2.0-only
//! When the recovery thread next handles the shards' timeouts.
//!
//! Tasks report deadlines while the thread is visiting the shards. Waking it for each would start
//! the next pass at once, and a busy lockspace would keep it running. They only lower the deadline
//! instead, and wake the thread only if it sleeps for longer.

use core::sync::atomic::Ordering::{Relaxed, SeqCst};
use core::sync::atomic::{AtomicBool, AtomicU64};

/// The deadline of the recovery thread, in milliseconds.
///
/// A task lowers `due` and then reads `is_asleep`; the thread sets `is_asleep` and then reads
/// `due`. With sequential consistency, at least one sees the other's write.
#[derive(Default)]
pub struct Schedule {
    due: AtomicU64,
    is_asleep: AtomicBool,
    passes: AtomicU64,
}

impl Schedule {
    /// The thread starts a pass, which finds all deadlines that were reported so far.
    pub fn begin_pass(&self) {
        self.is_asleep.store(false, SeqCst);
        self.due.store(u64::MAX, SeqCst);
    }

    /// The pass has found this deadline. Returns until when the thread may sleep.
    pub fn end_pass(&self, due: u64) -> u64 {
        self.passes.fetch_add(1, Relaxed);
        self.is_asleep.store(true, SeqCst);
        self.due.fetch_min(due, SeqCst).min(due)
    }

    /// The number of passes since the last call.
    pub fn take_passes(&self) -> u64 {
        self.passes.swap(0, Relaxed)
    }

    /// Reports a deadline that is already stored in its shard. Returns whether the caller must wake
    /// the thread.
    pub fn report(&self, due: u64) -> bool {
        // Most calls only read.
        due < self.due.load(Relaxed)
            && due < self.due.fetch_min(due, SeqCst)
            && self.is_asleep.load(SeqCst)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deadline_during_a_pass_is_kept_and_causes_no_further_pass() {
        let schedule = Schedule::default();
        schedule.begin_pass();
        assert!(!schedule.report(500));
        assert_eq!(schedule.end_pass(900), 500);
    }

    #[test]
    fn a_sleeping_thread_is_woken_once_for_an_earlier_deadline() {
        let schedule = Schedule::default();
        schedule.begin_pass();
        assert_eq!(schedule.end_pass(900), 900);
        let wakes = [950, 900, 500, 500].map(|due| schedule.report(due));
        assert_eq!(wakes, [false, false, true, false]);
    }
}
