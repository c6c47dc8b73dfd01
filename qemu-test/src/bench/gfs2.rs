// SPDX-License-Identifier: GPL-2.0-only
//! Work on a GFS2 that three nodes have mounted: 10,000 empty files in one directory, by one node
//! and by two; and direct writes at random places, by all three in files of their own.
//!
//! With two nodes each looks at and removes the files that the other one made, so every lock has to
//! move. The writes need no lock after the first one: they show the disk. At last one node does its
//! work again with `lock_nolock`: no lock manager can make it faster than that.
//!
//! Two figures beside each rate say what limits it: how often GFS2 called the lock manager for an
//! operation, by its own count, and for how much of the time the disks of the nodes had a request.

use std::time::Duration;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;

use super::figure::Figure;
use super::figure::Of;
use super::stacks::StackSample;
use crate::node::Node;
use crate::node::program_of;
use crate::shared_fs::DISK;
use crate::shared_fs::GFS2_TOOLS;
use crate::shared_fs::MOUNT;

const fn rate(name: &'static str) -> Figure {
    Figure::rate(name, "1/s").with_bar(Of::Ratio, 1.1)
}

/// Operations a second of all nodes together; the number in a name is that of the nodes.
pub(super) const FIGURES: &[Figure] = &[
    rate("create, 1"),
    rate("stat, 1"),
    rate("unlink, 1"),
    rate("create, 2"),
    rate("stat, 2"),
    rate("unlink, 2"),
    rate("random write, 3"),
    Figure::rate("create, nolock", "1/s"),
    Figure::rate("stat, nolock", "1/s"),
    Figure::rate("unlink, nolock", "1/s"),
    Figure::cost("create, 1 locks", "1/op"),
    Figure::cost("create, 1 disk", "% busy"),
    Figure::cost("stat, 1 locks", "1/op"),
    Figure::cost("stat, 1 disk", "% busy"),
    Figure::cost("unlink, 1 locks", "1/op"),
    Figure::cost("unlink, 1 disk", "% busy"),
    Figure::cost("create, 2 locks", "1/op"),
    Figure::cost("create, 2 disk", "% busy"),
    Figure::cost("stat, 2 locks", "1/op"),
    Figure::cost("stat, 2 disk", "% busy"),
    Figure::cost("unlink, 2 locks", "1/op"),
    Figure::cost("unlink, 2 disk", "% busy"),
    Figure::cost("random write, 3 locks", "1/op"),
    Figure::cost("random write, 3 disk", "% busy"),
];

/// More time than one kind of operation takes on a busy host.
const LIMIT: Duration = Duration::from_secs(400);

/// Takes a sample of all figures.
pub(super) async fn measure(sample: &mut StackSample<'_>) -> Result<()> {
    sample.mount("", None).await?;
    let nodes = sample.cluster.nodes().to_vec();
    let count = sample.size.pick(10_000, 30);
    // First, for GFS2 goes on with removed files in the background. Ten thousand would take half a
    // second, too little for a figure.
    let writes = 10 * count;
    let work = together(&nodes, "write", 0, writes);
    profiled(sample, "random write, 3", writes, work).await?;
    for workers in [1, 2] {
        for (verb, shift) in [("create", 0), ("stat", 1), ("unlink", 1)] {
            let work = together(&nodes[..workers], verb, shift, count);
            profiled(sample, &format!("{verb}, {workers}"), count, work).await?;
        }
    }
    for node in &nodes {
        let unmount = program_of(&["umount", MOUNT]);
        node.run(unmount, LIMIT).await?.ok()?;
    }
    let mount = format!("{},lockproto=lock_nolock {DISK} {MOUNT}", GFS2_TOOLS.mount);
    nodes[0]
        .sh(&format!("{mount} && rm -f {MOUNT}/*"))
        .await?
        .ok()?;
    for verb in ["create", "stat", "unlink"] {
        let rate = together(&nodes[..1], verb, 0, count).await?;
        sample.add(&format!("{verb}, nolock"), rate)?;
    }
    Ok(())
}

/// Takes the rate of `count` operations, and the figures that say what limits it.
async fn profiled(
    sample: &mut StackSample<'_>,
    name: &str,
    count: usize,
    work: impl Future<Output = Result<f64>>,
) -> Result<()> {
    let before = Counters::of(sample.cluster.nodes()).await?;
    let rate = work.await?;
    let after = Counters::of(sample.cluster.nodes()).await?;
    let (count, locks) = (count as f64, (after.locks - before.locks) as f64);
    let disk_s = (after.disk_ms - before.disk_ms) as f64 / 1e3;
    sample.add(name, rate)?;
    sample.add(&format!("{name} locks"), locks / count)?;
    sample.add(&format!("{name} disk"), 100.0 * disk_s * rate / count)
}

/// Sums over all nodes, since they mounted or booted.
#[derive(Debug, Default, PartialEq, Eq)]
struct Counters {
    /// Calls of `dlm_lock` and `dlm_unlock` by GFS2.
    locks: u64,
    /// Time in which the shared disk had a request.
    disk_ms: u64,
}

impl Counters {
    async fn of(nodes: &[Node]) -> Result<Self> {
        let script = format!(
            "cat /sys/class/block/$(basename $(readlink -f {DISK}))/stat \
                 /sys/kernel/debug/gfs2/*/sbstats"
        );
        let mut counters = Self::default();
        for node in nodes {
            let text = node.sh(&script).await?.ok()?.text();
            let added = counters.add(&text);
            added.with_context(|| format!("{}: no counters in {text:?}", node.name()))?;
        }
        Ok(counters)
    }

    /// Adds a line of the disk's `stat`, and GFS2's `sbstats` behind it: a line for each kind of
    /// lock and counter, with a number for each processor.
    fn add(&mut self, text: &str) -> Option<()> {
        const IO_TICKS: usize = 9;
        let (disk, locks) = text.split_once('\n')?;
        self.disk_ms += disk.split_whitespace().nth(IO_TICKS)?.parse::<u64>().ok()?;
        let counts = locks.lines().filter_map(|line| line.split_once(" dlm:"));
        let counts: Vec<&str> = counts.flat_map(|(_, n)| n.split_whitespace()).collect();
        for count in &counts {
            self.locks += count.parse::<u64>().ok()?;
        }
        (!counts.is_empty()).then_some(())
    }
}

/// Shares `count` operations among nodes. Each takes the files of the node `shift` places on.
async fn together(nodes: &[Node], verb: &str, shift: usize, count: usize) -> Result<f64> {
    let each = count / nodes.len();
    let mut programs = Vec::new();
    for (at, node) in nodes.iter().enumerate() {
        let prefix = format!("{MOUNT}/{}", (at + shift) % nodes.len());
        let argv = [
            "/opt/conclave/clients/fsload",
            verb,
            &prefix,
            &each.to_string(),
        ];
        programs.push(node.spawn_argv("fsload", &argv)?);
    }
    let mut longest_s = 0.0_f64;
    for program in programs {
        let end = program.wait(LIMIT).await?;
        let said = program.lines().concat();
        ensure!(end.code == Some(0), "fsload {verb}: {said}");
        longest_s = longest_s.max(said.parse().context(said)?);
    }
    Ok((each * nodes.len()) as f64 / longest_s)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_are_read() {
        let disk = "  1 2 3 4 5 6 7 8 0 120 11 0 0 0 0 16 17\n";
        let locks = "inode   dlm:  30  4\ninode queue:  99 9\niopen   dlm:  6  0\n";
        let mut counters = Counters::default();
        counters.add(&[disk, locks].concat()).unwrap();
        assert_eq!((counters.locks, counters.disk_ms), (40, 120));
        assert_eq!(counters.add(disk), None);
    }
}
