// SPDX-License-Identifier: GPL-2.0-only
//! Pings the node's other daemons, and kills one that stops answering. See [`crate::hangs`].

use std::collections::BTreeMap;

use cluster_rt::daemons::Daemon;
use cluster_rt::server::ClientId;
use cluster_rt::server::Peer;
use cmand_client::Event;
use nix::sys::signal::Signal;
use nix::sys::signal::kill;
use nix::unistd::Pid;
use tokio::time::Instant;

use super::ports::Ports;
use crate::hangs;
use crate::hangs::KeepAlives;

struct Supervised {
    daemon: Daemon,
    pid: Pid,
    /// The pings since its last answer.
    unanswered: u32,
}

pub(super) struct Supervisor {
    /// `None` without a service manager. Nothing is supervised then.
    keep_alives: Option<KeepAlives>,
    daemons: BTreeMap<ClientId, Supervised>,
    check_at: Instant,
}

impl Supervisor {
    pub(super) fn new(keep_alives: Option<KeepAlives>) -> Self {
        Self {
            keep_alives,
            daemons: BTreeMap::new(),
            check_at: Instant::now(),
        }
    }

    /// Adds a client that has promised to answer pings, if it is one of Conclave's daemons.
    pub(super) fn add(&mut self, client: ClientId, name: &str, peer: Peer) {
        let Some(daemon) = Daemon::ALL.into_iter().find(|daemon| daemon.name() == name) else {
            return;
        };
        // A process in another namespace has the id 0, which would signal cmand's own group.
        if peer.is_privileged() && peer.pid > 0 {
            let supervised = Supervised {
                daemon,
                pid: Pid::from_raw(peer.pid),
                unanswered: 0,
            };
            self.daemons.insert(client, supervised);
        }
    }

    pub(super) fn remove(&mut self, client: ClientId) {
        self.daemons.remove(&client);
    }

    pub(super) fn note_answer(&mut self, client: ClientId) {
        if let Some(supervised) = self.daemons.get_mut(&client) {
            supervised.unanswered = 0;
        }
    }

    /// When [`Self::check`] is due.
    pub(super) fn check_at(&self) -> Option<Instant> {
        self.keep_alives.as_ref().map(|_| self.check_at)
    }

    pub(super) fn check(&mut self, ports: &Ports, detection_ms: u32) {
        self.check_at = Instant::now() + hangs::CHECK_INTERVAL;
        let limit = hangs::check_limit(detection_ms);
        self.daemons.retain(|client, supervised| {
            if supervised.unanswered >= limit {
                supervised.kill();
                return false;
            }
            supervised.unanswered += 1;
            ports.server.event(*client, Event::Ping);
            true
        });
    }

    /// Tells cmand's own supervisor that both of its threads work.
    pub(super) fn send_keep_alive(&self, detection_ms: u32) {
        if let Some(keep_alives) = &self.keep_alives {
            keep_alives.send(hangs::check_limit(detection_ms));
        }
    }
}

impl Supervised {
    fn kill(&self) {
        let name = self.daemon.name();
        let silent_s = (hangs::CHECK_INTERVAL * self.unanswered).as_secs();
        match kill(self.pid, Signal::SIGKILL) {
            Ok(()) => tracing::error!("killed {name}, which had not answered for {silent_s} s"),
            Err(error) => tracing::error!(%error, "{name} hangs, and cannot be killed"),
        }
    }
}
