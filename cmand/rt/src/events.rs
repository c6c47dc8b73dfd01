// SPDX-License-Identifier: GPL-2.0-only
//! A daemon's recent events, which every local user can read.
//!
//! The process has one ring buffer, and its control socket answers [`Query`] from it. Readers poll
//! with a [`Cursor`], so the daemon keeps no state for them and never waits for one.

mod event;

use std::collections::VecDeque;
use std::sync::LazyLock;
use std::sync::Mutex;
use std::sync::MutexGuard;
use std::sync::PoisonError;
use std::time::Duration;
use std::time::UNIX_EPOCH;

use nix::time::ClockId;
use serde::Deserialize;
use serde::Serialize;

pub use event::Event;
pub use event::Kind;
pub use event::Node;

/// Events kept: with [`MESSAGE_LIMIT`], less than 1 MiB of locked memory.
const CAPACITY: usize = 1024;

/// Events in one reply. This bounds the work that an unprivileged request can cause.
const PAGE_LIMIT: usize = 64;

/// The number of queries that read a full buffer.
pub const PAGES: usize = CAPACITY / PAGE_LIMIT;

/// Bytes of a message that are kept.
const MESSAGE_LIMIT: usize = 512;

/// An event and its time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Record {
    /// Milliseconds since the epoch. This clock can jump, so use it only as a label.
    pub time_ms: u64,
    /// Milliseconds since this node booted. It orders the events of the node's daemons.
    pub boot_ms: u64,
    /// What happened.
    #[serde(flatten)]
    pub event: Event,
}

impl Record {
    /// Stamps an event with the current time.
    #[must_use]
    pub fn now(event: Event) -> Self {
        Self {
            time_ms: time_ms(),
            boot_ms: boot_ms(),
            event,
        }
    }
}

/// The clock of [`Record::time_ms`].
#[must_use]
pub fn time_ms() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64
}

/// The clock of [`Record::boot_ms`].
#[must_use]
pub fn boot_ms() -> u64 {
    let time = ClockId::CLOCK_BOOTTIME.now().expect("Linux has this clock");
    Duration::from(time).as_millis() as u64
}

/// A reader's position. The default reads from the oldest event.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cursor {
    /// Identifies the daemon's process; it changes with each restart.
    pub instance: u64,
    /// The number of the next event, from 0.
    pub next: u64,
}

/// The request for a [`Page`], which is the same on every control socket.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Query {
    /// Where to continue.
    pub events: Cursor,
}

/// The reply to a [`Query`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    /// How many events between the query's cursor and `records` have been overwritten.
    pub lost: u64,
    /// The events, oldest first.
    pub records: Vec<Record>,
    /// The cursor for the next query.
    pub cursor: Cursor,
    /// Whether further events are waiting.
    pub more: bool,
}

#[derive(Default)]
struct Ring {
    end: Cursor,
    records: VecDeque<Record>,
}

impl Ring {
    fn push(&mut self, mut record: Record) {
        let message = &mut record.event.message;
        if message.len() > MESSAGE_LIMIT {
            *message = [
                &message[..message.floor_char_boundary(MESSAGE_LIMIT)],
                "...",
            ]
            .concat();
        }
        if self.records.len() == CAPACITY {
            self.records.pop_front();
        }
        self.records.push_back(record);
        self.end.next += 1;
    }

    fn page(&self, from: Cursor) -> Page {
        let oldest = self.end.next - self.records.len() as u64;
        let wanted = if from.instance == self.end.instance {
            from.next
        } else {
            0
        };
        let first = wanted.clamp(oldest, self.end.next);
        let records = self.records.iter().skip((first - oldest) as usize);
        let records: Vec<_> = records.take(PAGE_LIMIT).cloned().collect();
        let next = first + records.len() as u64;
        Page {
            lost: first.saturating_sub(wanted),
            records,
            cursor: Cursor { next, ..self.end },
            more: next < self.end.next,
        }
    }
}

fn ring() -> MutexGuard<'static, Ring> {
    static RING: LazyLock<Mutex<Ring>> = LazyLock::new(|| {
        let mut ring = Ring::default();
        ring.end.instance = UNIX_EPOCH.elapsed().unwrap_or_default().as_micros() as u64;
        Mutex::new(ring)
    });
    RING.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Adds an event to this process's buffer. It must contain no secret.
pub fn publish(event: Event) {
    ring().push(Record::now(event));
}

/// Reads this process's buffer.
#[must_use]
pub fn page(from: Cursor) -> Page {
    ring().page(from)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filled(messages: impl Iterator<Item = String>) -> Ring {
        let mut ring = Ring::default();
        messages.for_each(|text| ring.push(Record::now(Event::new(Kind::View, text))));
        ring
    }

    #[test]
    fn every_event_is_either_read_or_counted_as_lost() {
        let ring = filled((0..CAPACITY + 10).map(|n| n.to_string()));
        let (mut cursor, mut expected) = (
            Cursor {
                instance: 0,
                next: 3,
            },
            3,
        );
        for number in 1..=PAGES {
            let page = ring.page(cursor);
            expected += page.lost;
            for record in page.records {
                assert_eq!(record.event.message, expected.to_string());
                expected += 1;
            }
            assert_eq!(page.more, number < PAGES);
            cursor = page.cursor;
        }
        assert_eq!(expected, CAPACITY as u64 + 10);
    }

    #[test]
    fn a_cursor_of_another_process_starts_over_and_one_past_the_end_reads_nothing() {
        let ring = filled((0..5).map(|n| n.to_string()));
        let read = |instance| {
            ring.page(Cursor {
                instance,
                next: u64::MAX,
            })
            .records
            .len()
        };
        assert_eq!((read(9), read(0)), (5, 0));
    }

    #[test]
    fn a_long_message_is_cut_between_characters() {
        let ring = filled(["€".repeat(1000)].into_iter());
        assert_eq!(ring.records[0].event.message, "€".repeat(170) + "...");
    }
}
