// SPDX-License-Identifier: GPL-2.0-only
//! A cluster's one to three disks, accessed in parallel and with a timeout.

mod drive;

use std::path::PathBuf;
use std::sync::mpsc::channel;
use std::time::Duration;
use std::time::Instant;

use cmand_view::BootId;
use uuid::Uuid;
use watchdog_core::pill;
use watchdog_core::pill::Command;
use watchdog_core::pill::Finding;
use watchdog_core::pill::Outcome;
use watchdog_core::protocol::Disk;

use self::drive::Drive;
pub use self::drive::Owner;
use self::drive::Receipt;
use crate::error::Error;
use crate::error::Fault;
use crate::format::Message;
use crate::worker::Worker;

/// A pill that a majority of the disks has taken.
#[derive(Debug, Clone)]
pub struct Delivery {
    victim: String,
    pill: Message,
    receipts: Vec<Option<Receipt>>,
}

/// The disks, each with a thread. Keep one instance: the thread of a hung disk cannot be ended.
#[derive(Debug)]
pub struct Disks(Vec<(PathBuf, Worker<Drive>)>);

impl Disks {
    /// The longest time that a call blocks. It is sbd's default I/O timeout.
    pub const TIMEOUT: Duration = Duration::from_secs(3);

    /// Starts the threads, without any I/O.
    ///
    /// # Errors
    /// [`Error::List`], also for two paths to one disk; or a thread cannot be started.
    pub fn new(disks: &[Disk]) -> Result<Self, Error> {
        if !(1..=pill::DISKS_MAX).contains(&disks.len()) {
            return Err(Error::List);
        }
        let (mut uuids, mut workers) = (Vec::new(), Vec::new());
        for Disk { path, uuid } in disks {
            let uuid = uuid.parse().ok().filter(|uuid| !uuids.contains(uuid));
            let uuid = uuid.ok_or(Error::List)?;
            uuids.push(uuid);
            let worker = Worker::spawn(Drive::new(path.clone(), uuid));
            let worker = worker.map_err(|error| Fault::Io(error).at(path))?;
            workers.push((path.clone(), worker));
        }
        Ok(Self(workers))
    }

    /// One error for each disk that cannot serve a node with this fencing wait. Writes nothing.
    #[must_use]
    pub fn check(&self, node: &str, wait_ms: u64) -> Vec<Error> {
        let node = node.to_owned();
        self.on_each(move |drive, _| drive.slot(&node, wait_ms)).1
    }

    /// Writes a pill. The wait begins when this returns, and [`Self::verify`] follows it.
    ///
    /// # Errors
    /// No majority of the disks took the pill. A disk that holds one for the sender takes none.
    pub fn deliver(&self, victim: &str, sender: &str, command: Command) -> Result<Delivery, Error> {
        let pill = Message {
            command,
            sender: sender.to_owned(),
            id: Uuid::new_v4(),
        };
        let victim = victim.to_owned();
        let (receipts, errors) = self.on_each({
            let (victim, pill) = (victim.clone(), pill.clone());
            move |drive, deadline| drive.deliver(&victim, &pill, deadline)
        });
        self.require(pill::majority(self.0.len()), errors)?;
        Ok(Delivery {
            victim,
            pill,
            receipts,
        })
    }

    /// Reads the disks after the wait. `boot` is the boot that was to be fenced, if it is known.
    #[must_use]
    pub fn verify(&self, delivery: &Delivery, boot: Option<BootId>) -> Outcome {
        let victim = delivery.victim.clone();
        let (slots, _) = self.on_each(move |drive, _| drive.slot(&victim, 0));
        let pairs = slots.into_iter().zip(&delivery.receipts);
        let findings: Vec<Finding> = pairs
            .filter_map(|(slot, receipt)| slot.zip(*receipt))
            .map(|(slot, receipt)| Finding {
                intact: slot.message == delivery.pill && slot.message.command.is_pill(),
                boot_before: receipt.boot,
                boot_after: slot.boot,
            })
            .collect();
        pill::judge(self.0.len(), boot, &findings)
    }

    /// Checks the disks before a node arms, and clears the pills of its previous boot.
    ///
    /// # Errors
    /// Too few disks work to give a lease.
    pub fn attach(&self, owner: &Owner) -> Result<(), Error> {
        let owner = owner.clone();
        let (_, errors) = self.on_each(move |drive, _| {
            drive.detach();
            drive.poll(&owner)
        });
        self.require(pill::lease_quorum(self.0.len()), errors)
    }

    /// Starts a read of the owner's mailbox on each disk that becomes idle `within` this time, and
    /// returns at once. The disk's thread calls `report` with its index and the result.
    pub fn poll(
        &self,
        owner: &Owner,
        within: Duration,
        report: impl FnOnce(usize, Result<Message, Fault>) + Clone + Send + 'static,
    ) {
        let deadline = Instant::now() + within;
        for (index, (_, worker)) in self.0.iter().enumerate() {
            let (owner, report) = (owner.clone(), report.clone());
            worker.submit(deadline, move |drive| report(index, drive.poll(&owner)));
        }
    }

    fn require(&self, needed: usize, errors: Vec<Error>) -> Result<(), Error> {
        if self.0.len() - errors.len() < needed {
            return Err(Error::TooFew(needed, errors));
        }
        Ok(())
    }

    /// Runs a job on all disks. Returns each disk's result, and an error for each that has none.
    fn on_each<T: Send + 'static>(
        &self,
        job: impl FnOnce(&mut Drive, Instant) -> Result<T, Fault> + Clone + Send + 'static,
    ) -> (Vec<Option<T>>, Vec<Error>) {
        let deadline = Instant::now() + Self::TIMEOUT;
        let mut pending = Vec::new();
        for (path, worker) in &self.0 {
            let (job, (sender, result)) = (job.clone(), channel());
            worker.submit(deadline, move |drive| {
                let _ = sender.send(job(drive, deadline));
            });
            pending.push((path, result));
        }
        let (mut values, mut errors) = (Vec::new(), Vec::new());
        for (path, result) in pending {
            let result = result.recv_timeout(deadline.saturating_duration_since(Instant::now()));
            let result = result.unwrap_or(Err(Fault::Hung));
            values.push(result.map_err(|fault| errors.push(fault.at(path))).ok());
        }
        (values, errors)
    }
}

#[cfg(test)]
mod tests;
