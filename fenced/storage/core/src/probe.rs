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

#[derive(Debug, Default)]
struct PathProbe {
    job: Option<(u64, Instant)>,
    /// The rounds that have begun since the job started.
    rounds: u64,
    has_failed: bool,
}

#[derive(Debug)]
pub(crate) struct Probe {
    paths: BTreeMap<Path, PathProbe>,
    began_at: Instant,
    read_at: Option<Instant>,
    /// The rounds that have begun since the last successful read.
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

    pub(crate) fn start(&mut self, now: Instant, disk: &Disk, out: &mut Outbox) {
        self.silent_rounds += 1;
        self.paths.retain(|path, _| disk.paths.contains(path));
        for path in &disk.paths {
            let probe = self.paths.entry(path.clone()).or_default();
            probe.rounds += u64::from(probe.job.is_some());
            probe.job.get_or_insert_with(|| {
                (
                    out.start(Job::Command(path.clone(), Command::ReadBlock)),
                    now,
                )
            });
        }
    }

    pub(crate) fn collect(&mut self, now: Instant, disk: &Disk, done: &mut BTreeMap<u64, Outcome>) {
        for (path, probe) in &mut self.paths {
            if let Some(outcome) = probe.job.and_then(|it| done.remove(&it.0)) {
                *probe = PathProbe {
                    job: None,
                    rounds: 0,
                    has_failed: outcome.is_err(),
                };
                if outcome.is_ok() && !disk.is_suspended && !disk.unused.contains(&path.name) {
                    (self.read_at, self.silent_rounds) = (Some(now), 0);
                }
            }
        }
    }

    pub(crate) fn age_ms(&self, now: Instant) -> Option<u64> {
        Some(now.since(self.read_at?))
    }

    pub(crate) fn stalled_ms(&self, now: Instant) -> Option<u64> {
        Some(now.since(self.read_at.unwrap_or(self.began_at)))
            .filter(|it| *it >= STALL_MS && self.silent_rounds >= STALL_ROUNDS)
    }

    /// Whether each path works. A standby path fails reads, so a map's own verdict comes first.
    pub(crate) fn paths(&self, now: Instant, disk: &Disk) -> BTreeMap<String, bool> {
        if !disk.controllers.is_empty() {
            return disk.controllers.clone();
        }
        let works = |(path, probe): (&Path, &PathProbe)| {
            let hangs = probe.job.is_some_and(|it| now.since(it.1) >= STALL_MS)
                && probe.rounds >= STALL_ROUNDS;
            let fails = disk.unused.contains(&path.name) || disk.map.is_none() && probe.has_failed;
            (path.name.clone(), !hangs && !fails)
        };
        self.paths.iter().map(works).collect()
    }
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
