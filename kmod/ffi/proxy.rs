// SPDX-License-Identifier: GPL-2.0-only
//! Runs the critical sections of restricted tasks on a worker, to avoid priority inversion.
//!
//! A task is restricted if it has a positive nice value or `SCHED_IDLE`, or if one of its cgroups
//! has a CPU limit or a reduced weight. The scheduler can stop such a task for seconds. A peer's
//! only receiver needs the mutexes of the peer and of all shards, so the task must hold none.

use kernel::{
    prelude::*,
    sync::Arc, //
};

use super::memory::NoReclaim;
use super::own;
use super::rcu::Published;
use super::workqueue::WorkQueue;

static QUEUE: Published<Arc<WorkQueue>> = Published::new();

/// Owns the workers while the module is loaded.
pub(crate) struct Proxy(());

impl Proxy {
    /// Creates the work queue.
    pub(crate) fn new() -> Result<Self> {
        let queue = Arc::new(WorkQueue::per_cpu(c"dlm_proxy")?, GFP_KERNEL)?;
        drop(QUEUE.replace(Some(KBox::new(queue, GFP_KERNEL)?)));
        Ok(Self(()))
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        drop(QUEUE.replace(None));
    }
}

/// Whether the calling task is restricted.
#[inline(always)]
pub(crate) fn is_needed() -> bool {
    // SAFETY: It only reads the scheduling parameters of the calling task.
    unsafe { own::own_task_is_restricted() }
}

/// Runs a critical section, on a worker if the caller is restricted. Reclaim may wait for the
/// workers, so the section must wait for nothing but the mutexes of shards and peers.
pub(crate) fn run<R: Send>(section: impl FnOnce() -> R + Send) -> R {
    if !is_needed() {
        return section();
    }
    let (mut section, mut result) = (Some(section), None);
    delegate(&mut || result = section.take().map(|section| section()));
    result.expect("the section has run")
}

#[cold]
fn delegate(section: &mut (dyn FnMut() + Send)) {
    match QUEUE.read(Arc::clone) {
        Some(queue) => queue.call(&mut || {
            let _memory = NoReclaim::enter();
            section();
        }),
        None => section(),
    }
}
