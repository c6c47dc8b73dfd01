// SPDX-License-Identifier: GPL-2.0-only
//! The cost of a membership change, and the delays that it causes.
//!
//! | Case | Before | What happens |
//! | --- | --- | --- |
//! | `f1` | two nodes, all locks on the first | the second dies |
//! | `f2` | two nodes, all locks on the second | the second dies |
//! | `f3` | three nodes, the third is master of all, the others hold each | the third dies |
//! | `f4` | three nodes, the first two have half of the locks each | the third dies |
//! | `join` | two nodes, all locks on the first | a third joins |
//! | `leave` | three nodes, all locks on the first | the third leaves |
//! | `join2`, `join4`, `leave4` | the same with up to two or four nodes | |
//!
//! There are 100,000 resources, or a million where the name ends with `m`.
//!
//! While it happens the first node locks and unlocks a name that nobody shares, over and over; it
//! did the same for a while before.

use std::time::Duration;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;

use super::beside::beside_probe;
use super::beside::probe;
use super::drive::Driver;
use super::drive::RECOVERY_LIMIT;
use super::drive::STEP_LIMIT;
use super::drive::SpaceSpec;
use super::figure::Figure;
use super::figure::Of;
use super::load::Mode;
use super::load::Take;
use super::remote::sent;
use super::sample::Sample;
use crate::node::Node;
use crate::spec::MEMORY_MAX_MIB;
use crate::stack::Module;

/// How long the probe runs when nothing happens.
const CALM: Duration = Duration::from_secs(1);

/// Pause of the probe between two locks.
const PAUSE: Duration = Duration::from_millis(1);

/// Name of the lockspace that this bench makes.
const SPACE: &str = "recovery";

/// The names of a case's figures.
#[derive(Clone, Copy, Debug)]
struct Names {
    case: &'static str,
    kernel: &'static str,
    wall: &'static str,
    cpu: &'static str,
    bytes: &'static str,
    stall: &'static str,
    calm: &'static str,
    waited: &'static str,
}

macro_rules! names {
    ($case:literal) => {
        Names {
            case: $case,
            kernel: concat!($case, " kernel"),
            wall: concat!($case, " wall"),
            cpu: concat!($case, " cpu"),
            bytes: concat!($case, " bytes"),
            stall: concat!($case, " stall"),
            calm: concat!($case, " calm"),
            waited: concat!($case, " waited"),
        }
    };
}

/// Where the locks are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Locks {
    /// All are on the node with this number.
    On(u32),
    /// The third node is master of all, the first two hold each.
    Shared,
    /// Half on each of the first two.
    Halves,
}

/// The event on the last node while the first one locks and unlocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    /// The last node dies.
    Death,
    /// The last node joins.
    Join,
    /// The last node leaves.
    Leave,
}

/// A case of this bench; each sample of it wants a cluster that has just booted.
#[derive(Clone, Copy, Debug)]
pub(super) struct Case {
    names: Names,
    /// How many nodes it needs.
    pub(super) nodes: u32,
    locks: Locks,
    change: Change,
    resources: u64,
    /// Memory that a node needs for them.
    pub(super) memory_mib: u32,
}

const fn case(names: Names, nodes: u32, locks: Locks, change: Change) -> Case {
    Case {
        names,
        nodes,
        locks,
        change,
        resources: 100_000,
        memory_mib: 512,
    }
}

const fn million(case: Case) -> Case {
    Case {
        resources: 1_000_000,
        memory_mib: MEMORY_MAX_MIB,
        ..case
    }
}

/// The cases of the table at the head of this file.
pub(super) const CASES: [Case; 14] = [
    case(names!("f1"), 2, Locks::On(1), Change::Death),
    case(names!("f2"), 2, Locks::On(2), Change::Death),
    case(names!("f3"), 3, Locks::Shared, Change::Death),
    case(names!("f4"), 3, Locks::Halves, Change::Death),
    case(names!("join"), 3, Locks::On(1), Change::Join),
    case(names!("leave"), 3, Locks::On(1), Change::Leave),
    million(case(names!("f1m"), 2, Locks::On(1), Change::Death)),
    million(case(names!("f3m"), 3, Locks::Shared, Change::Death)),
    million(case(names!("f4m"), 3, Locks::Halves, Change::Death)),
    million(case(names!("joinm"), 3, Locks::On(1), Change::Join)),
    million(case(names!("join2m"), 2, Locks::On(1), Change::Join)),
    million(case(names!("join4m"), 4, Locks::On(1), Change::Join)),
    million(case(names!("leavem"), 3, Locks::On(1), Change::Leave)),
    million(case(names!("leave4m"), 4, Locks::On(1), Change::Leave)),
];

/// Number of figures of each case.
const OF_CASE: usize = 7;

/// The figures of the cases with 100,000 resources.
pub(super) const FIGURES: &[Figure] = BOTH.0;

/// The figures of the cases with a million locks, which take minutes to create.
pub(super) const MILLION: &[Figure] = BOTH.1;

/// The longest that a recovery keeps a shard from operations, with the interrupts of that time.
const HOLD: Figure = Figure::cost("longest hold", "instr")
    .without_peer()
    .with_bar(Of::Ours, 500_000.0);

const ALL: &[Figure] = &figures();
const BOTH: (&[Figure], &[Figure]) = ALL.split_at(ALL.len() - 8 * OF_CASE);

const fn figures() -> [Figure; 1 + CASES.len() * OF_CASE] {
    let mut all = [HOLD; 1 + CASES.len() * OF_CASE];
    let mut at = 0;
    while at < CASES.len() {
        let names = CASES[at].names;
        let first = 1 + at * OF_CASE;
        all[first] = Figure::cost(names.kernel, "ms");
        all[first + 1] = Figure::cost(names.wall, "ms");
        all[first + 2] = Figure::cost(names.cpu, "ms");
        all[first + 3] = Figure::cost(names.bytes, "B");
        all[first + 4] = Figure::cost(names.stall, "ms");
        all[first + 5] = Figure::cost(names.calm, "ms");
        all[first + 6] = Figure::cost(names.waited, "ops")
            .without_peer()
            .with_bar(Of::Ours, 0.0);
        if matches!(CASES[at].locks, Locks::Shared) {
            let resources = CASES[at].resources;
            let time = if resources > 100_000 { 0.3 } else { 0.35 };
            all[first] = all[first].with_bar(Of::Ratio, time);
            all[first + 3] = all[first + 3].with_bar(Of::Ours, 250.0 * resources as f64);
        }
        if CASES[at].resources > 100_000 && !matches!(CASES[at].change, Change::Death) {
            all[first] = all[first].with_bar(Of::Ratio, 0.15);
        }
        at += 1;
    }
    all
}

impl Case {
    /// The name, which is the prefix of the figures.
    pub(super) fn name(&self) -> &'static str {
        self.names.case
    }

    /// Takes a sample of each figure of the case, on nodes that have just booted.
    pub(super) async fn measure(&self, sample: &mut Sample<'_>) -> Result<()> {
        let last = self.nodes;
        let before = match self.change {
            Change::Death | Change::Leave => last,
            Change::Join => last - 1,
        };
        let members: Vec<u32> = (1..=before).collect();
        let space = SpaceSpec::new(SPACE, true);
        sample.driver.form(&space, &members).await?;
        let locks = sample.size.pick(self.resources, 2000);
        self.take_locks(&sample.driver, locks).await?;
        let bench = sample.driver.bench(1)?;
        if sample.side == Module::InTree {
            // With a million resources it keeps the probe waiting for more than a minute.
            let patient = "echo 0 >/proc/sys/kernel/hung_task_timeout_secs";
            bench.node().sh(patient).await?.ok()?;
        }
        let probe = probe(&bench, SPACE, CALM, PAUSE);
        let calm = bench.run(&probe, STEP_LIMIT).await?;
        // Count only nodes whose processor time and bytes can be read both before and after.
        let counted = match self.change {
            Change::Death | Change::Leave => 1..=last - 1,
            Change::Join => 1..=last,
        };
        let cluster = std::sync::Arc::clone(&sample.cluster);
        let counted: Vec<&Node> = counted.map(|id| cluster.node(id)).collect();
        let used = Used::of(&counted).await?;
        let driver = &mut sample.driver;
        let change = async {
            match self.change {
                Change::Death => driver.die(SPACE, last).await,
                Change::Join => driver.join(SPACE, last).await,
                Change::Leave => driver
                    .leave(SPACE, last)
                    .await?
                    .context("no member is left"),
            }
        };
        let (stall, recovery) = beside_probe(&bench, probe, change).await?;
        ensure!(
            u128::from(stall.span.total_ns()) > recovery.total.as_nanos(),
            "the probe did not run all the time: {stall:?} {recovery:?}"
        );
        let used = Used::of(&counted).await?.since(&used);
        let names = self.names;
        if sample.side == Module::Ours {
            sample.add(names.waited, logged(bench.node(), "unshared_waits").await?)?;
        }
        sample.add(names.kernel, ms(recovery.longest()))?;
        sample.add(names.wall, ms(recovery.total))?;
        sample.add(names.cpu, ms(used.cpu))?;
        sample.add(names.bytes, used.bytes as f64)?;
        sample.add(names.stall, stall.wait.max as f64 / 1e6)?;
        sample.add(names.calm, calm.wait.max as f64 / 1e6)
    }

    async fn take_locks(&self, driver: &Driver, count: u64) -> Result<()> {
        match self.locks {
            Locks::On(id) => take(driver, id, 0, count, Mode::Ex).await,
            Locks::Shared => {
                // The node that asks first is the master.
                take(driver, 3, 0, count, Mode::Nl).await?;
                take(driver, 1, 0, count, Mode::Pr).await?;
                take(driver, 2, 0, count, Mode::Pr).await
            }
            Locks::Halves => {
                let half = count / 2;
                take(driver, 1, 0, half, Mode::Ex).await?;
                take(driver, 2, half, count - half, Mode::Ex).await
            }
        }
    }
}

/// On two nodes whose clocks count instructions: the master of everything that both hold dies.
pub(super) async fn longest_hold(sample: &mut Sample<'_>) -> Result<()> {
    sample
        .driver
        .form(&SpaceSpec::new(SPACE, true), &[1, 2])
        .await?;
    for id in [2, 1] {
        take(
            &sample.driver,
            id,
            0,
            sample.size.pick(100_000, 2000),
            Mode::Pr,
        )
        .await?;
    }
    sample.driver.die(SPACE, 2).await?;
    let held = logged(sample.cluster.node(1), "longest_hold_ns").await?;
    sample.add(HOLD.name, held)
}

/// A number that our module logged at the end of its last recovery.
pub(crate) async fn logged(node: &Node, key: &str) -> Result<f64> {
    // The number is logged after the line that ends the recovery, so it may still be missing.
    let all = format!("test $(dmesg | grep -c {key}=) = $(dmesg | grep -c 'recover .* done:')");
    node.wait_for_sh(&all, STEP_LIMIT).await?;
    let last = format!("dmesg | grep -o '{key}=[0-9]*' | tail -n 1 | cut -d= -f2");
    Ok(node.sh(&last).await?.ok()?.text().parse()?)
}

fn ms(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

async fn take(driver: &Driver, id: u32, first: u64, count: u64, mode: Mode) -> Result<()> {
    let take = Take {
        lockspace: SPACE.to_owned(),
        tag: "data".to_owned(),
        count,
        first,
        mode,
        depth: 64,
    };
    let taken = driver.bench(id)?.run(&take, RECOVERY_LIMIT).await?;
    ensure!(
        taken.count == count,
        "n{id} has {} of {count} locks",
        taken.count
    );
    Ok(())
}

/// The resources that nodes have used so far.
struct Used {
    cpu: Duration,
    bytes: u64,
}

impl Used {
    async fn of(nodes: &[&Node]) -> Result<Self> {
        let mut used = Used {
            cpu: Duration::ZERO,
            bytes: 0,
        };
        for node in nodes {
            used.bytes += sent(node, "tx_bytes").await?;
            used.cpu += node.cpu_time().await?;
        }
        Ok(used)
    }

    fn since(&self, before: &Used) -> Used {
        Used {
            cpu: self.cpu.saturating_sub(before.cpu),
            bytes: self.bytes.saturating_sub(before.bytes),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_figure_has_a_name_of_its_own() {
        let names: BTreeSet<&str> = ALL.iter().map(|figure| figure.name).collect();
        assert_eq!(names.len(), ALL.len());
    }
}
