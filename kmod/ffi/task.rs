// SPDX-License-Identifier: GPL-2.0-only
//! The calling task: its number and its rights (`include/linux/sched.h`, `capability.h`).

use kernel::{
    bindings,
    current,
    prelude::*, //
};

use super::own;

/// Bytes of the name of a task, with the zero byte at its end (`TASK_COMM_LEN`).
const NAME_LEN: usize = 16;

/// A program as the log calls it.
#[derive(Clone, Copy)]
pub(crate) struct Program {
    pid: u32,
    name: [u8; NAME_LEN],
}

impl Program {
    /// The program that makes the present call into the kernel.
    pub(crate) fn calling() -> Self {
        let mut name = [0; NAME_LEN];
        // SAFETY: there is room for every name.
        unsafe { own::own_task_name(name.as_mut_ptr().cast()) };
        Self { pid: pid(), name }
    }
}

impl kernel::fmt::Display for Program {
    fn fmt(&self, f: &mut kernel::fmt::Formatter<'_>) -> kernel::fmt::Result {
        let name = CStr::from_bytes_until_nul(&self.name);
        let name = name.ok().and_then(|name| name.to_str().ok());
        write!(f, "{} (pid {})", name.unwrap_or("?"), self.pid)
    }
}

/// The facts about the calling task that an operation needs, looked up once.
#[derive(Clone, Copy)]
pub(crate) struct Calling {
    /// As [`pid`] says it.
    pub(crate) pid: u32,
    /// As [`stack_left`] says it.
    pub(crate) stack_left: usize,
}

impl Calling {
    /// The calling task.
    #[inline]
    pub(crate) fn look() -> Self {
        let here = 0u8;
        let task = current!();
        // SAFETY: the calling task exists, and its stack does not move.
        let end = unsafe { (*task.as_ptr()).stack };
        Self {
            pid: task.pid() as u32,
            stack_left: (&raw const here).addr().saturating_sub(end.addr()),
        }
    }
}

/// Number of the calling thread, as the owner of a lock is known to other nodes.
pub(crate) fn pid() -> u32 {
    current!().pid() as u32
}

/// The id of the calling process in the initial PID namespace.
pub(crate) fn process() -> u32 {
    current!().group_leader().pid() as u32
}

/// The effective user id of the calling task, in the initial user namespace.
pub(crate) fn uid() -> u32 {
    // SAFETY: A task may always read its own credentials.
    unsafe { own::own_task_uid() }
}

/// Whether a signal waits for the calling task.
pub(crate) fn has_signal() -> bool {
    current!().signal_pending()
}

/// Whether the calling task is a kernel thread.
pub(crate) fn is_kernel_thread() -> bool {
    has_flag(own::OWN_PF_KTHREAD)
}

/// Whether the calling task is exiting.
pub(crate) fn is_exiting() -> bool {
    has_flag(own::OWN_PF_EXITING)
}

fn has_flag(flag: u32) -> bool {
    // SAFETY: A task may always read its own flags.
    unsafe { own::own_task_flags() & flag != 0 }
}

/// Bytes of the calling task's stack that are not used yet.
pub(crate) fn stack_left() -> usize {
    Calling::look().stack_left
}

/// [`EPERM`] unless the calling task administers the system (CAP_SYS_ADMIN).
pub(crate) fn check_admin() -> Result {
    // SAFETY: may be called from any task.
    if unsafe { bindings::capable(bindings::CAP_SYS_ADMIN as c_int) } {
        Ok(())
    } else {
        Err(EPERM)
    }
}
