// SPDX-License-Identifier: MIT OR Apache-2.0
//! A thread for the writes that may sleep during recovery. It starts with its first job.

use std::sync::Arc;
use std::sync::OnceLock;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering;
use std::sync::mpsc;

use nix::sys::signal::SigSet;

use crate::Error;
use crate::Result;

type Job = Box<dyn FnOnce() + Send>;

/// Runs jobs in order. Each job belongs to an open file, so their number is bounded.
#[derive(Debug, Default)]
pub(super) struct Worker {
    jobs: OnceLock<mpsc::Sender<Job>>,
    backlog: Arc<AtomicUsize>,
}

impl Worker {
    /// The number of unfinished jobs.
    pub(super) fn backlog(&self) -> usize {
        self.backlog.load(Ordering::Acquire)
    }

    pub(super) fn run(&self, job: impl FnOnce() + Send + 'static) -> Result<()> {
        let jobs = self.jobs.get().map_or_else(|| self.start(), Ok)?;
        self.backlog.fetch_add(1, Ordering::AcqRel);
        // The thread runs for as long as the sender exists.
        let _ = jobs.send(Box::new(job));
        Ok(())
    }

    fn start(&self) -> Result<&mpsc::Sender<Job>> {
        let (jobs, queue) = mpsc::channel::<Job>();
        let backlog = self.backlog.clone();
        spawn(move || {
            for job in queue {
                job();
                backlog.fetch_sub(1, Ordering::AcqRel);
            }
        })?;
        // If another caller was faster, the new thread ends at once.
        Ok(self.jobs.get_or_init(|| jobs))
    }
}

/// Starts a thread that leaves signals to the program's own threads.
pub(super) fn spawn(job: impl FnOnce() + Send + 'static) -> Result<()> {
    let thread = std::thread::Builder::new().name("conclave".into());
    let started = thread.spawn(|| {
        let _ = SigSet::all().thread_block();
        job();
    });
    started.map(drop).map_err(Error::system("start a thread"))
}
