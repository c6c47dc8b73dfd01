// SPDX-License-Identifier: GPL-2.0-only
//! Repeated observation for live displays. A slow source never delays the others for long.

use std::collections::BTreeMap;
use std::path::Path;
use std::path::PathBuf;
use std::sync::mpsc;
use std::time::Duration;
use std::time::Instant;

use dlm_controld_client::Reply;
use dlm_controld_client::Request;
use dlm_controld_client::blockers;

use crate::daemon::Cause;
use crate::daemon::Daemon;
use crate::daemon::Session;
use crate::daemon::Unavailable;
use crate::snapshot::Snapshot;

/// The pause between two polls.
pub const INTERVAL: Duration = Duration::from_secs(1);

/// How long a caller waits for a background query before it takes the previous result.
const PATIENCE: Duration = Duration::from_millis(500);

/// The age at which the result of a background query is discarded.
const EXPIRY: Duration = Duration::from_secs(8);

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
    /// Lockspaces by name. The module of release 0.1.0 has no counters.
    pub lockspaces: BTreeMap<String, (dlm_client::Lockspace, Option<dlm_client::Counters>)>,
    /// The other nodes.
    pub peers: Vec<dlm_client::Node>,
}

impl Module {
    fn read() -> Option<Self> {
        let mut client = dlm_client::Client::open().ok()?;
        let mut peers = client.nodes().ok()?;
        peers.retain(|node| !node.local);
        let lockspaces = client.lockspaces().ok()?.into_iter().map(|it| {
            let counters = client.counters(&it.name).ok();
            (it.name.clone(), (it, counters))
        });
        let lockspaces = lockspaces.collect();
        Some(Self { lockspaces, peers })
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
            Ok(it) if it.status.kernel == "netlink" => self.module.get(Module::read).cloned(),
            Ok(_) | Err(_) => None,
        };
        Observation {
            snapshot,
            module: module.flatten(),
        }
    }

    /// Queries all nodes for waiting lock requests. `None` while there is no recent answer.
    /// `redact` withholds paths and process names even if this user may see them.
    pub fn waits(&mut self, redact: bool) -> Option<&Waits> {
        let session = Session::new(Daemon::DlmControld, &self.socket, blockers::TIMEOUT);
        self.waits.get(move || {
            let Reply::Blockers(mut report) = session.call(&Request::Blockers)? else {
                return Err(session.error(Cause::Failed, "sent the wrong reply"));
            };
            if redact {
                report.redact();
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

    fn get(&mut self, query: impl FnOnce() -> T + Send + 'static) -> Option<&T> {
        self.collect(Duration::ZERO);
        if self.running.is_none() {
            let (sender, receiver) = mpsc::sync_channel(1);
            self.running = Some(receiver);
            std::thread::spawn(move || {
                let result = query();
                sender.send((Instant::now(), result))
            });
            self.collect(PATIENCE);
        }
        let (at, result) = self.last.as_ref()?;
        (at.elapsed() < EXPIRY).then_some(result)
    }

    fn collect(&mut self, patience: Duration) {
        match self.running.as_ref().map(|it| it.recv_timeout(patience)) {
            None | Some(Err(mpsc::RecvTimeoutError::Timeout)) => {}
            Some(result) => (self.running, self.last) = (None, result.ok()),
        }
    }
}
