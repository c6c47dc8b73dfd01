// SPDX-License-Identifier: GPL-2.0-only
//! A cluster's one to three disks, accessed in parallel and with a timeout.

mod drive;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::mpsc::channel;
use std::time::Duration;
use std::time::Instant;

use uuid::Uuid;
use watchdog_core::marks::Claim;
use watchdog_core::pill;
use watchdog_core::pill::Command;
use watchdog_core::pill::Finding;
use watchdog_core::pill::Outcome;
use watchdog_core::pill::Receipt;
use watchdog_core::protocol::Disk;

use self::drive::Drive;
pub use self::drive::Owner;
pub use self::drive::Reading;
use crate::error::Error;
use crate::error::Fault;
use crate::format::Message;
use crate::format::Slot;
use crate::worker::Worker;

/// A pill that a majority of the disks has taken, or that was not needed.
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
    /// How long a call waits for a disk that it can do without, or if it has no timeout of its own.
    pub const TIMEOUT: Duration = Duration::from_secs(pill::DISK_TIMEOUT_S as u64);

    /// Starts the threads, without any I/O.
    ///
    /// # Errors
    /// [`Error::List`], also for two paths to one disk; or a thread cannot be started.
    pub fn new(disks: &[Disk]) -> Result<Self, Error> {
        if !(1..=pill::DISKS_MAX).contains(&disks.len()) {
            return Err(Error::List);
        }
        let uuids = disks.iter().filter_map(|disk| disk.uuid.parse().ok());
        let sorted = BTreeSet::<Uuid>::from_iter(uuids.clone());
        if sorted.len() != disks.len() {
            return Err(Error::List);
        }
        let mut workers = Vec::new();
        for (Disk { path, .. }, uuid) in disks.iter().zip(uuids) {
            let rank = sorted.range(..uuid).count();
            let worker = Worker::spawn(Drive::new(path.clone(), uuid, rank));
            let worker = worker.map_err(|error| Fault::Io(error).at(path))?;
            workers.push((path.clone(), worker));
        }
        Ok(Self(workers))
    }

    /// One error for each disk that cannot serve a node with this fencing wait, or that has no
    /// evidence for its claim. Writes nothing.
    #[must_use]
    pub fn check(&self, node: &str, wait_ms: u64, claim: Option<Claim>) -> Vec<Error> {
        let node = node.to_owned();
        let check = move |drive: &mut Drive, _| {
            let slot = drive.slot(&node, wait_ms)?;
            claim.map(|claim| drive.evidence(&slot, &claim)).transpose()
        };
        self.on_each(Self::TIMEOUT, |_| true, check).1
    }

    /// Writes a pill for the victim's claimed boot. The wait begins when this returns, and
    /// [`Self::verify`] follows it.
    ///
    /// # Errors
    /// No majority of the disks took the pill. A disk takes none if it lacks evidence for the
    /// claim, or holds a pill for the sender.
    pub fn deliver(
        &self,
        (victim, claim): (&str, Claim),
        sender: &str,
        timeout: Duration,
    ) -> Result<Delivery, Error> {
        let pill = Message {
            command: Command::Reset,
            sender: sender.to_owned(),
            id: Uuid::new_v4(),
            boot: Some(claim.boot),
        };
        let (victim, count) = (victim.to_owned(), self.0.len());
        let is_enough = |receipts: &[_]| pill::is_delivered(count, receipts);
        let (receipts, errors) = self.on_each(timeout, is_enough, {
            let (victim, pill) = (victim.clone(), pill.clone());
            move |drive, deadline| drive.deliver((&victim, &claim), &pill, deadline)
        });
        if !is_enough(&receipts) {
            return Err(Error::TooFew(pill::majority(count), errors));
        }
        Ok(Delivery {
            victim,
            pill,
            receipts,
        })
    }

    /// Reads the disks after the wait.
    #[must_use]
    pub fn verify(&self, delivery: &Delivery, claim: Claim, timeout: Duration) -> Outcome {
        let judge = |slots: &[Option<(usize, Slot)>]| {
            let pairs = slots.iter().zip(&delivery.receipts);
            let findings = pairs.filter_map(|(slot, receipt)| {
                slot.as_ref().map(|(disk, slot)| Finding {
                    disk: *disk,
                    receipt: *receipt,
                    intact: slot.message == delivery.pill,
                    trace: slot.trace.clone(),
                })
            });
            pill::judge(self.0.len(), &claim, &Vec::from_iter(findings))
        };
        let victim = delivery.victim.clone();
        let read = move |drive: &mut Drive, _| Ok((drive.rank, drive.slot(&victim, 0)?));
        judge(
            &self
                .on_each(timeout, |slots| judge(slots) != Outcome::Lost, read)
                .0,
        )
    }

    /// Checks the disks before a node arms, and clears the pills of its previous boot.
    ///
    /// # Errors
    /// Too few disks work to give a lease.
    pub fn attach(&self, owner: &Owner) -> Result<(), Error> {
        let owner = owner.clone();
        let attach = move |drive: &mut Drive, _| {
            drive.detach();
            drive.poll(&owner)
        };
        let (_, errors) = self.on_each(Self::TIMEOUT, |_| true, attach);
        let needed = pill::lease_quorum(self.0.len());
        if self.0.len() - errors.len() < needed {
            return Err(Error::TooFew(needed, errors));
        }
        Ok(())
    }

    /// Starts a poll of each disk that becomes idle `within` this time, and returns at once.
    /// The disk's thread calls `report` with its index and the result.
    pub fn poll(
        &self,
        owner: &Owner,
        within: Duration,
        report: impl FnOnce(usize, Result<Reading, Fault>) + Clone + Send + 'static,
    ) {
        let deadline = Instant::now() + within;
        for (index, (_, worker)) in self.0.iter().enumerate() {
            let (owner, report) = (owner.clone(), report.clone());
            worker.submit(deadline, move |drive| report(index, drive.poll(&owner)));
        }
    }

    /// Runs a job on all disks. Returns each disk's result, and an error for each that has none.
    /// Once the results are enough, the other disks get only [`Self::TIMEOUT`].
    fn on_each<T: Send + 'static>(
        &self,
        timeout: Duration,
        is_enough: impl Fn(&[Option<T>]) -> bool,
        job: impl FnOnce(&mut Drive, Instant) -> Result<T, Fault> + Clone + Send + 'static,
    ) -> (Vec<Option<T>>, Vec<Error>) {
        let (begun, (sender, results)) = (Instant::now(), channel());
        let deadline = begun + timeout;
        for (index, (_, worker)) in self.0.iter().enumerate() {
            let (job, sender) = (job.clone(), sender.clone());
            worker.submit(deadline, move |drive| {
                let _ = sender.send((index, job(drive, deadline)));
            });
        }
        drop(sender);
        let (mut values, mut faults): (Vec<_>, Vec<_>) =
            self.0.iter().map(|_| (None, Some(Fault::Hung))).unzip();
        loop {
            let limit = match is_enough(&values) {
                true => timeout.min(Self::TIMEOUT),
                false => timeout,
            };
            match results.recv_timeout(limit.saturating_sub(begun.elapsed())) {
                Ok((index, Ok(value))) => (values[index], faults[index]) = (Some(value), None),
                Ok((index, Err(fault))) => faults[index] = Some(fault),
                Err(_) => break,
            }
        }
        let faults = faults.into_iter().zip(&self.0);
        let errors = faults.filter_map(|(fault, (path, _))| Some(fault?.at(path)));
        (values, errors.collect())
    }
}

#[cfg(test)]
mod tests;
