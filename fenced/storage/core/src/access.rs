// SPDX-License-Identifier: GPL-2.0-only
//! The reservation commands in flight on one LUN, and what their results have shown.
//!
//! A path has one command at a time. Reads go to all paths, so that a hung one delays nothing. No
//! reply to a change is trusted: a read follows each one.

use std::collections::BTreeMap;

use crate::Key;
use crate::disk::Answer;
use crate::disk::Command;
use crate::disk::Disk;
use crate::disk::Error;
use crate::disk::Job;
use crate::disk::Outcome;
use crate::disk::Path;
use crate::disk::Reservations;
use crate::io::Outbox;
use crate::keys::KeyCounts;

/// The most changes in one round, in case a target accepts them without effect.
const BUDGET: u32 = 16;

/// The share of that budget that a failed change uses.
const FAILURE_COST: u32 = 4;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Status {
    #[default]
    Unread,
    Down,
    Unverified,
    Unregistered,
    Registered,
}

#[derive(Debug, Default)]
struct Nexus {
    status: Status,
    job: Option<(u64, Command)>,
    /// The number of its last read.
    read: u64,
}

/// multipathd forgets a registration when one of its own reads fails, so it is told in each round.
#[derive(Debug, Default)]
struct Multipathd {
    job: Option<u64>,
    /// The numbers of the last job that began and that ended.
    asked: u64,
    answered: u64,
    error: Option<Error>,
}

#[derive(Debug, Default)]
pub(crate) struct Access {
    key: Option<Key>,
    paths: BTreeMap<Path, Nexus>,
    multipathd: Multipathd,
    /// The newest successful read, and its number.
    state: Option<(u64, Reservations)>,
    /// Logical times before which reads are repeated, reads are void, and verifications are void.
    repeat_from: u64,
    read_from: u64,
    verify_from: u64,
    /// The unknown keys of the newest read. Every valid verification began after they were read.
    unknown: KeyCounts,
    /// Those of them that are proved to be on none of this node's paths.
    disowned: KeyCounts,
    spent: u32,
    error: Option<Error>,
}

impl Access {
    /// The last known state.
    pub(crate) fn state(&self) -> Option<&Reservations> {
        self.state.as_ref().map(|it| &it.1)
    }

    /// The state, if it was read after the last change and [`Self::invalidate`].
    pub(crate) fn fresh_state(&self) -> Option<&Reservations> {
        let is_changing = self.runs(|it| matches!(it, Command::Reserve(..) | Command::Preempt(..)));
        self.state
            .as_ref()
            .filter(|it| it.0 > self.read_from && !is_changing)
            .map(|it| &it.1)
    }

    pub(crate) fn key(&self) -> Option<Key> {
        self.key
    }

    pub(crate) fn error(&self) -> Option<&Error> {
        self.error.as_ref()
    }

    pub(crate) fn multipath_error(&self) -> Option<&Error> {
        self.multipathd.error.as_ref()
    }

    pub(crate) fn disowned(&self) -> &KeyCounts {
        &self.disowned
    }

    fn runs(&self, is_meant: impl Fn(Command) -> bool) -> bool {
        self.paths
            .values()
            .any(|it| it.job.is_some_and(|job| is_meant(job.1)))
    }

    pub(crate) fn is_registering(&self) -> bool {
        self.runs(|it| matches!(it, Command::Register(_)))
    }

    pub(crate) fn is_down(&self) -> bool {
        self.paths.values().all(|it| it.status == Status::Down)
    }

    /// Whether no write of this node can take an unregistered path.
    pub(crate) fn is_registered(&self, disk: &Disk) -> bool {
        let is_safe = |(path, nexus): (&Path, &Nexus)| {
            nexus.status == Status::Registered
                || disk.unused.contains(&path.name)
                || disk.map.is_none() && nexus.status == Status::Down
        };
        self.paths
            .values()
            .any(|it| it.status == Status::Registered)
            && self.paths.iter().all(is_safe)
            && (disk.map.is_none() || self.multipathd.answered > self.verify_from)
    }

    pub(crate) fn update(&mut self, disk: &Disk, key: Option<Key>, out: &mut Outbox) {
        self.paths
            .retain(|path, it| disk.paths.contains(path) || it.job.is_some());
        for path in &disk.paths {
            if !self.paths.contains_key(path) {
                self.paths.insert(path.clone(), Nexus::default());
                // The target may have kept a former key for this path.
                self.disowned.clear();
            }
        }
        if std::mem::replace(&mut self.key, key) != key {
            self.doubt(out);
        }
    }

    /// Finds out which of the `unknown` keys of the newest read cannot be this node's.
    ///
    /// A path has one key. So if all paths are verified after that read, none has an unknown key.
    /// That stays true when a path fails, or when a fencing removes its key.
    pub(crate) fn disown(&mut self, disk: &Disk, unknown: KeyCounts, out: &mut Outbox) {
        if unknown != self.unknown {
            self.disowned
                .retain(|key, count| unknown.get(key) == Some(count));
            self.unknown = unknown;
            self.doubt(out);
        }
        // `is_registered` excuses a failed path, which can return with a former key.
        let is_verified = |nexus: &Nexus| nexus.status == Status::Registered;
        let has_own_key_everywhere =
            self.is_registered(disk) && self.paths.values().all(is_verified);
        if has_own_key_everywhere {
            self.disowned = self.unknown.clone();
        }
        // multipathd registers its key on a restored path, if the LUN still has that key.
        if let Some(Error::OtherKey(key)) = &self.multipathd.error {
            self.disowned.remove(key);
        }
    }

    pub(crate) fn begin_round(&mut self, out: &mut Outbox) {
        (self.repeat_from, self.spent) = (out.tick(), 0);
    }

    /// Makes all decisions wait for a new read.
    pub(crate) fn invalidate(&mut self, out: &mut Outbox) {
        self.read_from = out.tick();
    }

    /// The list of keys does not show which paths have them, so each path is asked again.
    fn doubt(&mut self, out: &mut Outbox) {
        self.verify_from = out.tick();
        for nexus in self.paths.values_mut() {
            if matches!(nexus.status, Status::Registered | Status::Unregistered) {
                nexus.status = Status::Unverified;
            }
        }
    }

    fn key_count(&self) -> usize {
        let keys = self.state().into_iter().flat_map(|it| &it.keys);
        keys.filter(|it| Some(**it) == self.key).count()
    }

    pub(crate) fn collect(&mut self, done: &mut BTreeMap<u64, Outcome>, out: &mut Outbox) {
        let daemon = &mut self.multipathd;
        if let Some(outcome) = daemon.job.and_then(|id| done.remove(&id)) {
            (daemon.job, daemon.answered, daemon.error) = (None, daemon.asked, outcome.err());
        }
        let ended = self.paths.iter_mut().filter_map(|(path, nexus)| {
            let outcome = done.remove(&nexus.job?.0)?;
            Some((path.clone(), nexus.job.take()?, outcome))
        });
        for (path, job, outcome) in Vec::from_iter(ended) {
            let is_up = !matches!(self.paths[&path].status, Status::Unread | Status::Down);
            if let Some(status) = self.handle_result(job, outcome, is_up, out) {
                self.paths.entry(path).and_modify(|it| it.status = status);
            }
        }
    }

    /// Returns the path's new status.
    fn handle_result(
        &mut self,
        (id, command): (u64, Command),
        outcome: Outcome,
        is_up: bool,
        out: &mut Outbox,
    ) -> Option<Status> {
        match (command, outcome) {
            (Command::ReadKeys, Ok(Answer::Keys(state))) => {
                self.handle_state(id, state, out);
                (!is_up).then_some(Status::Unverified)
            }
            (Command::Verify(_), _) if id < self.verify_from => None,
            (Command::Verify(_), Ok(_)) => {
                // It may have turned persistence on.
                (self.repeat_from, self.error) = (out.tick(), None);
                Some(Status::Registered)
            }
            (Command::Verify(_), Err(Error::Conflict)) => {
                self.invalidate(out);
                Some(Status::Unregistered)
            }
            (Command::ReadKeys | Command::Verify(_), outcome) => {
                self.error = outcome.err();
                Some(Status::Down)
            }
            (_, outcome) => {
                self.invalidate(out);
                self.spent += FAILURE_COST * u32::from(outcome.is_err());
                // The target may have restarted between the registrations of two paths.
                if outcome.is_err() || matches!(command, Command::Register(_)) {
                    self.doubt(out);
                }
                self.error = outcome.err();
                None
            }
        }
    }

    fn handle_state(&mut self, id: u64, state: Reservations, out: &mut Outbox) {
        if self.state.as_ref().is_none_or(|it| it.0 < id) {
            let (count, is_persistent) = (self.key_count(), state.is_persistent);
            let was_persistent = self
                .state
                .replace((id, state))
                .is_some_and(|it| it.1.is_persistent);
            if self.key_count() < count || was_persistent && !is_persistent {
                self.doubt(out);
            }
        }
    }

    /// Finds out which paths are registered.
    pub(crate) fn verify(&mut self, disk: &Disk, out: &mut Outbox) {
        let (Some(key), Some(&Reservations { is_persistent, .. })) = (self.key, self.fresh_state())
        else {
            return;
        };
        let has_key = self.key_count() > 0;
        for (path, nexus) in &mut self.paths {
            if nexus.status == Status::Unverified && nexus.job.is_none() {
                match has_key {
                    true => nexus.start(path, Command::Verify(key), out),
                    false => nexus.status = Status::Unregistered,
                }
            }
        }
        let daemon = &mut self.multipathd;
        let is_due = daemon.job.is_none() && daemon.asked < self.repeat_from.max(self.verify_from);
        if let Some(map) = disk.map.as_ref().filter(|_| has_key && is_due) {
            daemon.asked = out.start(Job::Multipath(map.clone(), key, is_persistent));
            daemon.job = Some(daemon.asked);
        }
    }

    /// Starts the reads that are due.
    pub(crate) fn read(&mut self, out: &mut Outbox) {
        for (path, nexus) in &mut self.paths {
            if nexus.job.is_none() && nexus.read <= self.repeat_from.max(self.read_from) {
                nexus.read = out.tick();
                nexus.start(path, Command::ReadKeys, out);
            }
        }
    }

    pub(crate) fn can_send(&self, change: Command) -> bool {
        self.spent < BUDGET && self.paths.values().any(|it| it.takes(change))
    }

    /// Sends a registration on all paths that lack one, and any other change on one path.
    pub(crate) fn send(&mut self, change: Command, out: &mut Outbox) {
        self.spent += 1;
        let count = if matches!(change, Command::Register(_)) {
            usize::MAX
        } else {
            1
        };
        for (path, nexus) in self
            .paths
            .iter_mut()
            .filter(|it| it.1.takes(change))
            .take(count)
        {
            nexus.start(path, change, out);
        }
    }
}

impl Nexus {
    fn takes(&self, change: Command) -> bool {
        let registers = matches!(change, Command::Register(_));
        let needed = if registers {
            Status::Unregistered
        } else {
            Status::Registered
        };
        self.job.is_none() && self.status == needed
    }

    fn start(&mut self, path: &Path, command: Command, out: &mut Outbox) {
        debug_assert!(self.job.is_none());
        self.job = Some((out.start(Job::Command(path.clone(), command)), command));
    }
}
