// SPDX-License-Identifier: MIT OR Apache-2.0
//! How a call waits. Each call is written once, as a future; a blocking one never suspends.

use std::os::fd::BorrowedFd;
use std::task;
use std::time::Duration;
use std::time::Instant;

use nix::errno::Errno;
use nix::poll::PollFd;
use nix::poll::PollFlags;

use crate::Error;
use crate::Result;

#[derive(Debug, Clone, Copy)]
pub(super) enum Wait {
    Until(Option<Instant>),
    #[cfg(feature = "tokio")]
    Async,
}

impl Wait {
    pub(super) fn blocking(timeout: Option<Duration>) -> Self {
        Self::Until(timeout.and_then(|it| Instant::now().checked_add(it)))
    }

    /// May return early.
    pub(super) async fn readable(self, fd: BorrowedFd<'_>) -> Result<()> {
        match self {
            Self::Until(deadline) => {
                let left = deadline.map(|it| it.saturating_duration_since(Instant::now()).into());
                match nix::poll::ppoll(&mut [PollFd::new(fd, PollFlags::POLLIN)], left, None) {
                    Ok(0) => Err(Error::Timeout),
                    Ok(_) | Err(Errno::EINTR) => Ok(()),
                    Err(errno) => Err(Error::system("wait for groupd")(errno)),
                }
            }
            #[cfg(feature = "tokio")]
            Self::Async => {
                crate::wait::readable(fd).await;
                Ok(())
            }
        }
    }
}

/// Runs a call that waits with [`Wait::Until`].
pub(super) fn complete<T>(call: impl Future<Output = T>) -> T {
    match std::pin::pin!(call).poll(&mut task::Context::from_waker(task::Waker::noop())) {
        task::Poll::Ready(result) => result,
        task::Poll::Pending => unreachable!("a blocking call never suspends"),
    }
}
