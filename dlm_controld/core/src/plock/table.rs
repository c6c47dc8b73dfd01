// SPDX-License-Identifier: GPL-2.0-only
//! The locks and waiters of a set of files.
//!
//! Between requests, every waiter conflicts with a lock. So a request examines only the waiters for
//! the bytes that it frees. The oldest waiter that can be granted goes first.

pub(crate) mod cycles;
mod index;
mod locks;
mod waiters;

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use cmand_view::NodeId;

use self::index::Extent;
pub(crate) use self::locks::Held;
use self::locks::Locks;
use self::waiters::Waiters;
use super::Answer;
use super::Conflict;
use super::Operation;
use super::Owner;
use super::Range;
use super::Request;

/// The ticket of a cancel that the daemon sends to break a deadlock.
pub(crate) const DEADLOCK_TICKET: u64 = u64::MAX;

/// A request and the node whose kernel made it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Asked {
    pub(crate) node: NodeId,
    pub(crate) request: Request,
}

impl Asked {
    pub(crate) fn owner(&self) -> Owner {
        Owner {
            node: self.node,
            id: self.request.owner,
        }
    }

    /// Whether a cancel means this request.
    pub(crate) fn is_meant_by(&self, cancel: &Self) -> bool {
        matches!(self.request.operation, Operation::Lock { wait: true, .. })
            && self.owner() == cancel.owner()
            && self.request.number == cancel.request.number
            && self.request.pid == cancel.request.pid
            && self.request.range == cancel.request.range
            && self.is_exclusive() == cancel.is_exclusive()
    }

    /// Whether an exclusive lock is asked for, or looked for.
    pub(crate) fn is_exclusive(&self) -> bool {
        match self.request.operation {
            Operation::Lock { exclusive, .. }
            | Operation::Get { exclusive }
            | Operation::Cancel { exclusive } => exclusive,
            Operation::Unlock { .. } => false,
        }
    }

    pub(crate) fn decide(self, answer: Answer) -> Decided {
        Decided {
            asked: self,
            answer,
        }
    }

    /// The answers to this waiter and to the cancel that ends it.
    pub(crate) fn cancelled_by(self, cancel: Self) -> [Decided; 2] {
        let answer = match cancel.request.ticket {
            DEADLOCK_TICKET => Answer::Deadlock,
            _ => Answer::Cancelled,
        };
        [self.decide(answer), cancel.decide(Answer::Done)]
    }

    fn extent(&self) -> Extent {
        Extent {
            number: self.request.number,
            range: self.request.range,
            exclusive: self.is_exclusive(),
        }
    }
}

/// A request with its result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Decided {
    pub(crate) asked: Asked,
    pub(crate) answer: Answer,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Table {
    locks: Locks,
    waiters: Waiters,
}

impl Table {
    /// The number of locks and waiters.
    pub(crate) fn len(&self) -> usize {
        self.locks.len() + self.waiters.len()
    }

    pub(crate) fn files(&self) -> BTreeSet<u64> {
        self.locks.iter().map(|it| it.0).collect()
    }

    pub(crate) fn has_file(&self, number: u64) -> bool {
        self.locks.holders(number).next().is_some()
    }

    /// A file's locks, by owner and first byte.
    pub(crate) fn held(&self, number: u64) -> impl Iterator<Item = (Owner, Held)> {
        let mut all = Vec::from_iter(self.locks.of_file(number));
        all.sort_by_key(|it| it.1);
        all.into_iter()
            .map(|(extent, owner)| (owner, self.locks.get(extent, owner)))
    }

    /// A file's waiters, oldest first.
    pub(crate) fn waiting(&self, number: u64) -> impl Iterator<Item = Asked> {
        self.waiters.of_file(number).map(|it| it.1)
    }

    /// The node of each lock and waiter of a file.
    pub(crate) fn users(&self, number: u64) -> impl Iterator<Item = NodeId> {
        let holders = self.locks.of_file(number).map(|it| it.1.node);
        holders.chain(self.waiting(number).map(|it| it.node))
    }

    pub(crate) fn is_waiting(&self, owner: Owner) -> bool {
        self.waiters.of_owner(owner).next().is_some()
    }

    /// The files that have both a lock of this owner and a waiter.
    pub(crate) fn contended_files(&self, owner: Owner) -> impl Iterator<Item = u64> {
        let mut from = Some(0);
        std::iter::from_fn(move || {
            loop {
                let locked = self.locks.next_file(owner, from?)?;
                from = self
                    .waiters
                    .since_file(locked)
                    .next()
                    .map(|it| it.1.request.number);
                if from == Some(locked) {
                    from = locked.checked_add(1);
                    return Some(locked);
                }
            }
        })
    }

    /// The owners that block a request.
    pub(crate) fn blockers(&self, asked: Asked) -> impl Iterator<Item = Owner> {
        self.blocking(asked).map(|it| it.1)
    }

    /// Finds each of [`Self::blockers`] once, in any order. Each item costs one lookup, and is
    /// `None` if that lookup has found no further blocker.
    fn probe_blockers(&self, asked: Asked) -> impl Iterator<Item = Option<Owner>> {
        let mut seen = BTreeSet::from([asked.owner()]);
        let probes = self.locks.probe(asked.extent());
        probes.map(move |found| found.filter(|owner| seen.insert(*owner)))
    }

    /// Each other owner's first lock that blocks a request, by first byte.
    pub(crate) fn conflicts(&self, asked: Asked) -> impl Iterator<Item = Conflict> {
        self.blocking(asked).map(|(extent, owner)| {
            let Held {
                range,
                exclusive,
                pid,
            } = self.locks.get(extent, owner);
            Conflict {
                owner,
                pid,
                exclusive,
                range,
            }
        })
    }

    fn blocking(&self, asked: Asked) -> impl Iterator<Item = (Extent, Owner)> {
        self.locks
            .conflicts(asked.extent())
            .filter(move |it| it.1 != asked.owner())
    }

    /// Decides a request or queues it, and grants the waiters that it unblocks.
    pub(crate) fn apply(&mut self, asked: Asked, decided: &mut Vec<Decided>) {
        let (owner, Request { number, range, .. }) = (asked.owner(), asked.request);
        match asked.request.operation {
            Operation::Lock { .. } if self.blockers(asked).next().is_none() => {
                if let Some(freed) = self.grant(asked, decided) {
                    self.wake(freed, decided);
                }
            }
            Operation::Lock { wait: false, .. } => decided.push(asked.decide(Answer::Busy)),
            Operation::Lock { .. } => self.waiters.push(asked),
            Operation::Unlock { waiting } => {
                let freed = self.locks.clear(number, owner, range);
                if waiting {
                    let own = self.waiters.of_owner(owner).filter(|it| it.0 == number);
                    for position in Vec::from_iter(own) {
                        decided.push(self.waiters.remove(position).decide(Answer::Closed));
                    }
                }
                decided.push(asked.decide(Answer::Done));
                if let Some(freed) = freed {
                    self.wake(freed, decided);
                }
            }
            Operation::Get { .. } => {
                let found = self.conflicts(asked).next();
                decided.push(asked.decide(found.map_or(Answer::Done, Answer::InTheWay)));
            }
            Operation::Cancel { .. } => {
                let is_meant = |it: &_| self.waiters.get(*it).is_meant_by(&asked);
                let found = self
                    .waiters
                    .queue(asked.extent(), Some(owner))
                    .find(is_meant);
                match found {
                    Some(position) => {
                        decided.extend(self.waiters.remove(position).cancelled_by(asked))
                    }
                    None => decided.push(asked.decide(Answer::NotWaiting)),
                }
            }
        }
    }

    /// Returns what the grant has downgraded.
    fn grant(&mut self, asked: Asked, decided: &mut Vec<Decided>) -> Option<Extent> {
        let Request {
            number, range, pid, ..
        } = asked.request;
        let exclusive = asked.is_exclusive();
        decided.push(asked.decide(Answer::Done));
        let held = Held {
            range,
            exclusive,
            pid,
        };

        self.locks.set(number, asked.owner(), held)
    }

    fn wake(&mut self, freed: Extent, decided: &mut Vec<Decided>) {
        let mut candidates = BTreeSet::from_iter(self.waiters.heads(freed, false));
        while let Some(position) = candidates.pop_first() {
            let asked = self.waiters.get(position);
            let (extent, blocker) = (asked.extent(), self.blockers(asked).next());
            if blocker.is_some() {
                // That lock blocks the whole queue, except for the requests of its own owner.
                let next = self.waiters.queue(extent, blocker).next();
                candidates.extend(next.filter(|it| *it > position));
                continue;
            }
            self.waiters.remove(position);
            candidates.extend(self.waiters.queue(extent, None).next());
            if let Some(downgraded) = self.grant(asked, decided) {
                candidates.extend(self.waiters.heads(downgraded, true));
            }
        }
    }

    /// Drops a node's waiters without an answer.
    pub(crate) fn silence(&mut self, node: NodeId) {
        let own = self.waiters.since_file(0).filter(|it| it.1.node == node);
        for (position, _) in Vec::from_iter(own) {
            self.waiters.remove(position);
        }
    }

    /// Drops a node's waiters and locks.
    pub(crate) fn purge(&mut self, node: NodeId, decided: &mut Vec<Decided>) {
        self.silence(node);
        let mut files = BTreeMap::<u64, BTreeSet<Owner>>::new();
        for (number, owner, _) in self.locks.iter().filter(|it| it.1.node == node) {
            files.entry(number).or_default().insert(owner);
        }
        for (number, owners) in files {
            for owner in owners {
                self.locks.clear(number, owner, Range::WHOLE);
            }
            self.wake(Extent::whole(number), decided);
        }
    }

    /// Drops a file's locks and waiters without an answer.
    pub(crate) fn remove_file(&mut self, number: u64) {
        for owner in Vec::from_iter(self.locks.holders(number)) {
            self.locks.clear(number, owner, Range::WHOLE);
        }
        self.take_waiters(number);
    }

    /// Removes a file's waiters, and returns them oldest first.
    pub(crate) fn take_waiters(&mut self, number: u64) -> Vec<Asked> {
        let all = Vec::from_iter(self.waiters.of_file(number));
        all.into_iter()
            .map(|it| self.waiters.remove(it.0))
            .collect()
    }

    /// Adds a lock from another table.
    pub(crate) fn put_held(&mut self, number: u64, owner: Owner, held: Held) {
        self.locks.set(number, owner, held);
    }

    /// Appends a waiter from another table.
    pub(crate) fn put_waiting(&mut self, asked: Asked) {
        self.waiters.push(asked);
    }
}

#[cfg(test)]
mod tests;
