// SPDX-License-Identifier: GPL-2.0-only
//! This node's mailboxes on the poison-pill disks, and the health of each disk.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use cmand_view::Instant;
use pill_disk::Disks;
use pill_disk::Fault;
use pill_disk::Owner;
use pill_disk::Reading;
use pill_disk::format::Message;
use tokio::sync::mpsc;
use watchdog_core::marks::Peer;
use watchdog_core::pill::Command;
use watchdog_core::protocol::Disk;
use watchdog_core::protocol::DiskStatus;

/// Results that can wait for the event loop. A dropped one is read again at the next poll.
const QUEUE: usize = 16;

/// A disk's index, a time before the read was submitted, and the result.
type Polled<T> = (usize, Instant, T);

struct Health {
    status: DiskStatus,
    answered: Instant,
}

impl Health {
    fn set(&mut self, fault: Option<String>) {
        if self.status.fault == fault {
            return;
        }
        self.status.fault = fault;
        match self.status.warning() {
            Some(warning) => tracing::warn!("{warning}"),
            None => tracing::info!("pill disk {} is usable again", self.status.path.display()),
        }
    }
}

/// The disks of one arming.
pub(crate) struct Mailboxes {
    list: Vec<Disk>,
    disks: Arc<Disks>,
    owner: Owner,
    health: Vec<Health>,
    sender: mpsc::Sender<Polled<Result<Reading, Fault>>>,
    results: mpsc::Receiver<Polled<Result<Reading, Fault>>>,
}

impl Mailboxes {
    /// Reuses the threads of `previous`, so that repeated attempts on a hung disk leak none.
    pub(crate) fn new(
        list: &[Disk],
        owner: Owner,
        now: Instant,
        previous: Option<Self>,
    ) -> Result<Self> {
        let disks = match previous {
            Some(old) if old.list == list => old.disks,
            Some(_) | None => Arc::new(Disks::new(list)?),
        };
        let health = list.iter().map(|disk| Health {
            status: DiskStatus {
                path: disk.path.clone(),
                uuid: disk.uuid.to_ascii_lowercase(),
                mark: 0,
                fault: None,
            },
            answered: now,
        });
        let (sender, results) = mpsc::channel(QUEUE);
        Ok(Self {
            list: list.to_vec(),
            disks,
            owner,
            health: health.collect(),
            sender,
            results,
        })
    }

    /// Runs [`Disks::attach`] in another thread.
    pub(crate) fn attach(&self) -> impl Future<Output = Result<()>> + use<> {
        let (disks, owner) = (self.disks.clone(), self.owner.clone());
        async { Ok(tokio::task::spawn_blocking(move || disks.attach(&owner)).await??) }
    }

    /// Sets the claims for the next polls.
    pub(crate) fn set_peers(&mut self, peers: Vec<Peer>) {
        self.owner.peers = peers.into();
    }

    /// Starts a poll of each disk.
    pub(crate) fn poll(&mut self, now: Instant, interval: Duration) {
        let sender = self.sender.clone();
        self.disks.poll(&self.owner, interval, move |disk, result| {
            let _ = sender.try_send((disk, now, result));
        });
        for health in &mut self.health {
            if Duration::from_millis(now.since(health.answered)) > Disks::TIMEOUT + interval {
                health.set(Some(Fault::Hung.to_string()));
            }
        }
    }

    /// The next pill, or the next read that can give a lease. Safe to cancel.
    pub(crate) async fn next(&mut self) -> Option<Polled<Message>> {
        loop {
            let (disk, submitted, result) = self.results.recv().await?;
            let health = &mut self.health[disk];
            health.answered = submitted;
            health.set(
                result
                    .as_ref()
                    .map_or_else(|it| Some(it.to_string()), fault),
            );
            let Ok(reading) = result else { continue };
            health.status.mark = reading.mark;
            if reading.message.command.is_pill() || reading.sharing.gives_lease() {
                return Some((disk, submitted, reading.message));
            }
        }
    }

    pub(crate) fn status(&self) -> impl Iterator<Item = &DiskStatus> {
        self.health.iter().map(|health| &health.status)
    }

    pub(crate) fn warnings(&self) -> impl Iterator<Item = String> {
        self.status().filter_map(DiskStatus::warning)
    }
}

fn fault(reading: &Reading) -> Option<String> {
    if let Command::Unknown(code) = reading.message.command {
        return Some(format!("unknown command {code} in the mailbox"));
    }
    let missing = reading.sharing.missing();
    (!missing.is_empty()).then(|| Fault::NotShared(missing.join(", ")).to_string())
}
