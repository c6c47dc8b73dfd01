// SPDX-License-Identifier: GPL-2.0-only
//! The thread that sees to what has to happen later: connecting again, time limits of a
//! conversation. It only has the work item of a peer look when something is due. It also sees to it
//! that this node listens where it could not.

use kernel::{
    prelude::*,
    sync::{
        atomic::{
            ordering,
            Atomic, //
        },
        Arc, //
    }, //
};

use super::{
    for_each,
    listener::Listener,
    Shared, //
};
use crate::ffi::kthread::Body;
use crate::ffi::time::{
    now_ms,
    recent_ms, //
};

/// The state of the thread that runs the transport's timeouts.
pub(super) struct Clock {
    shared: Arc<Shared>,
    listener: Arc<Listener>,
    stopping: Atomic<bool>,
}

impl Clock {
    /// Creates the state of the clock thread.
    pub(super) fn new(shared: Arc<Shared>, listener: Arc<Listener>) -> Result<Arc<Self>> {
        let this = Self {
            shared,
            listener,
            stopping: Atomic::new(false),
        };
        Ok(Arc::new(this, GFP_KERNEL)?)
    }
}

impl Body for Clock {
    fn run(&self) {
        while !self.stopping.load(ordering::Acquire) {
            // A task that plans a timeout during the scan of the peers rings the doorbell.
            self.shared.planned.store(u64::MAX, ordering::Release);
            let now = recent_ms();
            let mut next = self.listener.try_again(now_ms());
            for_each(&mut |peer| {
                let due = peer.next_due();
                if due <= now {
                    peer.look();
                } else {
                    next = next.min(due);
                }
            });
            self.shared.planned.store(next, ordering::Release);
            // Peers go by the coarse clock, which may reach `next` a tick after the exact one.
            let until = next.max(now_ms().saturating_add(1));
            self.shared.clock.wait((next != u64::MAX).then_some(until));
        }
    }

    fn end(&self) {
        self.stopping.store(true, ordering::Release);
        self.shared.clock.ring();
    }
}

impl Shared {
    /// Whether packets may flow at all.
    pub(super) fn is_running(&self) -> bool {
        self.running.load(ordering::Acquire)
    }

    /// Something of a peer is due at `due`: makes the clock look no later than that.
    pub(super) fn plan(&self, due: u64) {
        if due < self.planned.load(ordering::Acquire) {
            self.clock.ring();
        }
    }
}
