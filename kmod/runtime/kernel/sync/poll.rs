// SPDX-License-Identifier: GPL-2.0-only
//! Condition variables that `poll()` and epoll can wait on (`include/linux/poll.h`).

use core::marker::PhantomData;
use core::ops::Deref;

use super::{CondVar, LockClass};
use crate::fs::File;
use crate::init::{from_fn, Written};
use crate::prelude::*;

/// A [`CondVar`] for [`PollTable::register_wait`]. Dropping it waits for an RCU grace period.
#[repr(transparent)]
pub struct PollCondVar(CondVar);

impl PollCondVar {
    /// A condition variable without waiters.
    pub fn new(class: &'static LockClass) -> impl PinInit<Self> {
        from_fn(move |slot: *mut Self| {
            // SAFETY: `slot` is pinned and writable, and `Self` is transparent. `drop` does not
            // move the field.
            unsafe { CondVar::new(class).write_to(slot.cast()) }?;
            // SAFETY: The only field is initialized.
            Ok(unsafe { Written::new() })
        })
    }
}

impl Deref for PollCondVar {
    type Target = CondVar;

    fn deref(&self) -> &CondVar {
        &self.0
    }
}

impl Drop for PollCondVar {
    fn drop(&mut self) {
        // SAFETY: The queue is initialized and pinned.
        unsafe { bindings::rt_detach_pollers(self.waiters.get()) };
    }
}

/// The table of one call of a file's `poll` operation.
pub struct PollTable<'a>(*mut bindings::poll_table_struct, PhantomData<&'a ()>);

impl PollTable<'_> {
    /// Borrows a table.
    ///
    /// # Safety
    ///
    /// `table` must be null, or valid while the result exists.
    pub unsafe fn from_raw(table: *mut bindings::poll_table_struct) -> Self {
        Self(table, PhantomData)
    }

    /// Makes a notification of `condvar` wake the poller.
    pub fn register_wait(&self, file: &File, condvar: &PollCondVar) {
        // SAFETY: The file is alive and the table is null or valid. The queue is pinned, and
        // detaches its pollers before it is freed.
        unsafe { bindings::poll_wait(file.as_ptr(), condvar.waiters.get(), self.0) };
    }
}

/// A [`PollCondVar`] with a lockdep class of its own.
#[macro_export]
macro_rules! new_poll_condvar {
    ($name:literal) => {
        $crate::sync::poll::PollCondVar::new($crate::lock_class!($name))
    };
}
