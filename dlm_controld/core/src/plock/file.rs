// SPDX-License-Identifier: GPL-2.0-only
//! The locks of one file and their waiters.

use std::collections::BTreeMap;

use cmand_view::NodeId;

use super::Conflict;
use super::Operation;
use super::Owner;
use super::Range;
use super::Request;
use super::ranges::Held;
use super::ranges::Ranges;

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
}

/// See the head of this file. Every waiter is blocked by a conflicting lock.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct File {
    held: BTreeMap<Owner, Ranges>,
    /// In the order they came.
    waiting: Vec<Asked>,
}

impl File {
    pub(crate) fn is_empty(&self) -> bool {
        self.held.is_empty() && self.waiting.is_empty()
    }

    pub(crate) fn held(&self) -> impl Iterator<Item = (Owner, &Held)> {
        self.held
            .iter()
            .flat_map(|(owner, ranges)| ranges.iter().map(|held| (*owner, held)))
    }

    pub(crate) fn holders(&self) -> impl Iterator<Item = Owner> {
        self.held.keys().copied()
    }

    pub(crate) fn waiting(&self) -> &[Asked] {
        &self.waiting
    }

    /// Those whose locks stand in the way of a request.
    pub(crate) fn blockers(&self, asked: &Asked) -> impl Iterator<Item = Owner> {
        let (own, range) = (asked.owner(), asked.request.range);
        let exclusive = asked.is_exclusive();
        let others = self.held.iter().filter(move |(owner, _)| **owner != own);
        others
            .filter(move |(_, ranges)| ranges.conflict(range, exclusive).is_some())
            .map(|(owner, _)| *owner)
    }

    /// The first lock, by its place in the file, that stands in the way of a request.
    pub(crate) fn conflict(&self, asked: &Asked) -> Option<Conflict> {
        self.conflicts(asked).min_by_key(|held| held.range.start)
    }

    /// Each other owner's first lock that conflicts with a request.
    pub(crate) fn conflicts(&self, asked: &Asked) -> impl Iterator<Item = Conflict> {
        let (own, range) = (asked.owner(), asked.request.range);
        let exclusive = asked.is_exclusive();
        let others = self.held.iter().filter(move |(owner, _)| **owner != own);
        others
            .filter_map(move |(owner, ranges)| Some((owner, ranges.conflict(range, exclusive)?)))
            .map(|(owner, held)| Conflict {
                owner: *owner,
                pid: held.pid,
                exclusive: held.exclusive,
                range: held.range,
            })
    }

    fn is_free_for(&self, asked: &Asked) -> bool {
        self.blockers(asked).next().is_none()
    }

    /// Gives a lock that nothing stands in the way of.
    pub(crate) fn grant(&mut self, asked: &Asked) {
        assert!(
            self.is_free_for(asked),
            "only a lock that is free is granted"
        );
        let held = Held {
            range: asked.request.range,
            exclusive: asked.is_exclusive(),
            pid: asked.request.pid,
        };
        self.put(asked.owner(), held);
    }

    /// Notes a lock that somebody else has granted.
    pub(crate) fn put(&mut self, owner: Owner, held: Held) {
        self.held.entry(owner).or_default().set(held);
    }

    pub(crate) fn unlock(&mut self, owner: Owner, range: Range) {
        if let Some(ranges) = self.held.get_mut(&owner) {
            ranges.remove(range);
            if ranges.is_empty() {
                self.held.remove(&owner);
            }
        }
    }

    pub(crate) fn wait(&mut self, asked: Asked) {
        self.waiting.push(asked);
    }

    /// Ends the waiting of those that `ends` says, and returns them.
    pub(crate) fn end_waiting(&mut self, ends: impl Fn(&Asked) -> bool) -> Vec<Asked> {
        let (ended, stay) = self.waiting.drain(..).partition(|asked| ends(asked));
        self.waiting = stay;
        ended
    }

    /// Removes the waiting request that a cancel refers to.
    pub(crate) fn cancel(&mut self, cancel: &Asked) -> Option<Asked> {
        let is_meant = |asked: &Asked| asked.is_meant_by(cancel);
        let at = self.waiting.iter().position(is_meant)?;
        Some(self.waiting.remove(at))
    }

    /// Grants the first waiter whose lock is free. A lock that is granted may free another, since
    /// an owner can have an exclusive one made shared: look again until there is none.
    pub(crate) fn wake(&mut self) -> Option<Asked> {
        let at = self
            .waiting
            .iter()
            .position(|asked| self.is_free_for(asked))?;
        let woken = self.waiting.remove(at);
        self.grant(&woken);
        Some(woken)
    }

    /// Drops the locks of a node.
    pub(crate) fn purge(&mut self, node: NodeId) {
        self.held.retain(|owner, _| owner.node != node);
    }
}
