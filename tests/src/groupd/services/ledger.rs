// SPDX-License-Identifier: GPL-2.0-only
//! The participants' disks, and what their programs have done. Each node has one participant.

use std::collections::{BTreeMap, BTreeSet};

use conclave_services::GroupError;
use conclave_services::transaction::{Log, Outcome, Record, TransactionId};

use crate::Violation;
use crate::groupd::{World, require};

type Records = BTreeMap<TransactionId, Record>;

#[derive(Default)]
pub(super) struct Ledger {
    pub(super) loses_outcomes: bool,
    disks: BTreeMap<u32, Records>,
    /// The participants that have not voted yes.
    unwilling: BTreeMap<TransactionId, BTreeSet<u32>>,
    /// Programs that have prepared a transaction, and not applied its outcome.
    prepared: BTreeSet<(TransactionId, u32)>,
    outcomes: BTreeMap<TransactionId, Outcome>,
}

impl Ledger {
    pub(super) fn begin(&mut self, participants: BTreeSet<u32>) -> TransactionId {
        let id = TransactionId(self.unwilling.len() as u128);
        self.unwilling.insert(id, participants);
        id
    }

    pub(super) fn prepare(&mut self, id: TransactionId, node: u32, is_yes: bool) {
        self.prepared.insert((id, node));
        if is_yes {
            self.unwilling.entry(id).or_default().remove(&node);
        }
    }

    pub(super) fn apply(
        &mut self,
        id: TransactionId,
        node: u32,
        outcome: Outcome,
    ) -> Result<(), Violation> {
        self.prepared.remove(&(id, node));
        let is_valid = outcome == Outcome::Abort || self.unwilling[&id].is_empty();
        require(is_valid, "a commit needs the yes of every participant")?;
        let first = *self.outcomes.entry(id).or_insert(outcome);
        require(first == outcome, "a transaction has one outcome")
    }

    pub(super) fn commits(&self) -> u64 {
        self.outcomes
            .values()
            .filter(|it| **it == Outcome::Commit)
            .count() as u64
    }

    pub(super) fn is_settled(&self) -> bool {
        self.prepared.is_empty() && self.disks.values().all(Records::is_empty)
    }

    pub(super) fn records(&self, node: u32) -> Records {
        self.disks.get(&node).cloned().unwrap_or_default()
    }

    pub(super) fn disk<'a>(&'a mut self, node: u32, world: &'a mut World) -> impl Log {
        Disk {
            records: self.disks.entry(node).or_default(),
            loses_outcomes: self.loses_outcomes,
            world,
        }
    }
}

struct Disk<'a> {
    records: &'a mut Records,
    loses_outcomes: bool,
    world: &'a mut World,
}

impl Log for Disk<'_> {
    /// An error stands for a crash just before or after the write.
    fn store(&mut self, id: TransactionId, record: Option<&Record>) -> Result<(), GroupError> {
        let crashes = self.world.is_faulty() && self.world.random.percent(2);
        match record {
            _ if crashes && self.world.random.percent(50) => {}
            Some(_) if self.loses_outcomes && self.records.contains_key(&id) => {}
            Some(record) => _ = self.records.insert(id, record.clone()),
            None => _ = self.records.remove(&id),
        }
        (!crashes).then_some(()).ok_or(GroupError::Disconnected)
    }
}
