// SPDX-License-Identifier: GPL-2.0-only
//! Reports a daemon's state to the service manager (sd_notify). Without `NOTIFY_SOCKET` nothing is
//! sent.
//!
//! The packages' units have no `WatchdogSec=`, because systemd cannot tell a hang from a pause of
//! the whole machine. If a site's unit sets it, the loop that does the daemon's work sends the
//! keep-alives through [`Manager::turned`].
//!
//! Sending waits when the manager does not read. So a thread of its own sends, and what comes
//! while its short queue is full is dropped: a manager that hangs must not stop the cluster.

use std::sync::mpsc::Receiver;
use std::sync::mpsc::SyncSender;
use std::sync::mpsc::sync_channel;
use std::time::Duration;

use sd_notify::NotifyState;
use tokio::time::Instant;

/// The most notifications that may wait for a manager that does not read.
const QUEUE: usize = 16;

/// The sending thread needs little, and some daemons lock their memory.
const STACK_BYTES: usize = 128 * 1024;

/// Keep-alives in the time within which one must come: two may be late.
const KEEP_ALIVES: u32 = 3;

/// Whether a service manager has started this process, and so can start it again.
#[must_use]
pub fn has_manager() -> bool {
    std::env::var_os("NOTIFY_SOCKET").is_some()
}

/// A state to report to the service manager.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum State {
    /// Start-up is over; clients can connect.
    Ready,
    /// The daemon is ending.
    Stopping,
    /// One line for `systemctl status`.
    Status(String),
    /// The loop of the daemon has turned.
    Alive,
    /// The manager is to wait this long for a keep-alive, in place of the unit's `WatchdogSec=`.
    Watchdog(Duration),
}

/// The service manager, as the loop of a daemon sees it.
#[derive(Debug)]
pub struct Manager {
    queue: SyncSender<State>,
    watch: Option<Watch>,
}

/// When the next keep-alive is due.
#[derive(Debug)]
struct Watch {
    /// The limit that the unit sets.
    configured: Duration,
    /// The limit that the manager applies now.
    limit: Duration,
    next: Instant,
}

impl Manager {
    /// The manager that started this process, if any. Call it after signals are blocked: it begins
    /// a thread.
    ///
    /// # Errors
    /// What the system says of a new thread.
    pub fn of_this_process() -> std::io::Result<Self> {
        let (queue, states) = sync_channel(QUEUE);
        if has_manager() {
            std::thread::Builder::new()
                .name("notify".to_owned())
                .stack_size(STACK_BYTES)
                .spawn(move || send_all(&states))?;
        }
        Ok(Self::new(queue, sd_notify::watchdog_enabled()))
    }

    /// A manager that takes states from a queue, and wants a keep-alive within `limit`.
    #[must_use]
    pub fn new(queue: SyncSender<State>, limit: Option<Duration>) -> Self {
        let watch = limit.map(|limit| Watch {
            configured: limit,
            limit,
            next: Instant::now(),
        });
        Self { queue, watch }
    }

    /// Tells the service manager this state, without waiting for it.
    pub fn tell(&self, state: State) {
        // Full: the manager hangs. Disconnected: there is none.
        let _ = self.queue.try_send(state);
    }

    /// Extends the watchdog to twice the detection time, if the unit's limit is shorter: a pause of
    /// the machine that the cluster tolerates must not get a daemon killed.
    pub fn follow_detection(&mut self, detection_ms: u64) {
        let Some(watch) = &mut self.watch else {
            return;
        };
        let limit = (2 * Duration::from_millis(detection_ms)).max(watch.configured);
        if limit != watch.limit && self.queue.try_send(State::Watchdog(limit)).is_ok() {
            watch.limit = limit;
        }
    }

    /// The loop has turned: a keep-alive goes out if one is due.
    pub fn turned(&mut self) {
        let Some(watch) = &mut self.watch else {
            return;
        };
        let now = Instant::now();
        if watch.next <= now {
            watch.next = now + watch.configured / KEEP_ALIVES;
            self.tell(State::Alive);
        }
    }

    /// Waits until the loop must turn for the next keep-alive. Safe to cancel.
    pub async fn due(&self) {
        match &self.watch {
            Some(watch) => tokio::time::sleep_until(watch.next).await,
            None => std::future::pending().await,
        }
    }
}

fn send_all(states: &Receiver<State>) {
    for state in states {
        // A missing manager must not stop the cluster.
        if let Err(error) = send(&state) {
            tracing::warn!(%error, ?state, "cannot notify the service manager");
        }
    }
}

fn send(state: &State) -> std::io::Result<()> {
    match state {
        State::Ready => sd_notify::notify(&[NotifyState::Ready]),
        State::Stopping => sd_notify::notify(&[NotifyState::Stopping]),
        State::Status(text) => {
            let line = text.replace('\n', " ");
            sd_notify::notify(&[NotifyState::Status(&line)])
        }
        State::Alive => sd_notify::notify(&[NotifyState::Watchdog]),
        State::Watchdog(limit) => {
            let micros = u32::try_from(limit.as_micros()).unwrap_or(u32::MAX);
            sd_notify::notify(&[NotifyState::WatchdogUsec(micros)])
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_secs(30);

    #[tokio::test(start_paused = true)]
    async fn a_loop_that_turns_is_told_of_once_a_period() {
        let (queue, states) = sync_channel(QUEUE);
        let mut manager = Manager::new(queue, Some(LIMIT));
        for _ in 0..3 {
            for _ in 0..5 {
                manager.turned();
            }
            assert_eq!(states.try_iter().collect::<Vec<_>>(), [State::Alive]);
            let begun = Instant::now();
            manager.due().await;
            assert_eq!(begun.elapsed(), LIMIT / KEEP_ALIVES);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_loop_that_is_stuck_is_not_told_of() {
        let (queue, states) = sync_channel(QUEUE);
        let _manager = Manager::new(queue, Some(LIMIT));
        tokio::time::sleep(LIMIT * 2).await;
        assert_eq!(states.try_iter().count(), 0);
    }

    #[test]
    fn the_watchdog_follows_a_long_detection_time_and_never_undercuts_the_unit() {
        let (queue, states) = sync_channel(QUEUE);
        let mut manager = Manager::new(queue, Some(LIMIT));
        for detection_ms in [1000, 15_000, 60_000, 60_000, 1000] {
            manager.follow_detection(detection_ms);
        }
        let limits = [Duration::from_secs(120), LIMIT].map(State::Watchdog);
        assert_eq!(states.try_iter().collect::<Vec<_>>(), limits);
    }

    #[test]
    fn a_manager_that_hangs_is_not_waited_for() {
        let (queue, states) = sync_channel(QUEUE);
        let manager = Manager::new(queue, None);
        for _ in 0..2 * QUEUE {
            manager.tell(State::Ready);
        }
        assert_eq!(states.try_iter().count(), QUEUE);
    }
}
