// SPDX-License-Identifier: GPL-2.0-only
//! The reservation commands in flight on one LUN, and what their results have shown.
//!
//! A path has one command at a time. Reads go to all paths, and each path keeps its own result,
//! because the ports of some targets do not share their state. No reply to a change is trusted: a
//! read follows each one.

mod multipathd;
mod nexus;

use std::collections::BTreeMap;

use cmand_view::Instant;

use self::multipathd::Multipathd;
use self::nexus::Nexus;
use self::nexus::Pending;
use self::nexus::Reading;
use self::nexus::Status;
use crate::Key;
use crate::disk::Answer;
use crate::disk::Command;
use crate::disk::Disk;
use crate::disk::Error;
use crate::disk::Job;
use crate::disk::Outcome;
use crate::disk::Path;
use crate::disk::Reservations;
use crate::disk::Type;
use crate::io::Outbox;

/// The most changes in one round, in case a target accepts them without effect.
const BUDGET: u32 = 16;

/// The share of that budget that a failed change uses.
const FAILURE_COST: u32 = 4;

/// Whether the target has PREEMPT AND ABORT, the command that fences.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Abort {
    #[default]
    Unproved,
    Proved,
    /// The target has rejected it in the round that began at this logical time. The next round
    /// tries again.
    Missing(u64),
}

#[derive(Debug, Default)]
pub(crate) struct Access {
    /// This node's key; `None` while it is not to register.
    key: Option<Key>,
    paths: BTreeMap<Path, Nexus>,
    multipathd: Multipathd,
    /// The newest successful read on any path.
    newest: Option<Reading>,
    /// A path whose last read began before this logical time is read again.
    repeat_from: u64,
    /// A read that began before this logical time is not fresh: no decision may rest on it.
    read_from: u64,
    /// A verification that began before this logical time is ignored.
    verify_from: u64,
    /// The logical time at which the current round began.
    round: u64,
    /// The part of [`BUDGET`] that this round has used.
    spent: u32,
    abort: Abort,
    /// Why a read or verification has failed, until a verification succeeds.
    read_error: Option<Error>,
    /// Why the last change has failed, if it has.
    change_error: Option<Error>,
}

/// What is known.
impl Access {
    /// The last known state.
    pub(crate) fn state(&self) -> Option<&Reservations> {
        Some(&self.newest.as_ref()?.state)
    }

    /// The state, if it was read after the last change and [`Self::invalidate`]. A change that
    /// hangs does not count, so that it can be repeated on another path.
    pub(crate) fn fresh_state(&self, now: Instant) -> Option<&Reservations> {
        let is_changing = self.pending().any(|pending| {
            let is_change = pending.is_removal() || matches!(pending.command, Command::Reserve(..));
            is_change && !pending.is_overdue(now)
        });
        let newest = self.newest.as_ref()?;
        (newest.number > self.read_from && !is_changing).then_some(&newest.state)
    }

    /// The fresh state of each path that has one.
    pub(crate) fn fresh_states(&self) -> impl Iterator<Item = (&Path, &Reservations)> {
        let paths = self.paths.iter();
        paths.filter_map(|(path, nexus)| Some((path, nexus.state_since(self.read_from)?)))
    }

    /// A path that answers, and has no fresh state yet.
    pub(crate) fn unread_path(&self, now: Instant) -> Option<&Path> {
        let is_unread =
            |nexus: &Nexus| !nexus.is_silent(now) && nexus.state_since(self.read_from).is_none();
        let (path, _) = self.paths.iter().find(|(_, nexus)| is_unread(nexus))?;
        Some(path)
    }

    /// A path that shows no reservation, although another one does.
    pub(crate) fn dissenting_path(&self) -> Option<&Path> {
        self.fresh_states()
            .find(|(_, state)| state.reserved.is_some())?;
        let (path, _) = self
            .fresh_states()
            .find(|(_, state)| state.reserved.is_none())?;
        Some(path)
    }

    pub(crate) fn key(&self) -> Option<Key> {
        self.key
    }

    pub(crate) fn abort(&self) -> Abort {
        self.abort
    }

    pub(crate) fn read_error(&self) -> Option<&Error> {
        self.read_error.as_ref()
    }

    pub(crate) fn change_error(&self) -> Option<&Error> {
        self.change_error.as_ref()
    }

    pub(crate) fn multipath_error(&self) -> Option<&Error> {
        self.multipathd.error()
    }

    fn pending(&self) -> impl Iterator<Item = Pending> {
        self.paths.values().filter_map(|nexus| nexus.pending)
    }

    pub(crate) fn is_registering(&self) -> bool {
        self.pending()
            .any(|pending| matches!(pending.command, Command::Register(_)))
    }

    /// Whether the target may still be aborting commands. It removes the key first, and replies
    /// when the last command of that key has ended.
    pub(crate) fn is_aborting(&self) -> bool {
        self.pending()
            .any(|pending| pending.is_removal() && !pending.is_superseded)
    }

    /// Whether the last read of every path has failed.
    pub(crate) fn is_down(&self) -> bool {
        self.paths
            .values()
            .all(|nexus| nexus.status == Status::Down)
    }

    /// Whether every path has failed again, or has stalled, so that waiting is pointless.
    pub(crate) fn is_lost(&self, now: Instant) -> bool {
        self.paths.values().all(|nexus| nexus.is_lost(now))
    }

    /// Whether no write of this node can take an unregistered path.
    pub(crate) fn is_registered(&self, disk: &Disk) -> bool {
        let has_key = |nexus: &Nexus| nexus.status == Status::Registered;
        let carries_no_writes = |path: &Path, nexus: &Nexus| match disk.map {
            Some(_) => disk.unused.contains(&path.name),
            None => nexus.status == Status::Down,
        };
        let multipathd_has_key =
            disk.map.is_none() || self.multipathd.has_answered_since(self.verify_from);
        let mut paths = self.paths.iter();
        self.paths.values().any(has_key)
            && paths.all(|(path, nexus)| has_key(nexus) || carries_no_writes(path, nexus))
            && multipathd_has_key
    }

    /// How often the newest read has this node's key.
    fn key_count(&self) -> usize {
        let keys = self.state().into_iter().flat_map(|state| &state.keys);
        keys.filter(|key| Some(**key) == self.key).count()
    }
}

/// What makes that knowledge outdated.
impl Access {
    pub(crate) fn update(&mut self, disk: &Disk, key: Option<Key>, out: &mut Outbox) {
        self.paths
            .retain(|path, nexus| disk.paths.contains(path) || nexus.pending.is_some());
        for path in &disk.paths {
            self.paths.entry(path.clone()).or_default();
        }
        if self.key != key {
            self.key = key;
            self.verify_again(out);
        }
    }

    pub(crate) fn begin_round(&mut self, out: &mut Outbox) {
        self.round = out.tick();
        self.repeat_from = self.round;
        self.spent = 0;
    }

    /// Makes all decisions wait for a new read.
    pub(crate) fn invalidate(&mut self, out: &mut Outbox) {
        self.read_from = out.tick();
    }

    /// Reads again if the paths disagree. A peer may have reserved the LUN between their reads.
    pub(crate) fn recheck_dissent(&mut self, out: &mut Outbox) {
        if self.spent < BUDGET && self.dissenting_path().is_some() {
            self.spent += FAILURE_COST;
            self.invalidate(out);
        }
    }

    /// The list of keys does not show which paths have them, so each path is asked again.
    fn verify_again(&mut self, out: &mut Outbox) {
        self.verify_from = out.tick();
        for nexus in self.paths.values_mut() {
            if matches!(nexus.status, Status::Registered | Status::Unregistered) {
                nexus.status = Status::Unverified;
            }
        }
    }
}

/// The results of commands.
impl Access {
    /// Takes the results of this LUN's jobs out of `done`.
    pub(crate) fn collect(&mut self, done: &mut BTreeMap<u64, Outcome>, out: &mut Outbox) {
        self.multipathd.collect(done);
        let mut ended = Vec::new();
        for (path, nexus) in &mut self.paths {
            if let Some(pending) = nexus.pending
                && let Some(outcome) = done.remove(&pending.number)
            {
                nexus.pending = None;
                ended.push((path.clone(), pending, outcome));
            }
        }
        for (path, pending, outcome) in ended {
            match pending.command {
                Command::ReadKeys => self.finish_read(&path, pending.number, outcome, out),
                Command::Verify(_) if pending.number < self.verify_from => {}
                Command::Verify(_) => self.finish_verification(&path, outcome, out),
                Command::Preempt(_, Key::UNUSED, _) => self.finish_proof(outcome),
                Command::Register(_)
                | Command::Reserve(..)
                | Command::Preempt(..)
                | Command::Clear(_)
                | Command::ReadBlock => self.finish_change(pending.command, outcome, out),
            }
        }
    }

    fn nexus(&mut self, path: &Path) -> &mut Nexus {
        self.paths
            .get_mut(path)
            .expect("it had a command in flight")
    }

    fn set_down(&mut self, path: &Path, error: Option<Error>) {
        self.read_error = error;
        let nexus = self.nexus(path);
        nexus.status = Status::Down;
        nexus.reading = None;
    }

    fn finish_read(&mut self, path: &Path, number: u64, outcome: Outcome, out: &mut Outbox) {
        let Ok(Answer::Keys(state)) = outcome else {
            return self.set_down(path, outcome.err());
        };
        let reading = Reading { number, state };
        let nexus = self.nexus(path);
        nexus.reading = Some(reading.clone());
        if matches!(nexus.status, Status::Unread | Status::Down) {
            nexus.status = Status::Unverified;
        }
        if self
            .newest
            .as_ref()
            .is_some_and(|newest| newest.number > number)
        {
            return;
        }
        let was_persistent = self.state().is_some_and(|state| state.is_persistent);
        let has_lost_persistence = was_persistent && !reading.state.is_persistent;
        let earlier_count = self.key_count();
        self.newest = Some(reading);
        if self.key_count() < earlier_count || has_lost_persistence {
            self.verify_again(out);
        }
    }

    fn finish_verification(&mut self, path: &Path, outcome: Outcome, out: &mut Outbox) {
        match outcome {
            Ok(_) => {
                // It may have turned persistence on.
                self.repeat_from = out.tick();
                self.read_error = None;
                self.nexus(path).status = Status::Registered;
            }
            Err(Error::Conflict) => {
                self.invalidate(out);
                self.nexus(path).status = Status::Unregistered;
            }
            Err(error) => self.set_down(path, Some(error)),
        }
    }

    /// A target that has the command looks for the key, and reports a conflict as it finds none.
    fn finish_proof(&mut self, outcome: Outcome) {
        match outcome {
            Ok(_) | Err(Error::Conflict) => self.abort = Abort::Proved,
            Err(Error::Unsupported) => self.abort = Abort::Missing(self.round),
            Err(error) => {
                self.spent += FAILURE_COST;
                self.change_error = Some(error);
            }
        }
    }

    fn finish_change(&mut self, command: Command, outcome: Outcome, out: &mut Outbox) {
        self.invalidate(out);
        self.change_error = outcome.err();
        let has_failed = self.change_error.is_some();
        if has_failed {
            self.spent += FAILURE_COST;
        } else {
            for pending in self.paths.values_mut().flat_map(|nexus| &mut nexus.pending) {
                pending.is_superseded |= pending.command == command;
            }
        }
        // The target may have restarted between the registrations of two paths.
        if has_failed || matches!(command, Command::Register(_)) {
            self.verify_again(out);
        }
        if matches!(command, Command::Preempt(..)) && self.change_error == Some(Error::Unsupported)
        {
            self.abort = Abort::Missing(self.round);
        }
    }
}

/// The commands to send.
impl Access {
    /// Finds out which paths are registered, and gives multipathd the key.
    pub(crate) fn verify(&mut self, now: Instant, disk: &Disk, out: &mut Outbox) {
        let (Some(key), Some(state)) = (self.key, self.fresh_state(now)) else {
            return;
        };
        let is_persistent = state.is_persistent;
        let has_key = self.key_count() > 0;
        for (path, nexus) in &mut self.paths {
            if nexus.status != Status::Unverified || nexus.pending.is_some() {
                continue;
            }
            if has_key {
                nexus.start(now, path, Command::Verify(key), out);
            } else {
                nexus.status = Status::Unregistered;
            }
        }
        if let Some(map) = &disk.map
            && has_key
            && self
                .multipathd
                .is_due(self.repeat_from.max(self.verify_from))
        {
            let job = Job::Multipath(map.clone(), key, is_persistent);
            self.multipathd.start(job, out);
        }
    }

    /// Finds out whether the target could fence, by preempting a key that nobody has. That changes
    /// nothing, so it needs no announcement.
    pub(crate) fn prove_abort(&mut self, now: Instant, out: &mut Outbox) {
        let (Some(key), Some(state)) = (self.key, self.fresh_state(now)) else {
            return;
        };
        let is_due = match self.abort {
            Abort::Unproved => true,
            Abort::Proved => false,
            Abort::Missing(round) => round != self.round,
        };
        let is_running = self.pending().any(|pending| {
            matches!(pending.command, Command::Preempt(..)) && !pending.is_overdue(now)
        });
        if !is_due || is_running || self.spent >= BUDGET || state.keys.contains(&Key::UNUSED) {
            return;
        }
        // If the holder names another type, Linux's NVMe target changes the reservation to it.
        let kind = state.reserved.unwrap_or(Type::REGISTRANTS_ONLY);
        let is_ready =
            |nexus: &Nexus| nexus.pending.is_none() && nexus.status == Status::Registered;
        if let Some((path, nexus)) = self.paths.iter_mut().find(|(_, nexus)| is_ready(nexus)) {
            nexus.start(now, path, Command::Preempt(key, Key::UNUSED, kind), out);
        }
    }

    /// Starts the reads that are due.
    pub(crate) fn read(&mut self, now: Instant, out: &mut Outbox) {
        let due_before = self.repeat_from.max(self.read_from);
        for (path, nexus) in &mut self.paths {
            if nexus.pending.is_none() && nexus.read_at <= due_before {
                nexus.start(now, path, Command::ReadKeys, out);
            }
        }
    }

    pub(crate) fn can_send(&self, change: Command) -> bool {
        let mut paths = self.paths.values();
        self.spent < BUDGET && paths.any(|nexus| takes(nexus, change, self.read_from))
    }

    /// Sends a registration on all paths that lack one, and any other change on one path.
    pub(crate) fn send(&mut self, now: Instant, change: Command, out: &mut Outbox) {
        self.spent += 1;
        for (path, nexus) in &mut self.paths {
            if takes(nexus, change, self.read_from) {
                nexus.start(now, path, change, out);
                if !matches!(change, Command::Register(_)) {
                    return;
                }
            }
        }
    }
}

/// Whether a change can go out on this path. A key is removed on a path that has just shown it.
fn takes(nexus: &Nexus, change: Command, read_from: u64) -> bool {
    if nexus.pending.is_some() {
        return false;
    }
    if let Command::Register(_) = change {
        return nexus.status == Status::Unregistered;
    }
    if let Command::Preempt(_, key, _) = change {
        let state = nexus.state_since(read_from);
        if !state.is_some_and(|state| state.keys.contains(&key)) {
            return false;
        }
    }
    nexus.status == Status::Registered
}
