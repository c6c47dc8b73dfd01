// SPDX-License-Identifier: GPL-2.0-only
//! The entries of one view that a member keeps, by their places.
//!
//! Nearly all come in order and go in order, so they are in a queue; only those behind a gap are
//! looked up.

use std::collections::BTreeMap;
use std::collections::VecDeque;

use crate::wire::Entry;

/// Entries that this member or another one may still need.
#[derive(Debug, Default)]
pub(super) struct Log {
    /// All places up to here are or were in `unbroken`.
    received: u64,
    /// Entries without a gap between them; the last one has the place `received`.
    unbroken: VecDeque<Entry>,
    behind_gap: BTreeMap<u64, Entry>,
}

impl Log {
    /// The place up to which no entry is missing.
    pub(super) fn received(&self) -> u64 {
        self.received
    }

    /// Keeps an entry, unless one with its place came before.
    pub(super) fn insert(&mut self, entry: Entry) {
        if entry.sequence != self.received + 1 {
            if entry.sequence > self.received {
                self.behind_gap.entry(entry.sequence).or_insert(entry);
            }
            return;
        }
        let mut next = Some(entry);
        while let Some(entry) = next {
            self.unbroken.push_back(entry);
            self.received += 1;
            next = self.behind_gap.remove(&(self.received + 1));
        }
    }

    /// The kept entries from one place to another, both included, in order.
    pub(super) fn range(&self, first: u64, last: u64) -> impl Iterator<Item = &Entry> {
        let from_end = (self.received + 1).saturating_sub(first);
        let from_end = usize::try_from(from_end).unwrap_or(usize::MAX);
        let begin = self.unbroken.len().saturating_sub(from_end);
        let later = self.behind_gap.range(first..).map(|(_, entry)| entry);
        let all = self.unbroken.range(begin..).chain(later);
        all.take_while(move |entry| entry.sequence <= last)
    }

    /// Drops the entries up to this place; none behind a gap.
    pub(super) fn forget(&mut self, last: u64) {
        let is_over = |entry: &Entry| entry.sequence <= last;
        while self.unbroken.front().is_some_and(is_over) {
            self.unbroken.pop_front();
        }
    }

    /// All kept entries by their places.
    pub(super) fn into_entries(mut self) -> BTreeMap<u64, Entry> {
        let unbroken = self.unbroken.into_iter();
        let placed = unbroken.map(|entry| (entry.sequence, entry));
        self.behind_gap.extend(placed);
        self.behind_gap
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::order::tests::entries;

    fn places(log: &Log, first: u64, last: u64) -> Vec<u64> {
        log.range(first, last).map(|entry| entry.sequence).collect()
    }

    #[test]
    fn entries_are_found_on_both_sides_of_a_gap_until_they_are_forgotten() {
        let mut log = Log::default();
        for entry in [1..=3, 6..=7, 2..=2, 7..=7].into_iter().flat_map(entries) {
            log.insert(entry);
        }
        assert_eq!(log.received(), 3);
        assert_eq!(places(&log, 2, 6), [2, 3, 6]);
        assert_eq!(places(&log, 7, u64::MAX), [7]);
        assert!(places(&log, 3, 2).is_empty());
        log.forget(6);
        assert_eq!(places(&log, 0, 9), [6, 7]);
        for entry in [5..=5, 4..=4].into_iter().flat_map(entries) {
            log.insert(entry);
        }
        assert_eq!(log.received(), 7);
        assert_eq!(places(&log, 5, 9), [5, 6, 7]);
        assert!(log.into_entries().into_keys().eq(4..=7));
    }
}
