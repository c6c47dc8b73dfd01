// SPDX-License-Identifier: GPL-2.0-only
//! The thread that reads the kernel's requests for POSIX locks.
//!
//! A request for a file that this node keeps is read, decided and answered here: two system calls,
//! and nothing else of the daemon is woken. A request that the group has to agree on goes from here
//! to cmand; the daemon's loop takes it when it comes back. Both work on [`Locks`] in turn.

use std::sync::Arc;
use std::sync::Weak;
use std::thread;
use std::time::Duration;
use std::time::Instant;

use cluster_rt::client::CallError;
use cluster_rt::client::Sender;
use cluster_rt::log;
use tokio::runtime::Handle;
use tokio::sync::Mutex;

use super::Message;
use super::Plocks;
use super::device::Device;
use super::device::Requests;
use super::outgoing::Outgoing;

/// Between two attempts with a device that is not there or fails.
const PAUSE: Duration = Duration::from_secs(1);

/// POSIX locks, and the way to cmand. The cores' messages are sent before any thread takes another
/// step: their order matters.
pub(crate) struct Locks {
    pub(crate) plocks: Plocks,
    pub(crate) cmand: Sender,
    pub(crate) outgoing: Outgoing,
}

impl Locks {
    /// Sends the messages about POSIX locks, as far as cmand has room; the rest follows with the
    /// next call after something came back.
    pub(crate) async fn send(&mut self, messages: Vec<Message>) -> Result<(), CallError> {
        self.outgoing.push(messages);
        while let Some((group, payload)) = self.outgoing.next() {
            let (to, length) = (group.clone(), payload.len());
            let request = cmand_client::Request::GroupSend { group, payload };
            let id = self.cmand.queue(&request)?;
            self.outgoing.sent(id, to, length);
        }
        self.cmand.flush().await
    }
}

/// Starts the thread. It ends soon after the daemon has dropped the locks, or at once when cmand is
/// gone, which the daemon finds out by itself. `begun`: the zero of the cores' time.
///
/// # Errors
/// The system's error if the thread cannot be started.
pub(crate) fn start(locks: &Arc<Mutex<Locks>>, begun: Instant) -> std::io::Result<()> {
    let (locks, runtime) = (Arc::downgrade(locks), Handle::current());
    let run = move || {
        let _guard = EndsDaemon;
        if let Some(device) = open(&locks) {
            // Ends when there is nobody to serve.
            let _ = serve(&locks, &runtime, device, begun);
        }
    };
    let thread = thread::Builder::new().name("plocks".to_owned());
    thread.spawn(run).map(drop)
}

/// A daemon that does not hear the kernel any more must not go on.
struct EndsDaemon;

impl Drop for EndsDaemon {
    fn drop(&mut self) {
        if thread::panicking() {
            std::process::abort();
        }
    }
}

/// The time of the cores, which began then.
pub(crate) fn since(begun: Instant) -> super::Instant {
    super::Instant(u64::try_from(begun.elapsed().as_millis()).unwrap_or(u64::MAX))
}

fn complain(error: &std::io::Error) {
    if log::is_due("plock device", "read") {
        tracing::error!(%error, "cannot read POSIX lock requests from the kernel; retrying");
    }
    thread::sleep(PAUSE);
}

/// Opens the device when it is there; none: the daemon has ended.
fn open(locks: &Weak<Mutex<Locks>>) -> Option<Device> {
    while locks.strong_count() > 0 {
        match Device::open() {
            Ok(device) => return Some(device),
            Err(error) => complain(&error),
        }
    }
    None
}

/// Serves the device until the daemon has ended (`None`). The file stays the same when it fails:
/// what was read from another one that is closed would be read again.
pub(super) fn serve(
    locks: &Weak<Mutex<Locks>>,
    runtime: &Handle,
    device: Device,
    begun: Instant,
) -> Option<()> {
    let mut requests = Requests::new(device.clone());
    let mut rate = {
        let locks = locks.upgrade()?;
        let plocks = &mut runtime.block_on(locks.lock()).plocks;
        plocks.device = Some(device);
        Rate::new(plocks.rate_limit)
    };
    loop {
        rate.wait();
        let records = match requests.next(rate.left()) {
            Ok(records) => records,
            Err(error) => {
                complain(&error);
                drop(locks.upgrade()?);
                continue;
            }
        };
        rate.take(records.len());
        let more = || {
            let record = (rate.left() > 0).then(|| requests.more()).flatten()?;
            rate.take(1);
            Some(record)
        };
        let locks = locks.upgrade()?;
        let now = since(begun);
        let limit = runtime.block_on(async {
            let mut locks = locks.lock().await;
            let messages = locks.plocks.handle_requests(now, records, more);
            locks.send(messages).await?;
            Ok::<_, CallError>(locks.plocks.rate_limit)
        });
        rate.set_limit(limit.ok()?);
    }
}

/// How many requests are taken from the kernel in a second.
struct Rate {
    /// 0: no limit.
    limit: usize,
    taken: usize,
    since: Instant,
}

impl Rate {
    fn new(limit: u32) -> Self {
        Self {
            limit: usize::try_from(limit).unwrap_or(usize::MAX),
            taken: 0,
            since: Instant::now(),
        }
    }

    /// Another limit begins with a second of its own.
    fn set_limit(&mut self, limit: u32) {
        if usize::try_from(limit) != Ok(self.limit) {
            *self = Self::new(limit);
        }
    }

    fn left(&self) -> usize {
        match self.limit {
            0 => usize::MAX,
            limit => limit.saturating_sub(self.taken),
        }
    }

    /// Waits until something may be taken.
    fn wait(&mut self) {
        if self.limit == 0 {
            return;
        }
        let second = Duration::from_secs(1);
        if self.left() == 0 {
            thread::sleep(second.saturating_sub(self.since.elapsed()));
        }
        if self.since.elapsed() >= second {
            self.taken = 0;
            self.since = Instant::now();
        }
    }

    fn take(&mut self, count: usize) {
        self.taken = self.taken.saturating_add(count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_takes_so_many_requests_a_second() {
        let mut rate = Rate::new(3);
        rate.wait();
        assert_eq!(rate.left(), 3);
        rate.take(3);
        assert_eq!(rate.left(), 0);
        rate.set_limit(3);
        assert_eq!(rate.left(), 0);
        rate.set_limit(5);
        assert_eq!(rate.left(), 5);
        assert_eq!(Rate::new(0).left(), usize::MAX);
    }
}
