// SPDX-License-Identifier: GPL-2.0-only
//! Counters for metrics. Each shard has its own, so counting needs no atomic operation.

use crate::uapi::waits::{DIRECTIONS, OPERATIONS, WAIT_BOUNDS_MS, WAIT_BUCKETS};

/// A lock operation, in the order of [`OPERATIONS`].
#[derive(Clone, Copy)]
pub(super) enum Operation {
    Request,
    Convert,
    Unlock,
    Cancel,
}

/// Where a lock's owner and master are, in the order of [`DIRECTIONS`].
#[derive(Clone, Copy)]
pub(super) enum Direction {
    Local,
    In,
    Out,
}

/// An event in the life of a guess, in the order of the netlink attribute `guesses`.
#[derive(Clone, Copy)]
pub(super) enum Guess {
    Sent,
    /// This node requested the resource.
    Hit,
    /// Another node mastered the resource, or requested it first.
    Conflict,
    /// The resource was freed unused.
    Expired,
}

/// The activity of a shard or a lockspace. Only local locks count as waiting, so that a sum over
/// all nodes has each wait once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Operations by kind and direction.
    pub operations: [[u64; DIRECTIONS.len()]; OPERATIONS.len()],
    /// The number of current waits.
    pub waiters: u64,
    /// Finished waits by duration.
    pub wait_buckets: [u64; WAIT_BUCKETS],
    /// The total duration of the finished waits.
    pub wait_sum_ms: u64,
    /// The guesses of read-ahead: sent, hit, in conflict and expired.
    pub guesses: [u64; 4],
}

#[inline(always)]
fn add(count: &mut u64, more: u64) {
    *count = count.wrapping_add(more);
}

impl Counters {
    #[inline(always)]
    pub(super) fn count(&mut self, operation: Operation, direction: Direction) {
        let row = &mut self.operations[operation as usize];
        add(&mut row[direction as usize], 1);
    }

    pub(super) fn count_guess(&mut self, event: Guess) {
        add(&mut self.guesses[event as usize], 1);
    }

    /// The guesses that have no outcome yet.
    pub(super) fn unused_guesses(&self) -> u64 {
        let [sent, outcomes @ ..] = self.guesses;
        outcomes.into_iter().fold(sent, u64::wrapping_sub)
    }

    pub(super) fn begin_wait(&mut self) {
        add(&mut self.waiters, 1);
    }

    pub(super) fn end_wait(&mut self, waited_ms: u32) {
        self.waiters = self.waiters.saturating_sub(1);
        let exceeded = WAIT_BOUNDS_MS.iter().take_while(|ms| waited_ms > **ms);
        add(&mut self.wait_buckets[exceeded.count()], 1);
        add(&mut self.wait_sum_ms, waited_ms.into());
    }

    /// Adds the counters of another shard.
    pub fn merge(&mut self, other: &Self) {
        let ours = self.operations.as_flattened_mut().iter_mut();
        let operations = ours.zip(other.operations.as_flattened());
        let buckets = self.wait_buckets.iter_mut().zip(&other.wait_buckets);
        let guesses = self.guesses.iter_mut().zip(&other.guesses);
        for (count, more) in operations.chain(buckets).chain(guesses) {
            add(count, *more);
        }
        add(&mut self.waiters, other.waiters);
        add(&mut self.wait_sum_ms, other.wait_sum_ms);
    }
}
