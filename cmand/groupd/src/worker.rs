// SPDX-License-Identifier: GPL-2.0-only
//! A thread of normal priority for work that can block.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::Mutex;
use std::sync::MutexGuard;
use std::sync::PoisonError;
use std::thread::Thread;
use std::time::Duration;

/// All memory is locked, so the default of 2 MiB would stay resident.
pub(crate) const STACK_BYTES: usize = 512 * 1024;

/// The time between two calls of [`Work::poll`].
const POLL: Duration = Duration::from_secs(1);

/// What a worker does.
pub(crate) trait Work: Send + 'static {
    type Job: Send + 'static;
    type Done: Send + 'static;

    /// Whether `new` makes a waiting job unnecessary. This bounds the queue.
    fn replaces(new: &Self::Job, waiting: &Self::Job) -> bool;

    fn run(&mut self, job: Self::Job) -> Option<Self::Done>;

    /// Called while there is no job.
    fn poll(&mut self) -> Option<Self::Done> {
        None
    }
}

/// Not channels: their receiver spins during a send, which starves the sender of a real-time
/// thread on one processor.
struct Queues<W: Work> {
    jobs: VecDeque<W::Job>,
    results: Vec<W::Done>,
}

fn locked<T>(queues: &Mutex<T>) -> MutexGuard<'_, T> {
    queues.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(crate) struct Worker<W: Work> {
    queues: Arc<Mutex<Queues<W>>>,
    thread: Thread,
}

impl<W: Work> Worker<W> {
    pub(crate) fn start(name: &str, work: W) -> io::Result<Self> {
        let queues = Arc::new(Mutex::new(Queues {
            jobs: VecDeque::new(),
            results: Vec::new(),
        }));
        let shared = Arc::clone(&queues);
        let builder = std::thread::Builder::new()
            .name(name.to_owned())
            .stack_size(STACK_BYTES);
        let thread = builder
            .spawn(move || serve(work, &shared))?
            .thread()
            .clone();
        Ok(Self { queues, thread })
    }

    pub(crate) fn submit(&self, job: W::Job) {
        let jobs = &mut locked(&self.queues).jobs;
        jobs.retain(|waiting| !W::replaces(&job, waiting));
        jobs.push_back(job);
        self.thread.unpark();
    }

    /// The results so far. They wake nobody; the event loop runs several times a second anyway.
    pub(crate) fn results(&self) -> Vec<W::Done> {
        std::mem::take(&mut locked(&self.queues).results)
    }
}

fn serve<W: Work>(mut work: W, queues: &Mutex<Queues<W>>) {
    loop {
        let job = locked(queues).jobs.pop_front();
        let is_idle = job.is_none();
        let done = match job {
            Some(job) => work.run(job),
            None => work.poll(),
        };
        locked(queues).results.extend(done);
        if is_idle {
            std::thread::park_timeout(POLL);
        }
    }
}
