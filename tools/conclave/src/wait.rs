// SPDX-License-Identifier: MIT OR Apache-2.0
//! Drives an operation to its end, on a blocked thread or in a future.
//!
//! An operation is a function that never waits. It returns a [`Step`], and is called again.

use std::os::fd::AsFd;
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::sync::Condvar;
use std::sync::Mutex;
use std::sync::MutexGuard;
use std::sync::PoisonError;
use std::task::Waker;
use std::time::Duration;
use std::time::Instant;

use nix::errno::Errno;
use nix::poll::PollFd;
use nix::poll::PollFlags;

use crate::Error;
use crate::Result;

/// How often a wait checks for what its descriptor does not report, such as a removed lockspace.
pub const RECHECK: Duration = Duration::from_millis(250);

/// How far an operation has come.
pub enum Step<T> {
    /// It has ended.
    Done(T),
    /// It must be called again.
    Wait(Wake),
}

/// When to call an operation again, at the latest after [`RECHECK`]. An earlier call is harmless.
pub enum Wake {
    /// When the descriptor is readable or hung up.
    Readable(Arc<dyn AsFd + Send + Sync>),
    /// When the bell rings.
    Rung(Arc<Bell>),
    /// After this time.
    After(Duration),
}

impl Wake {
    pub(crate) const LATER: Self = Self::After(RECHECK);

    /// Blocks until the next call is due, but no longer than `limit`.
    ///
    /// # Errors
    /// [`Error::System`].
    pub fn wait(&self, limit: Duration) -> Result<()> {
        match self {
            Self::Readable(fd) => _ = is_readable(fd.as_fd(), limit.min(RECHECK))?,
            Self::Rung(bell) => bell.wait(limit.min(RECHECK)),
            Self::After(pause) => std::thread::sleep(limit.min(*pause)),
        }
        Ok(())
    }
}

/// Wakes one waiter, which needs no descriptor. A ring before the wait is not lost.
#[derive(Debug, Default)]
pub struct Bell {
    /// Whether it has rung, and the waiting task.
    state: Mutex<(bool, Option<Waker>)>,
    threads: Condvar,
}

impl Bell {
    pub(crate) fn ring(&self) {
        let (_, task) = std::mem::replace(&mut *locked(&self.state), (true, None));
        self.threads.notify_one();
        task.into_iter().for_each(Waker::wake);
    }

    fn wait(&self, timeout: Duration) {
        let state = locked(&self.state);
        let woken = self.threads.wait_timeout_while(state, timeout, |it| !it.0);
        woken.unwrap_or_else(PoisonError::into_inner).0.0 = false;
    }

    /// Whether it has rung since the last call. The next ring wakes `waker`.
    pub fn has_rung(&self, waker: &Waker) -> bool {
        std::mem::replace(&mut *locked(&self.state), (false, Some(waker.clone()))).0
    }

    #[cfg(feature = "tokio")]
    async fn rung(&self) {
        std::future::poll_fn(|context| match self.has_rung(context.waker()) {
            true => std::task::Poll::Ready(()),
            false => std::task::Poll::Pending,
        })
        .await;
    }
}

/// Locks a mutex whose data stays valid after a panic.
pub(crate) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Takes the result of a step, or returns its wait to the caller.
macro_rules! ready {
    ($step:expr) => {
        match $step {
            $crate::wait::Step::Done(result) => result,
            $crate::wait::Step::Wait(wake) => return Ok($crate::wait::Step::Wait(wake)),
        }
    };
}
pub(crate) use ready;

/// Blocks until `step` is done. The clock is read only if there is a wait.
pub(crate) fn block<T>(
    timeout: Option<Duration>,
    mut step: impl FnMut() -> Result<Step<T>>,
) -> Result<T> {
    let mut start = None;
    loop {
        let wake = match step()? {
            Step::Done(result) => return Ok(result),
            Step::Wait(wake) => wake,
        };
        let left = timeout.map_or(Duration::MAX, |timeout| {
            timeout.saturating_sub(start.get_or_insert_with(Instant::now).elapsed())
        });
        if left.is_zero() {
            return Err(Error::Timeout);
        }
        wake.wait(left)?;
    }
}

pub(crate) fn is_readable(fd: BorrowedFd<'_>, within: Duration) -> Result<bool> {
    let mut fds = [PollFd::new(fd, PollFlags::POLLIN)];
    match nix::poll::ppoll(&mut fds, Some(within.into()), None) {
        Ok(count) => Ok(count > 0),
        Err(Errno::EINTR) => Ok(false),
        Err(errno) => Err(Error::system("poll a descriptor")(errno)),
    }
}

/// Completes when `step` is done.
#[cfg(feature = "tokio")]
pub(crate) async fn drive<T>(mut step: impl FnMut() -> Result<Step<T>>) -> Result<T> {
    loop {
        match step()? {
            Step::Done(result) => return Ok(result),
            Step::Wait(Wake::After(pause)) => tokio::time::sleep(pause).await,
            Step::Wait(Wake::Rung(bell)) => _ = tokio::time::timeout(RECHECK, bell.rung()).await,
            Step::Wait(Wake::Readable(fd)) => {
                _ = tokio::time::timeout(RECHECK, readable(fd.as_fd())).await;
            }
        }
    }
}

/// Completes when `fd` is readable or hung up, or earlier.
#[cfg(feature = "tokio")]
#[allow(
    deprecated,
    reason = "sound while the descriptor is borrowed; the replacement is unsafe"
)]
pub(crate) async fn readable(fd: BorrowedFd<'_>) {
    use tokio::io::Interest;
    use tokio::io::unix::AsyncFd;

    /// The polling period of a process that has run out of descriptors or memory.
    const POLL: Duration = Duration::from_millis(20);

    let copy;
    let registered = match AsyncFd::with_interest(fd, Interest::READABLE) {
        Ok(registered) => Some(registered),
        // epoll accepts a descriptor only once, and several tasks may wait for this one.
        Err(_) => {
            copy = fd.try_clone_to_owned().ok();
            let copy = copy.as_ref().map(AsFd::as_fd);
            copy.and_then(|copy| AsyncFd::with_interest(copy, Interest::READABLE).ok())
        }
    };
    if let Some(registered) = &registered
        && registered.readable().await.is_ok()
    {
        return;
    }
    tokio::time::sleep(POLL).await;
}
