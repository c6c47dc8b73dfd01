// SPDX-License-Identifier: GPL-2.0-only
//! The events that have yet to happen.

use std::collections::BTreeMap;

/// An event's place in a [`Queue`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Slot {
    /// When it is due.
    pub at_ms: u64,
    number: u64,
}

/// Events by time, and then in the order in which they were added.
#[derive(Debug)]
pub struct Queue<E> {
    events: BTreeMap<Slot, E>,
    count: u64,
}

impl<E> Default for Queue<E> {
    fn default() -> Self {
        Self {
            events: BTreeMap::new(),
            count: 0,
        }
    }
}

impl<E> Queue<E> {
    /// Adds an event.
    pub fn push(&mut self, at_ms: u64, event: E) {
        self.count += 1;
        self.events.insert(
            Slot {
                at_ms,
                number: self.count,
            },
            event,
        );
    }

    /// Takes the earliest event.
    pub fn pop(&mut self) -> Option<(Slot, E)> {
        self.events.pop_first()
    }

    /// Puts an event back for a later time, where it precedes those that were added after it.
    pub fn postpone(&mut self, slot: Slot, at_ms: u64, event: E) {
        self.events.insert(Slot { at_ms, ..slot }, event);
    }
}
