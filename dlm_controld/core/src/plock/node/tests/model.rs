// SPDX-License-Identifier: GPL-2.0-only
//! POSIX locks, slow and obvious: byte by byte, one table for everybody, in the group's order.

use super::*;
use crate::plock::Answer;
use crate::plock::Operation;
use crate::plock::Owner;
use crate::plock::Range;
use crate::plock::table::DEADLOCK_TICKET;

/// Bytes of a file; the last stands for the rest of it.
pub(super) const BYTES: u64 = 8;

/// The bytes of a range.
pub(super) fn bytes_of(range: Range) -> std::ops::RangeInclusive<u64> {
    range.start..=range.end.min(BYTES - 1)
}

#[derive(Debug, Default)]
pub(super) struct Model {
    /// By file and byte: who has it, and whether exclusively.
    held: BTreeMap<(u64, u64), BTreeMap<Owner, bool>>,
    pub(super) waiting: Vec<Asked>,
    failed: BTreeMap<NodeId, u64>,
    /// The tickets of the requests that have been in a cycle.
    pub(super) deadlocked: BTreeSet<u64>,
    /// By node and ticket.
    pub(super) answers: BTreeMap<(NodeId, u64), Answer>,
}

impl Model {
    fn blockers(&self, asked: &Asked) -> BTreeSet<Owner> {
        let mut found = BTreeSet::new();
        for byte in bytes_of(asked.request.range) {
            let held = self.held.get(&(asked.request.number, byte));
            for (owner, exclusive) in held.into_iter().flatten() {
                if *owner != asked.owner() && (*exclusive || asked.is_exclusive()) {
                    found.insert(*owner);
                }
            }
        }
        found
    }

    pub(super) fn is_in_cycle(&self, asked: &Asked) -> bool {
        let mut reached = self.blockers(asked);
        loop {
            let waiting = self.waiting.iter();
            let reachable = waiting.filter(|other| reached.contains(&other.owner()));
            let next: BTreeSet<Owner> = reachable
                .flat_map(|other| self.blockers(other))
                .chain(reached.iter().copied())
                .collect();
            if next == reached {
                return reached.contains(&asked.owner());
            }
            reached = next;
        }
    }

    fn answer(&mut self, asked: &Asked, answer: Answer) {
        if asked.request.ticket == DEADLOCK_TICKET {
            return;
        }
        let before = self
            .answers
            .insert((asked.node, asked.request.ticket), answer);
        assert_eq!(before, None, "the model answers once");
    }

    fn set(&mut self, asked: &Asked, exclusive: Option<bool>) {
        for byte in bytes_of(asked.request.range) {
            let held = self.held.entry((asked.request.number, byte)).or_default();
            match exclusive {
                Some(exclusive) => held.insert(asked.owner(), exclusive),
                None => held.remove(&asked.owner()),
            };
        }
    }

    pub(super) fn apply(&mut self, event: &Event) {
        match event {
            Event::Requests { from, requests, .. } => {
                for request in requests {
                    self.request(Asked {
                        node: *from,
                        request: *request,
                    });
                }
            }
            Event::View {
                number,
                joined,
                left,
                failed,
            } => {
                for node in joined.iter().chain(left) {
                    self.failed.remove(node);
                    self.purge(*node);
                }
                for node in failed {
                    self.waiting.retain(|asked| asked.node != *node);
                    self.failed.insert(*node, *number);
                }
            }
            Event::Started { change } => {
                let failed = self.failed.clone();
                for (node, _) in failed.iter().filter(|(_, view)| *view <= change) {
                    self.failed.remove(node);
                    self.purge(*node);
                }
            }
            Event::Recall { .. } | Event::Release { .. } => {
                panic!("there are no owners: {event:?}")
            }
            Event::Drop { .. } | Event::Own { .. } => {}
        }
    }

    fn purge(&mut self, node: NodeId) {
        self.waiting.retain(|asked| asked.node != node);
        for held in self.held.values_mut() {
            held.retain(|owner, _| owner.node != node);
        }
        for file in 0..super::FILES {
            self.settle(file);
        }
    }

    fn request(&mut self, asked: Asked) {
        match asked.request.operation {
            Operation::Lock { exclusive, wait } => {
                if self.blockers(&asked).is_empty() {
                    self.set(&asked, Some(exclusive));
                    self.answer(&asked, Answer::Done);
                } else if !wait {
                    self.answer(&asked, Answer::Busy);
                } else {
                    self.waiting.push(asked);
                }
            }
            Operation::Unlock { .. } => {
                self.set(&asked, None);
                self.answer(&asked, Answer::Done);
            }
            Operation::Get { .. } => {
                // Any lock that is in the way will do; who compares looks it up.
                let answer = match self.blockers(&asked).is_empty() {
                    true => Answer::Done,
                    false => Answer::Busy,
                };
                self.answer(&asked, answer);
            }
            Operation::Cancel { exclusive } => {
                let is_meant = |other: &Asked| {
                    other.owner() == asked.owner()
                        && other.request.number == asked.request.number
                        && other.request.range == asked.request.range
                        && other.request.pid == asked.request.pid
                        && other.is_exclusive() == exclusive
                };
                match self.waiting.iter().position(is_meant) {
                    Some(at) => {
                        let other = self.waiting.remove(at);
                        if asked.request.ticket == DEADLOCK_TICKET {
                            self.answer(&other, Answer::Deadlock);
                        } else {
                            self.answer(&other, Answer::Cancelled);
                        }
                        self.answer(&asked, Answer::Done);
                    }
                    None => self.answer(&asked, Answer::NotWaiting),
                }
            }
        }
        self.settle(asked.request.number);
    }

    fn settle(&mut self, file: u64) {
        let is_free = |model: &Self, asked: &Asked| {
            asked.request.number == file && model.blockers(asked).is_empty()
        };
        while let Some(at) = self.waiting.iter().position(|asked| is_free(self, asked)) {
            let asked = self.waiting.remove(at);
            self.set(&asked, Some(asked.is_exclusive()));
            self.answer(&asked, Answer::Done);
        }
        let cycle = self.waiting.iter().filter(|it| self.is_in_cycle(it));
        let tickets = Vec::from_iter(cycle.map(|it| it.request.ticket));
        self.deadlocked.extend(tickets);
    }
}
