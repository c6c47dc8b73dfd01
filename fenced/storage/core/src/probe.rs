// SPDX-License-Identifier: GPL-2.0-only
//! Reads one block of a LUN on each path in each round. A path that hangs gets no second read.

use std::collections::BTreeMap;

use cmand_view::Instant;

use crate::ROUND_MS;
use crate::STALL_MS;
use crate::disk::Command;
use crate::disk::Disk;
use crate::disk::Job;
use crate::disk::Outcome;
use crate::disk::Path;
use crate::io::Outbox;

/// A stall must also last this many rounds, because a paused node reads nothing while time passes.
const STALL_ROUNDS: u64 = STALL_MS / ROUND_MS;

/// A read in flight.
#[derive(Debug, Clone, Copy)]
struct Pending {
    number: u64,
    started_at: Instant,
    /// The rounds that have begun since.
    rounds: u64,
}

#[derive(Debug, Default)]
struct PathProbe {
    pending: Option<Pending>,
    /// The last read that has ended was an error.
    has_failed: bool,
}

#[derive(Debug)]
pub(crate) struct Probe {
    paths: BTreeMap<Path, PathProbe>,
    began_at: Instant,
    /// When the last successful read ended on a path that can carry this node's I/O.
    read_at: Option<Instant>,
    /// The rounds that have begun since.
    silent_rounds: u64,
}

impl Probe {
    pub(crate) fn new(now: Instant, disk: &Disk, out: &mut Outbox) -> Self {
        let mut probe = Self {
            paths: BTreeMap::new(),
            began_at: now,
            read_at: None,
            silent_rounds: 0,
        };
        probe.start(now, disk, out);
        probe
    }

    /// Begins a round.
    pub(crate) fn start(&mut self, now: Instant, disk: &Disk, out: &mut Outbox) {
        self.silent_rounds += 1;
        self.paths.retain(|path, _| disk.paths.contains(path));
        for path in &disk.paths {
            let probe = self.paths.entry(path.clone()).or_default();
            if let Some(pending) = &mut probe.pending {
                pending.rounds += 1;
                continue;
            }
            probe.pending = Some(Pending {
                number: out.start(Job::Command(path.clone(), Command::ReadBlock)),
                started_at: now,
                rounds: 0,
            });
        }
    }

    /// Takes the results of its reads out of `done`.
    pub(crate) fn collect(&mut self, now: Instant, disk: &Disk, done: &mut BTreeMap<u64, Outcome>) {
        for (path, probe) in &mut self.paths {
            let Some(outcome) = probe
                .pending
                .and_then(|pending| done.remove(&pending.number))
            else {
                continue;
            };
            probe.pending = None;
            probe.has_failed = outcome.is_err();
            let carries_io = !disk.is_suspended && !disk.unused.contains(&path.name);
            if outcome.is_ok() && carries_io {
                self.read_at = Some(now);
                self.silent_rounds = 0;
            }
        }
    }

    pub(crate) fn age_ms(&self, now: Instant) -> Option<u64> {
        Some(now.since(self.read_at?))
    }

    /// Whether a read has succeeded, and the LUN has not stalled since.
    pub(crate) fn has_read(&self, now: Instant) -> bool {
        self.read_at.is_some() && self.stalled_ms(now).is_none()
    }

    pub(crate) fn stalled_ms(&self, now: Instant) -> Option<u64> {
        let silent_ms = now.since(self.read_at.unwrap_or(self.began_at));
        is_stall(silent_ms, self.silent_rounds).then_some(silent_ms)
    }

    /// Whether each path works. A standby path fails reads, so a map's own verdict comes first.
    pub(crate) fn paths(&self, now: Instant, disk: &Disk) -> BTreeMap<String, bool> {
        if !disk.controllers.is_empty() {
            return disk.controllers.clone();
        }
        let works = |(path, probe): (&Path, &PathProbe)| {
            let hangs = probe
                .pending
                .is_some_and(|pending| is_stall(now.since(pending.started_at), pending.rounds));
            let fails = match disk.map {
                Some(_) => disk.unused.contains(&path.name),
                None => probe.has_failed,
            };
            (path.name.clone(), !hangs && !fails)
        };
        self.paths.iter().map(works).collect()
    }
}

fn is_stall(silent_ms: u64, rounds: u64) -> bool {
    silent_ms >= STALL_MS && rounds >= STALL_ROUNDS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn read_that_spans_a_pause_does_not_fail_its_path() {
        let (mut disk, mut out) = (Disk::default(), Outbox::default());
        disk.paths.insert(Path {
            name: "sda".into(),
            sequence: 1,
            protocol: crate::disk::Protocol::Scsi,
        });
        let mut probe = Probe::new(Instant(0), &disk, &mut out);
        for (now, works) in [(60_000, true), (65_000, true), (70_000, false)] {
            probe.start(Instant(now), &disk, &mut out);
            assert_eq!(probe.paths(Instant(now), &disk)["sda"], works);
        }
    }

    #[test]
    fn pause_of_the_node_is_no_stall() {
        let (disk, mut out) = (Disk::default(), Outbox::default());
        let mut probe = Probe::new(Instant(0), &disk, &mut out);
        for (now, stall) in [(60_000, None), (65_000, Some(65_000))] {
            probe.start(Instant(now), &disk, &mut out);
            assert_eq!(probe.stalled_ms(Instant(now)), stall);
        }
    }
}
