// SPDX-License-Identifier: MIT OR Apache-2.0
//! Drives an operation to its end, on a blocked thread or in a future.
//!
//! An operation is a function that never waits. It returns a [`Step`], and is called again.

use std::os::fd::AsFd;
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::time::Duration;
use std::time::Instant;

use nix::errno::Errno;
use nix::poll::PollFd;
use nix::poll::PollFlags;

use crate::Error;
use crate::Result;

/// How often a wait checks for what its descriptor does not report, such as a removed lockspace.
const RECHECK: Duration = Duration::from_millis(250);

pub(crate) enum Step<T> {
    Done(T),
    Wait(Wake),
}

/// When to call an operation again. An earlier call is harmless.
pub(crate) enum Wake {
    Readable(Arc<dyn AsFd + Send + Sync>),
    After(Duration),
}

impl Wake {
    pub(crate) const LATER: Self = Self::After(RECHECK);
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
        match wake {
            _ if left.is_zero() => return Err(Error::Timeout),
            Wake::Readable(fd) => _ = is_readable(fd.as_fd(), left.min(RECHECK))?,
            Wake::After(pause) => std::thread::sleep(left.min(pause)),
        }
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
            Step::Wait(Wake::Readable(fd)) => {
                let woken = tokio::time::timeout(RECHECK, readable(fd.as_fd())).await;
                woken.unwrap_or(Ok(()))?;
            }
        }
    }
}

/// Completes when `fd` is readable or hung up.
#[cfg(feature = "tokio")]
pub(crate) async fn readable(fd: BorrowedFd<'_>) -> Result<()> {
    use tokio::io::Interest;
    use tokio::io::unix::AsyncFd;

    let failed = Error::system("wait for a descriptor");
    // epoll accepts a descriptor only once, and several tasks may wait for this one.
    let copy = fd.try_clone_to_owned().map_err(&failed)?;
    #[allow(
        deprecated,
        reason = "sound for an owned descriptor; the replacement is unsafe"
    )]
    let registered = AsyncFd::with_interest(copy, Interest::READABLE).map_err(&failed)?;
    registered.readable().await.map(drop).map_err(&failed)
}
