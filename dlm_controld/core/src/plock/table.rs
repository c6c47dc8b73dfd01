// SPDX-License-Identifier: GPL-2.0-only
//! Files with locks, and the search for deadlocks among them.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use cmand_view::NodeId;

use super::Answer;
use super::Operation;
use super::Owner;
use super::Request;
use super::file::Asked;
use super::file::File;
use super::ranges::Held;

/// Lock owners that one search for a deadlock looks at. Programs that lock in circles have a few in
/// them; a search that is longer would hold up everybody's requests.
pub const SEARCH_LIMIT: usize = 256;

/// A request that is decided.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Decided {
    pub(crate) node: NodeId,
    pub(crate) ticket: u64,
    pub(crate) answer: Answer,
}

/// See the head of this file. A file without locks is not in it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Table {
    files: BTreeMap<u64, File>,
    /// The files in which a lock owner waits, with the number of its requests that wait there.
    waits: BTreeMap<Owner, BTreeMap<u64, u32>>,
}

impl Table {
    pub(crate) fn files(&self) -> impl Iterator<Item = (u64, &File)> {
        self.files.iter().map(|(number, file)| (*number, file))
    }

    pub(crate) fn len(&self) -> usize {
        self.files.len()
    }

    pub(crate) fn file(&self, number: u64) -> Option<&File> {
        self.files.get(&number)
    }

    /// Whether a lock owner waits somewhere.
    pub(crate) fn is_waiting(&self, owner: Owner) -> bool {
        self.waits.contains_key(&owner)
    }

    /// Whether anybody waits.
    pub(crate) fn has_waiters(&self) -> bool {
        !self.waits.is_empty()
    }

    /// Does what a request asks for, or has it wait.
    pub(crate) fn apply(&mut self, asked: Asked, decided: &mut Vec<Decided>) {
        let Request {
            operation,
            number,
            range,
            ..
        } = asked.request;
        let file = self.files.entry(number).or_default();
        let answer = match operation {
            Operation::Lock { wait, .. } => match file.conflict(&asked) {
                None => {
                    file.grant(&asked);
                    Some(Answer::Done)
                }
                Some(_) if !wait => Some(Answer::Busy),
                Some(_) if self.closes_circle(&asked) => Some(Answer::Deadlock),
                Some(_) => {
                    self.wait(asked);
                    None
                }
            },
            Operation::Unlock { waiting } => {
                file.unlock(asked.owner(), range);
                if waiting {
                    self.end_waiting(number, Answer::Closed, decided, |other| {
                        other.owner() == asked.owner()
                    });
                }
                Some(Answer::Done)
            }
            Operation::Get { .. } => {
                let found = file.conflict(&asked);
                Some(found.map_or(Answer::Done, Answer::InTheWay))
            }
            Operation::Cancel { .. } => match file.cancel(&asked) {
                Some(other) => {
                    self.forget_wait(&other);
                    decided.push(decide(&other, Answer::Cancelled));
                    Some(Answer::Done)
                }
                None => Some(Answer::NotWaiting),
            },
        };
        if let Some(answer) = answer {
            decided.push(decide(&asked, answer));
        }
        let granted = matches!(
            (operation, answer),
            (Operation::Lock { .. }, Some(Answer::Done))
        );
        self.settle(number, granted.then(|| asked.owner()), decided);
    }

    /// After a change of a file: grants what is free, refuses waiters that are now deadlocked, and
    /// forgets the file if nothing is left. `holder` has a lock there that it had not before.
    pub(crate) fn settle(
        &mut self,
        number: u64,
        holder: Option<Owner>,
        decided: &mut Vec<Decided>,
    ) {
        let mut holders: Vec<Owner> = holder.into_iter().collect();
        while let Some(woken) = self.files.get_mut(&number).and_then(File::wake) {
            self.forget_wait(&woken);
            decided.push(decide(&woken, Answer::Done));
            holders.push(woken.owner());
        }
        // The waiters here now wait for a new holder. That is a deadlock only if the holder waits
        // as well, in another thread.
        if holders.iter().any(|owner| self.is_waiting(*owner)) {
            self.refuse_circles(number, decided);
        }
        if self.files.get(&number).is_some_and(File::is_empty) {
            self.files.remove(&number);
        }
    }

    /// Refuses the waiters in a file that wait, through others, for themselves.
    pub(crate) fn refuse_circles(&mut self, number: u64, decided: &mut Vec<Decided>) {
        let waiting = self.files.get(&number).map(File::waiting);
        for asked in waiting.unwrap_or_default().to_vec() {
            if self.closes_circle(&asked) {
                self.end_waiting(number, Answer::Deadlock, decided, |other| *other == asked);
            }
        }
    }

    /// Whether a request that waits would wait for its own lock owner.
    fn closes_circle(&self, asked: &Asked) -> bool {
        let blockers = |asked: &Asked| {
            let file = self.files.get(&asked.request.number);
            file.into_iter()
                .flat_map(|file| file.blockers(asked))
                .collect::<Vec<Owner>>()
        };
        let mut seen = BTreeSet::new();
        let mut open = blockers(asked);
        while let Some(owner) = open.pop() {
            if owner == asked.owner() {
                return true;
            }
            if !seen.insert(owner) {
                continue;
            }
            if seen.len() > SEARCH_LIMIT {
                return false;
            }
            for number in self.waits.get(&owner).into_iter().flat_map(BTreeMap::keys) {
                let waiting = self.files.get(number).map_or(&[][..], File::waiting);
                let its = waiting.iter().filter(|other| other.owner() == owner);
                open.extend(its.flat_map(&blockers));
            }
        }
        false
    }

    fn wait(&mut self, asked: Asked) {
        let number = asked.request.number;
        let files = self.waits.entry(asked.owner()).or_default();
        *files.entry(number).or_default() += 1;
        self.files.entry(number).or_default().wait(asked);
    }

    fn forget_wait(&mut self, asked: &Asked) {
        let owner = asked.owner();
        let Some(files) = self.waits.get_mut(&owner) else {
            return;
        };
        let number = asked.request.number;
        if let Some(count) = files.get_mut(&number) {
            *count -= 1;
            if *count == 0 {
                files.remove(&number);
            }
        }
        if files.is_empty() {
            self.waits.remove(&owner);
        }
    }

    fn end_waiting(
        &mut self,
        number: u64,
        answer: Answer,
        decided: &mut Vec<Decided>,
        ends: impl Fn(&Asked) -> bool,
    ) {
        let file = self.files.get_mut(&number);
        for asked in file.map_or_else(Vec::new, |file| file.end_waiting(ends)) {
            self.forget_wait(&asked);
            decided.push(decide(&asked, answer));
        }
    }

    /// Ends all waiting of a node: nobody is there any more to be answered.
    pub(crate) fn silence(&mut self, node: NodeId) {
        for file in self.files.values_mut() {
            file.end_waiting(|asked| asked.node == node);
        }
        self.waits.retain(|owner, _| owner.node != node);
        self.files.retain(|_, file| !file.is_empty());
    }

    /// Drops all locks of a node.
    pub(crate) fn purge(&mut self, node: NodeId, decided: &mut Vec<Decided>) {
        self.silence(node);
        let has_some = |file: &File| file.holders().any(|owner| owner.node == node);
        let files = self.files.iter().filter(|(_, file)| has_some(file));
        for number in files.map(|(number, _)| *number).collect::<Vec<u64>>() {
            if let Some(file) = self.files.get_mut(&number) {
                file.purge(node);
            }
            self.settle(number, None, decided);
        }
    }

    /// Takes a file out with everything in it.
    pub(crate) fn take(&mut self, number: u64) -> File {
        let file = self.files.remove(&number).unwrap_or_default();
        for asked in file.waiting() {
            self.forget_wait(asked);
        }
        file
    }

    /// Notes a lock that was granted elsewhere.
    pub(crate) fn put_held(&mut self, number: u64, owner: Owner, held: Held) {
        self.files.entry(number).or_default().put(owner, held);
    }

    /// Notes a request that waits already, behind those that were noted before it.
    pub(crate) fn put_waiting(&mut self, asked: Asked) {
        self.wait(asked);
    }
}

pub(crate) fn decide(asked: &Asked, answer: Answer) -> Decided {
    Decided {
        node: asked.node,
        ticket: asked.request.ticket,
        answer,
    }
}
