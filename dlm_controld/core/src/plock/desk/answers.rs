// SPDX-License-Identifier: GPL-2.0-only
//! The unanswered requests of a lockspace, and the order in which answers may be written.
//!
//! If a request may wait, the kernel matches the answer to it by their fields. Otherwise it takes
//! the first that fits, and [`Matching`] says what it looks at; so those answers are written in the
//! order of the requests, the rest when they come. Pure.

use std::collections::BTreeMap;
use std::collections::VecDeque;

use cmand_view::Instant;

use super::Record;

/// How the kernel finds the request of an answer, if that may not wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Matching {
    /// By the order alone, as the distribution's module does: one request that is not decided keeps
    /// all others of the lockspace waiting.
    Order,
    /// By file, lock owner and operation, as our module does; only equal ones have an order.
    Fields,
}

/// File, lock owner and operation; zeros where they do not count.
type Key = (u64, u64, u8);

/// The answers to the kernel's requests that are not delivered yet.
#[derive(Debug)]
pub(crate) struct Answers {
    matching: Matching,
    /// Requests by ticket with their arrival time, until they are answered.
    asked: BTreeMap<u64, (Record, Instant)>,
    /// Those whose answers have an order, with the answers that came too early.
    in_order: BTreeMap<Key, VecDeque<(u64, Option<Record>)>>,
}

impl Answers {
    pub(crate) fn new(matching: Matching) -> Self {
        Self {
            matching,
            asked: BTreeMap::new(),
            in_order: BTreeMap::new(),
        }
    }

    fn key(&self, record: &Record) -> Key {
        match self.matching {
            Matching::Order => (0, 0, 0),
            Matching::Fields => {
                let fields = record.fields();
                (fields.number, fields.owner, fields.optype)
            }
        }
    }

    /// A request was read that will be answered.
    pub(crate) fn expect(&mut self, now: Instant, ticket: u64, record: Record) {
        self.asked.insert(ticket, (record, now));
        if record.wants_answer() && !record.may_wait() {
            let queue = self.in_order.entry(self.key(&record)).or_default();
            queue.push_back((ticket, None));
        }
    }

    /// The request of a ticket.
    pub(crate) fn asked(&self, ticket: u64) -> Option<Record> {
        self.asked.get(&ticket).map(|(record, _)| *record)
    }

    /// The undecided requests with their arrival time, oldest first.
    pub(crate) fn undecided(&self) -> impl Iterator<Item = &(Record, Instant)> {
        self.asked.values()
    }

    /// A request is decided, with this answer or without one. Returns what may be written now.
    pub(crate) fn answer(&mut self, ticket: u64, answer: Option<Record>) -> Vec<Record> {
        let Some((record, _)) = self.asked.remove(&ticket) else {
            return vec![];
        };
        if !record.wants_answer() {
            return vec![];
        }
        if record.may_wait() {
            return answer.into_iter().collect();
        }
        let key = self.key(&record);
        let Some(queue) = self.in_order.get_mut(&key) else {
            return vec![];
        };
        if let Ok(at) = queue.binary_search_by_key(&ticket, |(ticket, _)| *ticket) {
            queue[at].1 = answer;
        }
        let mut ready = Vec::new();
        while let Some((_, Some(answer))) = queue.front() {
            ready.push(*answer);
            queue.pop_front();
        }
        if queue.is_empty() {
            self.in_order.remove(&key);
        }
        ready
    }

    /// Nothing will be decided any more: answers everything with this result.
    pub(crate) fn give_up(&mut self, result: i32) -> Vec<Record> {
        let asked: Vec<(u64, Record)> = self.asked.iter().map(|(t, r)| (*t, r.0)).collect();
        let answers = asked.into_iter();
        answers
            .flat_map(|(ticket, record)| self.answer(ticket, Some(record.answered(result))))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use dlm_uapi::plock::CANCEL;
    use dlm_uapi::plock::LOCK;
    use dlm_uapi::plock::Record as Fields;

    use super::*;

    /// As with a file whose owner is dead: nothing in it is decided until that is fenced.
    #[test]
    fn with_our_module_only_requests_that_look_alike_wait_for_each_other() {
        let record = |optype, number, ex| Fields {
            optype,
            ex,
            number,
            owner: 1,
            end: u64::MAX,
            ..Fields::default()
        };
        for matching in [Matching::Order, Matching::Fields] {
            let mut answers = Answers::new(matching);
            let all = [
                record(LOCK, 1, 1),
                record(LOCK, 2, 1),
                record(CANCEL, 1, 1),
                record(LOCK, 1, 0),
            ];
            let all = all.map(|fields| Record::decode(&fields.encode()).unwrap());
            for (ticket, record) in (0..).zip(all) {
                answers.expect(Instant(0), ticket, record);
            }
            let written = [1, 2, 3, 0].map(|ticket: u64| {
                let record = all[usize::try_from(ticket).unwrap()];
                answers.answer(ticket, Some(record)).len()
            });
            let expected = match matching {
                Matching::Order => [0, 0, 0, 4],
                Matching::Fields => [1, 1, 0, 2],
            };
            assert_eq!(written, expected, "{matching:?}");
        }
    }
}
