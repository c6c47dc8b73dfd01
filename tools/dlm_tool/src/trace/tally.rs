// SPDX-License-Identifier: GPL-2.0-only
//! Adds up the events of locks by resource. Pure.
//!
//! A *wait* lasts from a request or conversion to its completion. A *hold* lasts from the grant of
//! a mode above NL to the next grant or the unlock. Both count only if they began in the trace, and
//! last to its end at most.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::collections::VecDeque;
use std::time::Duration;

use cluster_bpf::LockEvent;
use cluster_bpf::LockStep;
use nix::errno::Errno;
use schemars::JsonSchema;
use serde::Serialize;

/// Status of a completed unlock: -DLM_EUNLOCK.
const UNLOCKED: i32 = -0x10002;

/// With these the in-tree module ends calls that it has accepted and will complete.
const ACCEPTED: [Errno; 3] = [Errno::EINPROGRESS, Errno::EAGAIN, Errno::EDEADLK];

/// Most resources kept, some hundred megabytes. Events of others count as lost.
const RESOURCES_MAX: usize = 250_000;

/// The result of a trace.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Report {
    /// Resources, with the longest waits first.
    pub(super) resources: Vec<Row>,
    /// Resources that are not shown.
    pub(super) more: usize,
    /// Events that were lost, and are missing from the totals.
    pub(super) lost: u64,
}

#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Row {
    /// Name of the resource, with escapes for bytes that are not printable.
    pub(super) name: String,
    #[serde(flatten)]
    pub(super) sums: Sums,
}

#[derive(Debug, Default, Serialize, JsonSchema)]
pub(super) struct Sums {
    /// Requests and conversions of this node.
    pub(super) requests: u64,
    /// Requests that completed without a grant.
    pub(super) refused: u64,
    /// Requests that were pending when the trace ended.
    pub(super) waiting: u64,
    /// Times from a request to its completion.
    pub(super) wait: Times,
    /// Times for which a mode above NL was held.
    pub(super) hold: Times,
    /// Blocking callbacks to locks of this node.
    pub(super) basts: u64,
}

#[derive(Debug, Default, Serialize, JsonSchema)]
pub(super) struct Times {
    /// The sum, in microseconds.
    pub(super) total_us: u64,
    /// The maximum, in microseconds.
    pub(super) max_us: u64,
}

impl Times {
    fn add(&mut self, from: Duration, to: Duration) {
        let us = to.saturating_sub(from).as_micros() as u64;
        self.total_us += us;
        self.max_us = self.max_us.max(us);
    }
}

/// A mode, and since when it is asked for or held.
type Since = (i32, Duration);

#[derive(Debug, Default)]
struct Lock {
    /// Oldest first. The in-tree module tells of a completion only when its program reads it.
    asked: VecDeque<Since>,
    granted: Option<Since>,
}

impl Lock {
    fn step(&mut self, step: LockStep, at: Duration, sums: &mut Sums) {
        match step {
            LockStep::Asked(mode) => {
                sums.requests += 1;
                self.asked.push_back((mode, at));
            }
            LockStep::Returned(error) if ACCEPTED.contains(&Errno::from_raw(-error)) => {}
            LockStep::Returned(_) => sums.refused += u64::from(self.asked.pop_back().is_some()),
            LockStep::Completed(UNLOCKED) if self.granted.is_some() => self.release(at, sums),
            LockStep::Completed(status) => {
                let Some((mode, since)) = self.asked.pop_front() else {
                    return;
                };
                sums.wait.add(since, at);
                if status == 0 {
                    self.release(at, sums);
                    self.granted = Some((mode, at));
                } else {
                    sums.refused += 1;
                }
            }
            LockStep::Blocking => sums.basts += 1,
        }
    }

    fn release(&mut self, at: Duration, sums: &mut Sums) {
        if let Some((1.., since)) = self.granted.take() {
            sums.hold.add(since, at);
        }
    }
}

/// Waits and hold times by resource, summed up from the events of a trace.
#[derive(Debug, Default)]
pub(super) struct Tally {
    resources: BTreeMap<Vec<u8>, (Sums, BTreeMap<u32, Lock>)>,
    lost: u64,
}

impl Tally {
    pub(super) fn add(&mut self, event: LockEvent<'_>) {
        if self.resources.len() >= RESOURCES_MAX && !self.resources.contains_key(event.resource) {
            self.lost += 1;
            return;
        }
        let (sums, locks) = self.resources.entry(event.resource.to_vec()).or_default();
        let lock = locks.entry(event.lock).or_default();
        lock.step(event.step, event.at, sums);
        if lock.asked.is_empty() && lock.granted.is_none() {
            locks.remove(&event.lock);
        }
    }

    /// The `top` resources with the longest waits up to `end`. `lost` events never came here.
    pub(super) fn report(self, end: Duration, top: usize, lost: u64) -> Report {
        let mut resources = Vec::new();
        for (name, (mut sums, locks)) in self.resources {
            for mut lock in locks.into_values() {
                lock.release(end, &mut sums);
                for (_, since) in lock.asked {
                    sums.waiting += 1;
                    sums.wait.add(since, end);
                }
            }
            let name = name.escape_ascii().to_string();
            resources.push(Row { name, sums });
        }
        resources.sort_by_key(|row| Reverse(row.sums.wait.total_us));
        let more = resources.len().saturating_sub(top);
        resources.truncate(top);
        let lost = lost + self.lost;
        Report {
            resources,
            more,
            lost,
        }
    }
}
