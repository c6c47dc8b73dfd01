// SPDX-License-Identifier: GPL-2.0-only
//! The questions of phase `Lookups`: who is the new master?

use super::super::members::NodeId;
use super::super::name::ResourceName;
use super::super::shard::Sweep;
use super::effects::Shards;
use crate::platform::{KVec, Result, GFP};

/// Questions and locks under way at once: enough to fill the wire, few enough that a peer's queue
/// and ours stay small.
pub(super) const WINDOW: usize = 256;

/// The window is filled again when no more than so many are under way. Filling it for each reply
/// would wake the recovery thread and send a packet each time.
pub(super) const REFILL: usize = WINDOW / 2;

/// A question to a directory node that is under way.
#[derive(Debug)]
struct Question {
    id: u64,
    name: ResourceName,
    to: NodeId,
    is_answered: bool,
}

/// The questions of phase `Lookups`.
#[derive(Debug, Default)]
pub(super) struct Lookups {
    shard: usize,
    sweep: Sweep,
    /// All shards were searched for resources without a master.
    is_walked: bool,
    /// By ascending id. Answered ones stay until the window is filled again: they are removed in
    /// one pass for each [`REFILL`] answers. A ring would stand still behind one slow node.
    asked: KVec<Question>,
    /// How many of them are not answered.
    under_way: usize,
    /// Questions that got a useless answer, with the time to ask again; the earliest first.
    again: KVec<(ResourceName, NodeId, u64)>,
}

impl Lookups {
    pub(super) fn next_timeout(&self) -> Option<u64> {
        let has_room = !self.is_walked && self.open() <= REFILL;
        if has_room || self.is_done() {
            return Some(0);
        }
        self.again.first().map(|(.., due_ms)| *due_ms)
    }

    /// Whether every resource has a master.
    pub(super) fn is_done(&self) -> bool {
        self.is_walked && self.open() == 0
    }

    fn open(&self) -> usize {
        self.under_way + self.again.len()
    }

    /// Asks the questions that are due until the window is full. `ask` sends one and returns its
    /// id, a larger one each time. An error means no memory; no question is lost by it.
    pub(super) fn fill<S: Shards>(
        &mut self,
        now_ms: u64,
        shards: &S,
        mut ask: impl FnMut(&ResourceName, NodeId) -> u64,
    ) -> Result {
        self.asked.retain(|question| !question.is_answered);
        loop {
            self.asked.reserve(1, GFP)?;
            let Some((name, to)) = self.next(now_ms, shards) else {
                return Ok(());
            };
            let question = Question {
                id: ask(&name, to),
                name,
                to,
                is_answered: false,
            };
            self.asked.push(question, GFP)?;
            self.under_way += 1;
        }
    }

    fn next<S: Shards>(&mut self, now_ms: u64, shards: &S) -> Option<(ResourceName, NodeId)> {
        if self
            .again
            .first()
            .is_some_and(|(.., due_ms)| *due_ms <= now_ms)
        {
            return self.again.remove(0).ok().map(|(name, to, _)| (name, to));
        }
        // One place stays free for the room that `fill` makes before it knows of a question.
        while !self.is_walked && self.open() < WINDOW - 1 {
            let found = shards.search(self.shard, &mut self.sweep, |shard, sweep, _| {
                shard.next_orphaned(sweep)
            });
            if found.is_some() {
                return found;
            }
            self.shard += 1;
            self.sweep = Sweep::default();
            self.is_walked = self.shard >= shards.count();
        }
        None
    }

    /// Notes an answer, and returns the name that it is about; `None` if nobody waits for it. With
    /// `again_ms` the question is asked again at that time. An error means no memory, and nothing
    /// changed.
    pub(super) fn answer(
        &mut self,
        from: NodeId,
        id: u64,
        again_ms: Option<u64>,
    ) -> Result<Option<ResourceName>> {
        let at = self.asked.binary_search_by_key(&id, |question| question.id);
        let question = at.ok().and_then(|at| self.asked.get_mut(at));
        let Some(question) = question.filter(|open| open.to == from && !open.is_answered) else {
            return Ok(None);
        };
        if let Some(due_ms) = again_ms {
            self.again.push((question.name, from, due_ms), GFP)?;
        }
        question.is_answered = true;
        self.under_way -= 1;
        Ok(Some(question.name))
    }
}
