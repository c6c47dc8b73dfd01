// SPDX-License-Identifier: GPL-2.0-only
//! RCU read-side critical sections (`include/linux/rcupdate.h`).

use core::marker::PhantomData;

/// A critical section of the calling task; not `Send`.
pub struct Guard(PhantomData<*mut ()>);

/// Enters a critical section, in which the task must not sleep.
#[inline]
pub fn read_lock() -> Guard {
    // SAFETY: Critical sections may start in any context, and may nest.
    unsafe { bindings::rcu_read_lock() };
    Guard(PhantomData)
}

impl Drop for Guard {
    #[inline]
    fn drop(&mut self) {
        // SAFETY: This task entered a critical section when it created the guard.
        unsafe { bindings::rcu_read_unlock() };
    }
}
