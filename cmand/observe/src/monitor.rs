// SPDX-License-Identifier: GPL-2.0-only
//! Repeated observation for live displays. A slow source never delays the others for long.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::path::Path;
use std::path::PathBuf;
use std::sync::mpsc;
use std::time::Duration;
use std::time::Instant;

use cluster_rt::daemons::Daemon;
use dlm_controld_client::Reply;
use dlm_controld_client::Request;
use dlm_controld_client::blockers;

use crate::daemon::Cause;
use crate::daemon::Session;
use crate::daemon::Unavailable;
use crate::snapshot::Snapshot;

/// The pause between two polls.
pub const INTERVAL: Duration = Duration::from_secs(1);

/// How long a caller waits for a background query before it takes the previous result.
const QUERY_WAIT: Duration = Duration::from_millis(500);

/// How long the result of a background query is shown after the next one was due.
const EXPIRY: Duration = Duration::from_secs(8);

/// A wait report costs all nodes processor time for each of its lines, so a long one is reused.
const REUSE_PER_LINE: Duration = Duration::from_millis(50);
const REUSE_LINES_MAX: usize = 100;

/// The cluster-wide wait report as a tree.
pub type Waits = Result<Vec<blockers::Line>, Unavailable>;

/// The state of this node.
#[derive(Debug, Clone)]
pub struct Observation {
    /// The daemons.
    pub snapshot: Snapshot,
    /// `None` with the in-tree module, or if the query failed.
    pub module: Option<Module>,
}

/// The statistics of Conclave's dlm.ko.
#[derive(Debug, Clone)]
pub struct Module {
    /// Lockspaces by name. One that has just been removed has no counters.
    pub lockspaces: BTreeMap<String, (dlm_client::Lockspace, Option<dlm_client::Counters>)>,
    /// Read-ahead by lockspace.
    pub read_ahead: BTreeMap<String, dlm_client::ReadAhead>,
    /// The other nodes.
    pub peers: Vec<dlm_client::Node>,
}

impl Module {
    fn read() -> Option<Self> {
        let mut client = dlm_client::Client::open().ok()?;
        let mut peers = client.nodes().ok()?;
        peers.retain(|node| !node.local);
        let mut read_ahead = BTreeMap::new();
        let lockspaces = client.lockspaces().ok()?.into_iter().map(|it| {
            let counters = client.counters(&it.name).ok();
            if let Ok(counts) = client.read_ahead(&it.name) {
                read_ahead.insert(it.name.clone(), counts);
            }
            (it.name.clone(), (it, counters))
        });
        let lockspaces = lockspaces.collect();
        Some(Self {
            lockspaces,
            read_ahead,
            peers,
        })
    }
}

/// Polls one node. It starts no query between calls.
#[derive(Debug)]
pub struct Monitor {
    socket: PathBuf,
    timeout: Duration,
    module: Background<Option<Module>>,
    waits: Background<Waits>,
}

impl Monitor {
    /// The arguments are those of [`Snapshot::take`].
    #[must_use]
    pub fn new(socket: &Path, timeout: Duration) -> Self {
        Self {
            socket: socket.to_owned(),
            timeout,
            module: Background::IDLE,
            waits: Background::IDLE,
        }
    }

    /// Queries the local daemons and the module.
    pub fn poll(&mut self) -> Observation {
        let snapshot = Snapshot::take(&self.socket, self.timeout);
        // Looking up an unknown netlink family would make the kernel run modprobe each time.
        let module = match &snapshot.dlm_controld {
            Ok(it) if it.status.kernel == "netlink" => {
                self.module.get(|_| Duration::ZERO, Module::read).cloned()
            }
            Ok(_) | Err(_) => None,
        };
        Observation {
            snapshot,
            module: module.flatten(),
        }
    }

    /// Queries all nodes for waiting lock requests. `None` while there is no recent answer.
    /// `redact` withholds paths, process names and lock names even if this user may see them.
    pub fn waits(&mut self, redact: bool) -> Option<&Waits> {
        let session = Session::new(Daemon::DlmControld, &self.socket, blockers::TIMEOUT);
        let reuse = |waits: &Waits| {
            REUSE_PER_LINE * waits.as_ref().map_or(0, Vec::len).min(REUSE_LINES_MAX) as u32
        };
        self.waits.get(reuse, move || {
            let Reply::Blockers(mut report) = session.call(&Request::Blockers)? else {
                return Err(session.error(Cause::Failed, "sent the wrong reply"));
            };
            if redact {
                report.redact(&BTreeSet::new());
            }
            Ok(report.tree())
        })
    }
}

/// A query that may block. At most one runs at a time.
#[derive(Debug)]
struct Background<T> {
    running: Option<mpsc::Receiver<(Instant, T)>>,
    last: Option<(Instant, T)>,
}

impl<T: Send + 'static> Background<T> {
    const IDLE: Self = Self {
        running: None,
        last: None,
    };

    /// `reuse` says how long a result makes another query unnecessary.
    fn get(
        &mut self,
        reuse: fn(&T) -> Duration,
        query: impl FnOnce() -> T + Send + 'static,
    ) -> Option<&T> {
        self.collect(Duration::ZERO);
        let is_due = |(at, result): &(Instant, T)| at.elapsed() >= reuse(result);
        if self.running.is_none() && self.last.as_ref().is_none_or(is_due) {
            let (sender, receiver) = mpsc::sync_channel(1);
            self.running = Some(receiver);
            std::thread::spawn(move || {
                let result = query();
                sender.send((Instant::now(), result))
            });
            self.collect(QUERY_WAIT);
        }
        let (at, result) = self.last.as_ref()?;
        (at.elapsed() < reuse(result) + EXPIRY).then_some(result)
    }

    fn collect(&mut self, wait: Duration) {
        match self.running.as_ref().map(|it| it.recv_timeout(wait)) {
            None | Some(Err(mpsc::RecvTimeoutError::Timeout)) => {}
            Some(result) => (self.running, self.last) = (None, result.ok()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_result_is_reused_only_for_its_time() {
        let mut background = Background::IDLE;
        background.last = Some((Instant::now(), 1));
        assert_eq!(background.get(|_| Duration::from_hours(1), || 2), Some(&1));
        assert!(background.running.is_none());
        background.get(|_| Duration::ZERO, || 3);
        background.collect(Duration::from_mins(1));
        assert_eq!(background.last.unwrap().1, 3);
    }
}
