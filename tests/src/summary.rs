// SPDX-License-Identifier: GPL-2.0-only
//! What has happened in one or more runs.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Index;
use std::ops::IndexMut;

use crate::Coverage;

/// Something that a run counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Count {
    /// How many events the run was made of.
    Events,
    /// How many grants were checked against all other locks.
    Grants,
    /// How many operations of clients have completed.
    Completions,
    /// Value blocks checked.
    Reads,
    /// Recoveries completed, counted per node.
    Recoveries,
    /// Machines that lost power.
    Crashes,
    /// Machines that a fence agent reset.
    Fenced,
    /// Successes of the watchdog method.
    WatchdogFenced,
    /// Successes of the poison-pill method.
    PillFenced,
    /// Connections that broke.
    Cuts,
    /// Connections that forgers made.
    Forgeries,
    /// Views of the cluster, counted per node.
    Views,
    /// Daemons that were killed.
    Kills,
    /// Daemons that were stopped.
    Hangs,
    /// Answers about POSIX locks that were checked.
    Plocks,
    /// How many of them said that a program would wait for itself.
    Deadlocks,
    /// DLM requests that the deadlock detector refused.
    Victims,
    /// Two-phase transactions that committed.
    Commits,
    /// Operations of clients that were accepted while locking was stopped.
    GoneOn,
    /// Views that went on with half of the votes because the other node was fenced.
    TiesFenced,
    /// Views that went on with half of the votes and the tie-breaker.
    TiesBroken,
    /// Views that continued with half of the votes and a grant of the witness.
    TiesWitnessed,
    /// Files that all members agreed to and that took effect.
    Pushes,
    /// How many of them changed votes or quorum options.
    Recounts,
    /// How many of them left out the votes of a lost node.
    Absences,
    /// Files that a joining node took from another node.
    Offers,
    /// Key rotations that were confirmed to the operator.
    Rotations,
    /// Files that an operator had to copy or accept at the end.
    Mended,
    /// Views that one of two nodes made because its agent lied.
    LiesBelieved,
    /// Heartbeats that proved such a lie, and stopped the node.
    LiesHeard,
    /// Fenced boots that a fence daemon reported as running, in runs with such lies.
    LiesReported,
    /// Ties in which a node was fenced after an outage of the fence devices.
    Outages,
    /// Late members whose devices have said "off".
    FoundOff,
    /// Fencing tokens that were issued and checked.
    Tokens,
    /// Boots with a missing or damaged state file.
    StatesLost,
    /// Maintenance windows that began.
    Windows,
    /// Lock operations that completed in a view without quorum.
    RemnantCompletions,
    /// Lockspace starts in such a view.
    RemnantStarts,
    /// Single faults that the other nodes had to survive.
    SingleFaults,
    /// Drills that were completed.
    Drills,
    /// Views in which a half regained quorum after a restart.
    Resumed,
    /// Fence requests that were confirmed and checked.
    Ensured,
    /// Resets by an operator, each under a documented exception.
    ManualResets,
}

/// The counts of a run.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Summary {
    counts: BTreeMap<Count, u64>,
    /// What the cores have received and emitted.
    pub coverage: Coverage,
}

impl fmt::Debug for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.counts.fmt(f)
    }
}

impl Summary {
    /// Adds another run.
    pub fn add(&mut self, other: &Self) {
        self.coverage.add(&other.coverage);
        for (count, value) in &other.counts {
            self[*count] += value;
        }
    }
}

impl Index<Count> for Summary {
    type Output = u64;

    fn index(&self, count: Count) -> &u64 {
        self.counts.get(&count).unwrap_or(&0)
    }
}

impl IndexMut<Count> for Summary {
    fn index_mut(&mut self, count: Count) -> &mut u64 {
        self.counts.entry(count).or_default()
    }
}
