// SPDX-License-Identifier: GPL-2.0-only
//! Condition variables (`include/linux/wait.h`). A wait may end spuriously.

use super::lock::RawLock;
use super::{Guard, LockClass};
use crate::prelude::*;
use crate::time::Jiffies;
use crate::types::Opaque;

/// `MAX_SCHEDULE_TIMEOUT`: no timeout.
const FOREVER: isize = isize::MAX;

/// An initialized wait queue.
#[pin_data]
pub struct CondVar {
    #[pin]
    pub(super) waiters: Opaque<bindings::wait_queue_head>,
}

// SAFETY: A wait queue belongs to no task.
unsafe impl Send for CondVar {}
// SAFETY: A wait queue does its own locking.
unsafe impl Sync for CondVar {}

/// Why a wait ended.
pub enum CondVarTimeoutResult {
    /// The time is over.
    Timeout,
    /// The task was woken.
    Woken {
        /// The remaining time.
        jiffies: Jiffies,
    },
    /// A signal is pending.
    Signal {
        /// The remaining time.
        jiffies: Jiffies,
    },
}

impl CondVar {
    /// A condition variable without waiters.
    pub fn new(class: &'static LockClass) -> impl PinInit<Self> {
        pin_init!(Self {
            waiters <- Opaque::ffi_init(|slot| {
                // SAFETY: `slot` is valid for writes, and the class is static.
                unsafe { bindings::__init_waitqueue_head(slot, class.name(), class.key()) }
            }),
        })
    }

    /// Wakes one waiter.
    pub fn notify_one(&self) {
        // SAFETY: The queue is initialized and pinned.
        unsafe { bindings::rt_wake(self.waiters.get(), 1) };
    }

    /// Wakes one waiter, with the hint that the caller is about to sleep.
    pub fn notify_sync(&self) {
        // SAFETY: The queue is initialized and pinned.
        unsafe { bindings::rt_wake_sync(self.waiters.get()) };
    }

    /// Wakes all waiters.
    pub fn notify_all(&self) {
        // SAFETY: The queue is initialized and pinned.
        unsafe { bindings::rt_wake(self.waiters.get(), 0) };
    }

    /// Releases the lock and sleeps. Returns whether a signal is pending.
    #[must_use]
    pub fn wait_interruptible<T, R: RawLock>(&self, guard: &mut Guard<'_, T, R>) -> bool {
        self.sleep(guard, FOREVER);
        current!().signal_pending()
    }

    /// Releases the lock and sleeps for at most `timeout`.
    #[must_use]
    pub fn wait_interruptible_timeout<T, R: RawLock>(
        &self,
        guard: &mut Guard<'_, T, R>,
        timeout: Jiffies,
    ) -> CondVarTimeoutResult {
        match self.sleep(guard, timeout.try_into().unwrap_or(FOREVER)) {
            jiffies if current!().signal_pending() => CondVarTimeoutResult::Signal { jiffies },
            0 => CondVarTimeoutResult::Timeout,
            jiffies => CondVarTimeoutResult::Woken { jiffies },
        }
    }

    /// The task joins the queue before it releases the lock, so it misses no notification.
    fn sleep<T, R: RawLock>(&self, guard: &mut Guard<'_, T, R>, timeout: isize) -> Jiffies {
        let entry = Opaque::zeroed();
        // SAFETY: The queue is initialized, and `entry` stays in place until finish_wait().
        unsafe { bindings::rt_prepare_to_wait(self.waiters.get(), entry.get()) };
        // SAFETY: The timeout is not negative.
        let left = guard.unlocked(|| unsafe { bindings::schedule_timeout(timeout) });
        // SAFETY: `entry` was prepared for this queue.
        unsafe { bindings::finish_wait(self.waiters.get(), entry.get()) };
        left as Jiffies
    }
}

/// A [`CondVar`] with a lockdep class of its own.
#[macro_export]
macro_rules! new_condvar {
    ($name:literal) => {
        $crate::sync::CondVar::new($crate::lock_class!($name))
    };
}
