// SPDX-License-Identifier: GPL-2.0-only
//! A value that is written at most once, and read without a lock.

use core::cell::Cell;
use core::sync::atomic::{AtomicBool, Ordering};

/// The value, or none yet.
///
/// # Invariants
///
/// Only the task that set `is_claimed` writes `value`. Nothing reads it before `is_set` is true.
pub struct SetOnce<T> {
    is_claimed: AtomicBool,
    is_set: AtomicBool,
    value: Cell<Option<T>>,
}

// SAFETY: The only write happens before all reads, and the value passes between tasks.
unsafe impl<T: Send + Sync> Sync for SetOnce<T> {}

impl<T: Copy> SetOnce<T> {
    /// No value yet.
    pub const fn new() -> Self {
        Self {
            is_claimed: AtomicBool::new(false),
            is_set: AtomicBool::new(false),
            value: Cell::new(None),
        }
    }

    /// Sets the value. Returns false, and changes nothing, if another call came first.
    pub fn populate(&self, value: T) -> bool {
        let is_first = !self.is_claimed.swap(true, Ordering::Relaxed);
        if is_first {
            self.value.set(Some(value));
            self.is_set.store(true, Ordering::Release);
        }
        is_first
    }

    /// The value, if it is set.
    pub fn copy(&self) -> Option<T> {
        let is_set = self.is_set.load(Ordering::Acquire);
        is_set.then(|| self.value.get())?
    }
}

impl<T: Copy> Default for SetOnce<T> {
    fn default() -> Self {
        Self::new()
    }
}
