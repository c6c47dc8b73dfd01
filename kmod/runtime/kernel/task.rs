// SPDX-License-Identifier: GPL-2.0-only
//! The calling task (`include/linux/sched.h`).

/// The calling task, or the leader of its thread group.
///
/// # Invariants
///
/// The task is alive: the value cannot leave the calling task, and a leader outlives its threads.
pub struct Task(*mut bindings::task_struct);

impl Task {
    /// The calling task.
    #[inline]
    pub fn current() -> Self {
        // SAFETY: `current` is valid in any context.
        Self(unsafe { bindings::rt_current() })
    }

    /// The C pointer.
    #[inline]
    pub fn as_ptr(&self) -> *mut bindings::task_struct {
        self.0
    }

    /// The thread id in the initial PID namespace.
    #[inline]
    pub fn pid(&self) -> i32 {
        // SAFETY: The task is alive, and only an exec of the calling task changes the field.
        unsafe { (*self.0).pid }
    }

    /// The leader of the thread group.
    #[inline]
    pub fn group_leader(&self) -> Self {
        // SAFETY: The task is alive, and only an exec of the calling task changes the field.
        Self(unsafe { (*self.0).group_leader })
    }

    /// Whether a signal is pending.
    #[inline]
    pub fn signal_pending(&self) -> bool {
        // SAFETY: The task is alive.
        unsafe { bindings::rt_signal_pending(self.0) }
    }
}

/// The calling task.
#[macro_export]
macro_rules! current {
    () => {
        $crate::task::Task::current()
    };
}
