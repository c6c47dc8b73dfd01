// SPDX-License-Identifier: GPL-2.0-only
//! Log lines that somebody outside can cause: one in a while, which says how many there would have
//! been.

use kernel::sync::atomic::{
    ordering,
    Atomic, //
};

use crate::ffi::time::now_ms;

/// Pause between two lines about the same, ms.
const QUIET_MS: u64 = 5000;

/// One kind of line.
pub(crate) struct Quiet {
    until: Atomic<u64>,
    unsaid: Atomic<u64>,
}

impl Quiet {
    /// Nothing was said yet.
    pub(crate) const fn new() -> Self {
        Self {
            until: Atomic::new(0u64),
            unsaid: Atomic::new(0u64),
        }
    }

    /// Whether a line may be logged now, and how many were not since the last one.
    pub(crate) fn may_say(&self) -> Option<u64> {
        let now = now_ms();
        if now < self.until.load(ordering::Relaxed) {
            self.unsaid.fetch_add(1, ordering::Relaxed);
            return None;
        }
        self.until
            .store(now.saturating_add(QUIET_MS), ordering::Relaxed);
        Some(self.unsaid.xchg(0, ordering::Relaxed))
    }
}
