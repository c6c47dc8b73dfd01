// SPDX-License-Identifier: GPL-2.0-only
//! One path to a LUN: its running command, and what its last read has shown.

use cmand_view::Instant;

use crate::Key;
use crate::STALL_MS;
use crate::disk::Command;
use crate::disk::Job;
use crate::disk::Path;
use crate::disk::Reservations;
use crate::io::Outbox;

/// A path whose command has run for this long is silent: no decision waits for it any longer.
pub(crate) const SILENT_MS: u64 = 3_000;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Status {
    /// No read has ended yet.
    #[default]
    Unread,
    /// The last read or verification has failed.
    Down,
    /// It answers, but whether it has this node's key is not known.
    Unverified,
    Unregistered,
    Registered,
}

/// A command in flight.
#[derive(Debug, Clone, Copy)]
pub(super) struct Pending {
    /// The number of its job, which is also the logical time of its start.
    pub(super) number: u64,
    pub(super) command: Command,
    started_at: Instant,
    /// The same command has succeeded on another path.
    pub(super) is_superseded: bool,
}

impl Pending {
    pub(super) fn is_overdue(&self, now: Instant) -> bool {
        now.since(self.started_at) >= SILENT_MS
    }

    /// Whether it removes a key. The proof of that ability removes none.
    pub(super) fn is_removal(&self) -> bool {
        matches!(self.command, Command::Preempt(_, key, _) if key != Key::UNUSED)
    }
}

/// The result of a successful read.
#[derive(Debug, Clone)]
pub(super) struct Reading {
    /// The logical time at which the read began.
    pub(super) number: u64,
    pub(super) state: Reservations,
}

#[derive(Debug, Default)]
pub(super) struct Nexus {
    pub(super) status: Status,
    pub(super) pending: Option<Pending>,
    /// The logical time at which its last read began.
    pub(super) read_at: u64,
    /// Its last successful read, unless the path is down.
    pub(super) reading: Option<Reading>,
}

impl Nexus {
    /// What the path has shown to a read that began after this logical time.
    pub(super) fn state_since(&self, since: u64) -> Option<&Reservations> {
        let reading = self.reading.as_ref()?;
        (reading.number > since).then_some(&reading.state)
    }

    pub(super) fn is_silent(&self, now: Instant) -> bool {
        self.status == Status::Down || self.pending.is_some_and(|pending| pending.is_overdue(now))
    }

    /// Whether it has just failed, or has stalled. A slow path is silent long before it is lost.
    pub(super) fn is_lost(&self, now: Instant) -> bool {
        match self.pending {
            None => self.status == Status::Down,
            Some(pending) if self.status == Status::Down => pending.is_overdue(now),
            Some(pending) => now.since(pending.started_at) >= STALL_MS,
        }
    }

    pub(super) fn start(&mut self, now: Instant, path: &Path, command: Command, out: &mut Outbox) {
        debug_assert!(self.pending.is_none(), "a path has one command at a time");
        let number = out.start(Job::Command(path.clone(), command));
        if command == Command::ReadKeys {
            self.read_at = number;
        }
        self.pending = Some(Pending {
            number,
            command,
            started_at: now,
            is_superseded: false,
        });
    }
}
