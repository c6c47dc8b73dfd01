// SPDX-License-Identifier: GPL-2.0-only
//! The messages of a deadlock search, and how a member answers from its kernel's state.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::collections::BTreeSet;

use dlm_uapi::waits::Lock;
use serde::Deserialize;
use serde::Serialize;

use super::Epoch;
use crate::NodeId;
use crate::waits::Mode;
use crate::waits::exchange::Answers;

/// The maximum number of locks that a node reports as their master, and again as their owner. The
/// largest answer then fits into a message.
pub const LOCKS_MAX: usize = 1000;

/// `DLM_LKF_NODLCKWT`: the request does not count as waiting.
const LKF_NODLCKWT: u32 = 0x100;

/// `DLM_LKF_NODLCKBLK`: the lock does not count as blocking.
pub(super) const LKF_NODLCKBLK: u32 = 0x200;

/// A lock in the cluster: its owner's node, and its id there.
pub(super) type LockKey = (NodeId, u32);

/// A lock, with the stamp of its wait on the owner's node.
pub(super) type Victim = (LockKey, u32);

/// One lockspace of the local module. Each read returns `None` if it fails.
pub trait Kernel {
    /// The current epoch.
    fn epoch(&mut self) -> Option<Epoch>;
    /// The locks on contended resources. Those of one resource are adjacent and in queue order.
    fn contended(&mut self) -> Option<Vec<Lock>>;
    /// The local locks with these ids.
    fn locks(&mut self, ids: &[u32]) -> Option<Vec<Lock>>;
    /// Fails the request of this local lock with `EDEADLK`, before it returns or never.
    fn refuse(&mut self, lock: &Lock);
}

/// One step of a search.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Question {
    /// The lockspace to search.
    pub lockspace: String,
    pub(super) epoch: Epoch,
    pub(super) wait_ms: u32,
    /// The locks whose owners are wanted.
    pub(super) locks: Vec<LockKey>,
    pub(super) victims: Vec<Victim>,
}

impl Question {
    /// The nodes that must answer.
    #[must_use]
    pub fn members(&self) -> &BTreeSet<NodeId> {
        &self.epoch.members
    }
}

/// A member's part of the wait-for graph.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    /// Whether the node masters more than [`LOCKS_MAX`] relevant locks, or owns more.
    pub truncated: bool,
    /// The resources that the node masters: each lock with its flags and age.
    pub(super) resources: Vec<Vec<(State, u32, u32)>>,
    pub(super) owners: Vec<(State, Owner)>,
}

impl Answer {
    /// Decodes the JSON answers of a round, and skips those that are null or malformed.
    #[must_use]
    pub fn decode_all(answers: &Answers) -> BTreeMap<NodeId, Self> {
        let received = answers.received.iter();
        received
            .filter_map(|(node, json)| Some((*node, serde_json::from_slice(json).ok()?)))
            .collect()
    }

    pub(super) fn queued_locks(&self) -> impl Iterator<Item = LockKey> {
        self.resources.iter().flatten().map(|(state, ..)| state.key)
    }
}

/// One node's copy of a lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct State {
    pub(super) key: LockKey,
    /// The granted and the requested mode.
    pub(super) modes: (Option<Mode>, Option<Mode>),
    pub(super) stamp: u32,
}

impl State {
    fn of(lock: &Lock) -> Self {
        let mode = |mode: Option<u8>| Mode::from_number(mode?.into());
        Self {
            key: (NodeId(lock.node), lock.id),
            modes: (mode(lock.granted), mode(lock.requested)),
            stamp: lock.stamp,
        }
    }
}

/// The unit that is assumed to release no lock while one of its requests waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Owner {
    /// All locks with this transaction id, on any node.
    Xid(u64),
    /// The other locks of one open file.
    File(NodeId, u64),
}

impl Owner {
    /// Whether the library has chosen this owner for a thread, as opposed to its program.
    pub(super) fn is_thread(self) -> bool {
        matches!(self, Self::Xid(xid) if xid >> 48 == 0xC0C1)
    }
}

/// Answers a question on `node`. Returns `None` in another epoch, or if the kernel cannot be read.
///
/// The caller must answer the questions of a lockspace one at a time, in the order received.
pub fn answer(node: NodeId, question: &Question, kernel: &mut impl Kernel) -> Option<Answer> {
    let is_current = |epoch: &Epoch| *epoch == question.epoch;
    kernel.epoch().filter(is_current)?;
    let mut answer = Answer::default();
    if question.victims.is_empty() {
        answer.resources = mastered(node, question.wait_ms, &kernel.contended()?);
        answer.truncated = truncate(&mut answer.resources);
    }
    let victims = question.victims.iter().map(|(key, _)| key);
    let keys = question.locks.iter().chain(victims);
    let mut ids: Vec<u32> = keys.filter(|key| key.0 == node).map(|key| key.1).collect();
    answer.truncated |= ids.len() > LOCKS_MAX;
    ids.truncate(LOCKS_MAX);
    // A busy lock is about to be cancelled, converted or unlocked.
    let is_settled = |lock: &&Lock| !lock.busy && has_unique_stamp(lock);
    for lock in kernel.locks(&ids)?.iter().filter(is_settled) {
        let state = State::of(lock);
        let owner = match lock.program {
            None => continue,
            // The master does not learn the flags with which an orphan is adopted.
            Some(_) if state.modes.1.is_none() && lock.flags & LKF_NODLCKBLK != 0 => continue,
            Some(program) if program.xid != 0 => Owner::Xid(program.xid),
            Some(program) => Owner::File(node, program.file),
        };
        answer.owners.push((state, owner));
        if question.victims.contains(&(state.key, state.stamp)) {
            kernel.epoch().filter(is_current)?;
            kernel.refuse(lock);
        }
    }
    kernel.epoch().filter(is_current).map(|_| answer)
}

fn has_unique_stamp(lock: &Lock) -> bool {
    lock.age_ms > 0
}

/// The resources of master `node` with a request that counts as waiting, oldest wait first. Every
/// other request is marked with `NODLCKWT`.
fn mastered(node: NodeId, wait_ms: u32, locks: &[Lock]) -> Vec<Vec<(State, u32, u32)>> {
    let mut resources = Vec::new();
    for locks in locks.chunk_by(|a, b| a.resource == b.resource) {
        let mut queued = Vec::new();
        let is_relevant = |l: &&Lock| l.master == node.0 && l.user && has_unique_stamp(l);
        for lock in locks.iter().filter(is_relevant) {
            let state = State::of(lock);
            let young = state.modes.1.is_some() && lock.age_ms < wait_ms;
            let flags = lock.flags | if young { LKF_NODLCKWT } else { 0 };
            if is_waiting(&state, flags) || state.modes.0 > Some(Mode::Nl) {
                queued.push((state, flags, lock.age_ms));
            }
        }
        let waiting = queued.iter().filter(|lock| is_waiting(&lock.0, lock.1));
        if let Some(oldest_ms) = waiting.map(|(.., age_ms)| *age_ms).max() {
            resources.push((oldest_ms, queued));
        }
    }
    resources.sort_by_key(|(oldest_ms, _)| Reverse(*oldest_ms));
    resources.into_iter().map(|(_, queued)| queued).collect()
}

pub(super) fn is_waiting(state: &State, flags: u32) -> bool {
    state.modes.1.is_some() && flags & LKF_NODLCKWT == 0
}

/// Enforces [`LOCKS_MAX`], and returns whether that removed locks. The tails of long queues go
/// first, because a deadlock is usually older than the requests that pile up behind it.
fn truncate(resources: &mut Vec<Vec<(State, u32, u32)>>) -> bool {
    let mut per_queue = LOCKS_MAX;
    while resources.iter().map(Vec::len).sum::<usize>() > LOCKS_MAX {
        resources.truncate(LOCKS_MAX / 2);
        per_queue /= 2;
        for locks in resources.iter_mut() {
            let mut counts = [0, 0];
            locks.retain(|(state, ..)| {
                let count = &mut counts[usize::from(state.modes.1.is_some())];
                *count += 1;
                *count <= per_queue
            });
        }
    }
    per_queue < LOCKS_MAX
}
