// SPDX-License-Identifier: GPL-2.0-only
//! The permission to start an agent, which expires.

use std::time::Duration;
use std::time::Instant;

use tokio::sync::oneshot;

/// The maximum age of a permission to start an agent. A daemon that was stopped meanwhile asks
/// again, and so hears the messages of the others.
pub(crate) const PERMIT_AGE: Duration = Duration::from_secs(1);

/// Lets a run go on; dropped, the run ends.
#[derive(Debug)]
pub(crate) struct Permit(oneshot::Sender<Instant>);

/// Waits for a [`Permit`].
#[derive(Debug)]
pub(crate) struct Waiter(oneshot::Receiver<Instant>);

impl Waiter {
    /// Whether it was given just now; an old one counts for nothing. None: it will not be given.
    pub(crate) async fn wait(self) -> Option<bool> {
        let heard = self.0.await.ok()?;
        Some(heard.elapsed() < PERMIT_AGE)
    }
}

impl Permit {
    /// Creates a permission that is yet to be given, and its waiter.
    pub(crate) fn new() -> (Self, Waiter) {
        let (giver, taker) = oneshot::channel();
        (Self(giver), Waiter(taker))
    }

    /// All daemons know of it, as was heard at that time.
    pub(crate) fn give(self, heard: Instant) {
        // The run has been ended when nobody receives this.
        let _ = self.0.send(heard);
    }
}
