// SPDX-License-Identifier: GPL-2.0-only
//! The thread that reads and writes the configuration and the key. A stalled disk must not stop the
//! service thread, or the service manager would kill the daemon.

use std::sync::mpsc;

use tokio::sync::oneshot;

type Job = Box<dyn FnOnce() + Send>;

/// Runs one task at a time.
pub(super) struct FileThread<T> {
    /// The thread starts with the first task, because its stack is locked in memory.
    jobs: Option<mpsc::Sender<Job>>,
    result: Option<oneshot::Receiver<T>>,
}

impl<T: Send + 'static> FileThread<T> {
    pub(super) fn new() -> Self {
        Self {
            jobs: None,
            result: None,
        }
    }

    pub(super) fn is_busy(&self) -> bool {
        self.result.is_some()
    }

    pub(super) fn run(&mut self, task: impl FnOnce() -> T + Send + 'static) {
        debug_assert!(!self.is_busy());
        let (sender, receiver) = oneshot::channel();
        self.result = Some(receiver);
        let jobs = self.jobs.get_or_insert_with(|| {
            let (jobs, queue) = mpsc::channel::<Job>();
            let thread = std::thread::Builder::new().name("files".to_owned());
            if let Err(error) = thread.spawn(|| queue.into_iter().for_each(|job| job())) {
                tracing::warn!(%error, "cannot start a thread; clients wait during file access");
            }
            jobs
        });
        if let Err(mpsc::SendError(job)) = jobs.send(Box::new(|| drop(sender.send(task())))) {
            self.jobs = None;
            job();
        }
    }

    /// Waits for the result of the task; for ever if there is none. Safe to cancel.
    pub(super) async fn next(&mut self) -> T {
        let Some(receiver) = &mut self.result else {
            return std::future::pending().await;
        };
        let result = receiver.await.expect("a file task does not panic");
        self.result = None;
        result
    }
}
