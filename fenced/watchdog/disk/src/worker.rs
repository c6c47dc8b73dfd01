// SPDX-License-Identifier: GPL-2.0-only
//! The thread of one disk, which keeps a hung disk from blocking its caller or the other disks.

use std::io;
use std::sync::mpsc::SyncSender;
use std::sync::mpsc::sync_channel;
use std::time::Instant;

/// The jobs that can wait: one for each slot.
const QUEUE: usize = 256;

/// Small, because fenced-watchdog locks its memory.
const STACK: usize = 256 << 10;

type Job<S> = Box<dyn FnOnce(&mut S) + Send>;

/// A thread that owns an `S`. It ends after the worker is dropped.
#[derive(Debug)]
pub(crate) struct Worker<S>(SyncSender<(Instant, Job<S>)>);

impl<S: Send + 'static> Worker<S> {
    pub(crate) fn spawn(mut state: S) -> io::Result<Self> {
        let (queue, jobs) = sync_channel::<(Instant, Job<S>)>(QUEUE);
        let thread = std::thread::Builder::new().name("pill-disk".to_owned());
        thread.stack_size(STACK).spawn(move || {
            for (deadline, job) in jobs {
                if Instant::now() < deadline {
                    job(&mut state);
                }
            }
        })?;
        Ok(Self(queue))
    }

    /// Queues a job. It is dropped if the queue is full or if it cannot start by the deadline.
    pub(crate) fn submit(&self, deadline: Instant, job: impl FnOnce(&mut S) + Send + 'static) {
        let _ = self.0.try_send((deadline, Box::new(job)));
    }
}
