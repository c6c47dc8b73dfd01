// SPDX-License-Identifier: GPL-2.0-only
//! The waiting requests. Those for the same range and mode form one queue.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use super::Asked;
use super::index::Extent;
use super::index::Index;
use super::index::NOBODY;
use crate::plock::Owner;

/// A waiter's file and arrival number. Members agree only on the order within a file.
pub(super) type Position = (u64, u64);

const FIRST: Position = (0, 0);
const LAST: Position = (u64::MAX, u64::MAX);

#[derive(Debug, Clone, Default)]
pub(super) struct Waiters {
    all: BTreeMap<Position, Asked>,
    arrivals: u64,
    /// The file of each waiter, by owner and arrival number.
    by_owner: BTreeMap<(Owner, u64), u64>,
    /// Each queue as a whole (`None`), and each owner's part of it.
    queues: BTreeSet<(Extent, Option<Owner>, Position)>,
    /// The extents that have a queue.
    index: Index,
}

impl Waiters {
    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    pub(super) fn get(&self, position: Position) -> Asked {
        self.all[&position]
    }

    /// The waiters of all files from `number` on, by position.
    pub(super) fn since_file(&self, number: u64) -> impl Iterator<Item = (Position, Asked)> {
        self.all.range((number, 0)..).map(|it| (*it.0, *it.1))
    }

    pub(super) fn of_file(&self, number: u64) -> impl Iterator<Item = (Position, Asked)> {
        self.since_file(number)
            .take_while(move |(position, _)| position.0 == number)
    }

    /// An owner's waiters, oldest first.
    pub(super) fn of_owner(&self, owner: Owner) -> impl DoubleEndedIterator<Item = Position> {
        let own = self.by_owner.range((owner, 0)..=(owner, u64::MAX));
        own.map(|(key, number)| (*number, key.1))
    }

    /// An extent's queue, or one owner's part of it, oldest first.
    pub(super) fn queue(
        &self,
        extent: Extent,
        owner: Option<Owner>,
    ) -> impl Iterator<Item = Position> {
        self.queues
            .range((extent, owner, FIRST)..=(extent, owner, LAST))
            .map(|it| it.2)
    }

    /// The first waiter of each queue that a lock on this extent would block. A downgrade can
    /// unblock no writer.
    pub(super) fn heads(
        &self,
        extent: Extent,
        is_downgrade: bool,
    ) -> impl Iterator<Item = Position> {
        self.index
            .search(extent, !is_downgrade)
            .filter_map(|it| self.queue(it.0, None).next())
    }

    pub(super) fn push(&mut self, asked: Asked) {
        self.arrivals += 1;
        let (extent, owner) = (asked.extent(), asked.owner());
        let position = (extent.number, self.arrivals);
        self.all.insert(position, asked);
        self.by_owner.insert((owner, position.1), position.0);
        self.queues
            .extend([None, Some(owner)].map(|part| (extent, part, position)));
        self.index.insert(extent, NOBODY);
    }

    pub(super) fn remove(&mut self, position: Position) -> Asked {
        let asked = self
            .all
            .remove(&position)
            .expect("a position is removed once");
        let (extent, owner) = (asked.extent(), asked.owner());
        self.by_owner.remove(&(owner, position.1));
        for part in [None, Some(owner)] {
            self.queues.remove(&(extent, part, position));
        }
        if self.queue(extent, None).next().is_none() {
            self.index.remove(extent, NOBODY);
        }
        asked
    }
}
