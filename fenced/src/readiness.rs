// SPDX-License-Identifier: GPL-2.0-only
//! When the service manager is told that the daemon is ready: once this node is unfenced, or after
//! a limited wait.
//!
//! Logins are ordered after this daemon, and unfencing needs quorum, so an unlimited wait would
//! lock the operator out. Lockspaces do not rely on this: they wait for
//! [`fenced_client::State::awaits_unfencing`] to clear.

use std::time::Duration;

use cluster_rt::notify::Manager;
use cluster_rt::notify::State;
use tokio::time::Instant;

/// Enough to join a running cluster and register a key, so that a normal boot keeps its order.
const UNFENCING_WAIT: Duration = Duration::from_secs(10);

/// The report of readiness, until it is made.
#[derive(Debug)]
pub(crate) struct Readiness {
    deadline: Option<Instant>,
}

impl Readiness {
    /// Begins the wait.
    pub(crate) fn new() -> Self {
        Self {
            deadline: Some(Instant::now() + UNFENCING_WAIT),
        }
    }

    /// Reports readiness once, if it is time.
    pub(crate) fn report(&mut self, is_unfenced: bool, manager: &Manager) {
        let is_due = |deadline: &mut Instant| is_unfenced || *deadline <= Instant::now();
        if self.deadline.take_if(is_due).is_none() {
            return;
        }
        if !is_unfenced {
            tracing::warn!(
                "this node is not unfenced yet; the boot continues, and lockspaces wait. Check \
                 `cman_tool status` and `fence_tool ls`"
            );
        }
        manager.tell(State::Ready);
    }

    /// Waits for the end of the wait; for ever once readiness is reported. Safe to cancel.
    pub(crate) async fn due(&self) {
        match self.deadline {
            Some(deadline) => tokio::time::sleep_until(deadline).await,
            None => std::future::pending().await,
        }
    }
}
