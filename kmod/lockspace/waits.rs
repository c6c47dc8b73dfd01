// SPDX-License-Identifier: GPL-2.0-only
//! Collects contended resources and counters from the shards, one shard at a time.

use kernel::prelude::*;

use super::Lockspace;
use crate::callback::LockOwner;
use crate::ffi::time::{
    cond_resched,
    now_ms, //
};
use crate::lockcore::counters::Counters;
use crate::lockcore::lkb::LockId;
use crate::uapi::waits::Lock;

/// The capacities tried for a snapshot, in locks. The largest takes about 9 MB.
const CAPACITIES: [usize; 4] = [16, 1 << 10, 1 << 13, 1 << 16];

/// A snapshot of the contended resources of a lockspace.
pub(crate) struct Contended {
    /// The locks, grouped by resource.
    pub(crate) locks: KVVec<Lock>,
    /// Whether no lock was left out.
    pub(crate) is_complete: bool,
}

impl Lockspace {
    /// Takes a snapshot. Nothing may be allocated under a shard's mutex, so a snapshot that fills
    /// its buffer is repeated with a larger one.
    pub(crate) fn contended(&self) -> Result<Contended> {
        let (mut locks, mut is_complete) = (KVVec::new(), true);
        for capacity in CAPACITIES {
            locks = KVVec::with_capacity(capacity, GFP_KERNEL)?;
            is_complete = true;
            for cell in self.shards.iter() {
                let push = |lock| locks.push_within_capacity(lock).is_ok();
                is_complete &=
                    cell.report(|shard| shard.report_contended(now_ms(), LockOwner::program, push));
                cond_resched();
            }
            if locks.len() < capacity {
                break;
            }
        }
        Ok(Contended { locks, is_complete })
    }

    /// Reports a local lock; `None` for any other id.
    pub(crate) fn report_lock(&self, lkid: u32) -> Option<Lock> {
        let cell = &self.shards[self.shard_of(lkid)];
        cell.report(|shard| shard.report_lock(now_ms(), LockId::from_raw(lkid), LockOwner::program))
    }

    /// Returns the counters, and the age of the oldest wait in milliseconds.
    pub(crate) fn counters(&self) -> (Counters, u32) {
        let (mut counters, mut oldest_ms) = (Counters::default(), 0);
        for cell in self.shards.iter() {
            cell.report(|shard| {
                counters.merge(shard.counters());
                oldest_ms = oldest_ms.max(shard.oldest_wait_ms(now_ms()));
            });
        }
        (counters, oldest_ms)
    }
}
