// SPDX-License-Identifier: GPL-2.0-only
//! Lock read-ahead: feeds a file system's requests to the predictor, and sends its guesses.
//!
//! The requesting task only updates the predictor. A thread of the lockspace visits the shards and
//! sends, so a real request never waits for that.

use kernel::{
    new_mutex,
    new_spinlock,
    prelude::*,
    sync::{
        Arc,
        Mutex,
        SpinLock, //
    }, //
};

use super::{
    cell::Visitor,
    worker::Worker,
    Lockspace,
    Step, //
};
use crate::ffi::time::recent_ms;
use crate::lockcore::name::HashedName;
use crate::lockcore::read_ahead::{
    Inode,
    Predictor, //
};
use crate::lockcore::region::shard_key;
use crate::transport;

/// The read-ahead of one lockspace.
#[pin_data]
pub(super) struct ReadAhead {
    #[pin]
    predictor: SpinLock<Predictor>,
    #[pin]
    thread: Mutex<Option<Worker>>,
}

impl ReadAhead {
    /// For a lockspace that keeps idle resources for `toss_ms`.
    pub(super) fn new(toss_ms: u32) -> Result<Arc<Self>> {
        let predictor = Predictor::new(toss_ms)?;
        Arc::pin_init(
            pin_init!(Self {
                predictor <- new_spinlock!(predictor, "dlm_predictor"),
                thread <- new_mutex!(None, "dlm_read_ahead"),
            }),
            GFP_KERNEL,
        )
    }

    /// Starts the thread, which keeps a reference to `ls` until [`ReadAhead::stop`].
    pub(super) fn start(&self, ls: &Arc<Lockspace>) -> Result {
        let step = |ls: &Lockspace, _now_ms| {
            ls.read_ahead
                .as_ref()
                .map_or(Step::Idle, |this| this.step(ls))
        };
        let thread = Worker::spawn(c"dlm_read_ahead", ls.clone(), step)?;
        *self.thread.lock() = Some(thread);
        Ok(())
    }

    /// Waits for the thread to exit.
    pub(super) fn stop(&self) {
        let thread = self.thread.lock().take();
        drop(thread);
    }

    /// The file system has requested the first lock of an inode.
    pub(super) fn observe(&self, inode: Inode) {
        let now_ms = recent_ms();
        if !self.predictor.lock().observe(now_ms, inode) {
            return;
        }
        // A task that holds the mutex is waking or stopping the thread.
        if let Some(Some(thread)) = self.thread.try_lock().as_deref() {
            thread.wake();
        }
    }

    /// Another node uses a guessed name.
    pub(super) fn conflict(&self, name: &[u8]) {
        if let Some(inode) = Inode::of_name(name) {
            self.predictor.lock().conflict(inode);
        }
    }

    /// Sends one batch.
    fn step(&self, ls: &Lockspace) -> Step {
        let Some(batch) = self.predictor.lock().next_batch() else {
            return Step::Idle;
        };
        let (now_ms, mut has_queued, mut result) = (recent_ms(), false, Ok(()));
        for name in batch.flat_map(Inode::names) {
            let name = HashedName::from(&name);
            has_queued |= ls.visit(ls.shard_of(shard_key(name)), Visitor::Inner, |shard, fx| {
                fx.in_background(|fx| result = shard.guess(now_ms, name, fx))
            });
            if result.is_err() {
                self.predictor.lock().back_off();
                break;
            }
        }
        if has_queued {
            transport::flush_background();
        }
        Step::Again
    }
}
