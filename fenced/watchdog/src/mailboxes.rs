// SPDX-License-Identifier: GPL-2.0-only
//! This node's mailboxes on the poison-pill disks, and the health of each disk.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use cmand_view::Instant;
use pill_disk::Disks;
use pill_disk::Fault;
use pill_disk::Owner;
use pill_disk::format::Message;
use tokio::sync::mpsc;
use watchdog_core::pill::Command;
use watchdog_core::protocol::Disk;

/// Results that can wait for the event loop. A dropped one is read again at the next poll.
const QUEUE: usize = 16;

/// A disk's index, a time before the read was submitted, and the result.
type Reading<T> = (usize, Instant, T);

struct Health {
    disk: Disk,
    answered: Instant,
    warning: Option<String>,
}

impl Health {
    fn set(&mut self, fault: Option<String>) {
        let path = self.disk.path.display();
        let warning = fault.map(|fault| format!("pill disk {path}: {fault}"));
        match &warning {
            _ if warning == self.warning => {}
            Some(warning) => tracing::warn!("{warning}"),
            None => tracing::info!("pill disk {path} is usable again"),
        }
        self.warning = warning;
    }
}

/// The disks of one arming.
pub(crate) struct Mailboxes {
    disks: Arc<Disks>,
    owner: Owner,
    health: Vec<Health>,
    sender: mpsc::Sender<Reading<Result<Message, Fault>>>,
    results: mpsc::Receiver<Reading<Result<Message, Fault>>>,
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
            Some(old) if old.health.iter().map(|health| &health.disk).eq(list) => old.disks,
            Some(_) | None => Arc::new(Disks::new(list)?),
        };
        let health = list.iter().map(|disk| Health {
            disk: disk.clone(),
            answered: now,
            warning: None,
        });
        let (sender, results) = mpsc::channel(QUEUE);
        Ok(Self {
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

    /// Starts a read on each disk.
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

    /// The next successful read. Safe to cancel.
    pub(crate) async fn next(&mut self) -> Option<Reading<Message>> {
        loop {
            let (disk, submitted, result) = self.results.recv().await?;
            let health = &mut self.health[disk];
            health.answered = submitted;
            health.set(match result.as_ref().map(|message| message.command) {
                Ok(Command::Unknown(code)) => {
                    Some(format!("unknown command {code} in the mailbox"))
                }
                Ok(_) => None,
                Err(fault) => Some(fault.to_string()),
            });
            if let Ok(message) = result {
                return Some((disk, submitted, message));
            }
        }
    }

    pub(crate) fn warnings(&self) -> impl Iterator<Item = String> {
        self.health.iter().filter_map(|it| it.warning.clone())
    }
}
