// SPDX-License-Identifier: GPL-2.0-only
//! How far the locks of phase `Rebuild` have been told to their new masters.

use super::super::lkb::LockId;
use super::super::shard::Sweep;
use super::lookups::REFILL;
use crate::platform::KVec;

/// The locks of phase `Rebuild`.
#[derive(Debug, Default)]
pub(super) struct Rebuild {
    pub(super) shard: usize,
    pub(super) sweep: Sweep,
    /// All shards were searched for such locks.
    pub(super) is_walked: bool,
    /// Sent and not answered.
    pub(super) under_way: usize,
    /// To be sent again, and when.
    pub(super) again: KVec<(LockId, u64)>,
}

impl Rebuild {
    pub(super) fn next_timeout(&self) -> Option<u64> {
        let has_room = !self.is_walked && self.under_way <= REFILL;
        if has_room || self.is_done() {
            return Some(0);
        }
        self.again.iter().map(|(_, due)| *due).min()
    }

    /// Whether every lock is known to its new master.
    pub(super) fn is_done(&self) -> bool {
        self.is_walked && self.under_way == 0 && self.again.is_empty()
    }
}
