// SPDX-License-Identifier: GPL-2.0-only
//! The memory cost of a lock on a resource of its own: as slab objects, and as memory that is
//! missing afterwards, in which slabs' holes and everything beside them count.
//!
//! The bench reserves its own memory for the locks beforehand, so neither figure includes it.

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;

use super::drive::Driver;
use super::drive::RECOVERY_LIMIT;
use super::drive::STEP_LIMIT;
use super::drive::SpaceSpec;
use super::figure::Figure;
use super::figure::Of;
use super::load::DropAll;
use super::load::Mode;
use super::load::Reserve;
use super::load::Take;
use super::sample::Sample;
use crate::node::Node;
use crate::node::program_of;
use crate::stack::Module;

/// The larger of the two costs at a million locks, over the smaller.
const APART: &str = "slab and memory apart";

/// The figures of memory, in the order of the table.
pub(super) const FIGURES: &[Figure] = &[
    Figure::cost("slab at 100,000", "B/lock"),
    Figure::cost("memory at 100,000", "B/lock"),
    Figure::cost("slab at 1,000,000", "B/lock").with_bar(Of::Ours, 270.0),
    Figure::cost("memory at 1,000,000", "B/lock").with_bar(Of::Ours, 270.0),
    Figure::cost(APART, "x").with_bar(Of::Ours, 1.1),
    Figure::cost("directory record", "B").with_bar(Of::Ours, 40.0),
];

/// How many locks, and the figures that come of them. Each wants a boot of its own: a lock manager
/// may keep resources for a while that nobody locks any more.
#[derive(Clone, Copy, Debug)]
pub(super) struct Locks {
    full: u64,
    quick: u64,
    slab: &'static str,
    memory: &'static str,
}

/// The numbers of locks that are measured.
pub(super) const SIZES: [Locks; 2] = [
    Locks {
        full: 100_000,
        quick: 5_000,
        slab: "slab at 100,000",
        memory: "memory at 100,000",
    },
    Locks {
        full: 1_000_000,
        quick: 10_000,
        slab: "slab at 1,000,000",
        memory: "memory at 1,000,000",
    },
];

/// Memory of a node: enough for the greatest size. User Mode Linux puts modules behind it, and
/// calls from there reach the kernel no further than 2 GiB away.
pub(super) const MEMORY_MIB: u32 = 1536;

/// Name of the lockspace that this bench makes.
const SPACE: &str = "memory";

impl Locks {
    pub(super) fn name(self) -> String {
        format!("{} locks", self.full)
    }

    /// Takes a sample, on a node that has just booted.
    pub(super) async fn measure(self, sample: &mut Sample<'_>) -> Result<()> {
        let space = SpaceSpec::new(SPACE, true);
        sample.driver.form(&space, &[1]).await?;
        let count = sample.size.pick(self.full, self.quick);
        let cost = cost_of(&sample.driver, 1, count).await?;
        sample.add(self.slab, cost.slab)?;
        sample.add(self.memory, cost.memory)?;
        if self.full == 1_000_000 {
            let smaller = cost.slab.min(cost.memory).max(1.0);
            sample.add(APART, cost.slab.max(cost.memory) / smaller)?;
        }
        // A check of ours, not a figure.
        if sample.side == Module::Ours {
            list_and_drop(&sample.driver, count).await?;
        }
        Ok(())
    }
}

/// All locks are in the listing that tools read, and can be given up.
async fn list_and_drop(driver: &Driver, count: u64) -> Result<()> {
    let bench = driver.bench(1)?;
    let script = format!("tail -n +2 /sys/kernel/debug/dlm/{SPACE}_locks | wc -l");
    let listed = bench
        .node()
        .run(program_of(&["sh", "-c", &script]), RECOVERY_LIMIT);
    let listed = listed.await?.ok()?.text();
    ensure!(listed == count.to_string(), "{listed} of {count} listed");
    let [lockspace, tag] = [SPACE, "memory"].map(str::to_owned);
    let dropped = bench
        .run(
            &DropAll {
                lockspace,
                tag,
                depth: 64,
            },
            RECOVERY_LIMIT,
        )
        .await?;
    ensure!(dropped.count == count, "{dropped:?}");
    Ok(())
}

/// Slab of the first of two nodes, which is the directory node of half of the other one's names.
pub(super) async fn directory(sample: &mut Sample<'_>) -> Result<()> {
    sample
        .driver
        .form(&SpaceSpec::new(SPACE, true), &[1, 2])
        .await?;
    let cost = cost_of(&sample.driver, 2, sample.size.pick(1_000_000, 2000)).await?;
    sample.add("directory record", 2.0 * cost.slab)
}

/// Bytes for each lock with its resource.
struct Cost {
    slab: f64,
    memory: f64,
}

/// The cost to the first node when node `taker` takes `count` locks.
async fn cost_of(driver: &Driver, taker: u32, count: u64) -> Result<Cost> {
    let (bench, payer) = (driver.bench(taker)?, driver.bench(1)?);
    let [lockspace, tag] = [SPACE, "memory"].map(str::to_owned);
    let reserve = Reserve {
        lockspace: lockspace.clone(),
        tag: tag.clone(),
        count,
    };
    bench.run(&reserve, STEP_LIMIT).await?;
    let before = Used::of(payer.node()).await?;
    let take = Take {
        lockspace: lockspace.clone(),
        tag: tag.clone(),
        count,
        first: 0,
        mode: Mode::Ex,
        depth: 64,
    };
    let taken = bench.run(&take, RECOVERY_LIMIT).await?;
    ensure!(taken.count == count, "{} of {count} taken", taken.count);
    let after = Used::of(payer.node()).await?;
    let each = |before: u64, after: u64| (after as f64 - before as f64) / count as f64;
    Ok(Cost {
        slab: each(before.slab, after.slab),
        // The other way round: it is what is left.
        memory: each(after.available, before.available),
    })
}

/// Memory of a node, bytes.
struct Used {
    /// Bytes of all slab objects that are in use.
    slab: u64,
    /// Bytes that programs could still have.
    available: u64,
}

impl Used {
    async fn of(node: &Node) -> Result<Self> {
        // Caches that the kernel would give back are not used.
        node.sh("sync; echo 3 >/proc/sys/vm/drop_caches")
            .await?
            .ok()?;
        let slabs = node.read_text("/proc/slabinfo").await?;
        let memory = node.read_text("/proc/meminfo").await?;
        Ok(Used {
            slab: slab_bytes(&slabs)?,
            available: available_bytes(&memory)?,
        })
    }
}

/// Active objects times their size, over all caches: which of them a lock manager has for itself
/// does not matter, as caches of one size may be one.
fn slab_bytes(slabinfo: &str) -> Result<u64> {
    let mut bytes = 0;
    let caches = slabinfo
        .lines()
        .skip(1)
        .filter(|line| !line.starts_with('#'));
    for line in caches {
        let mut fields = line.split_whitespace().skip(1);
        let active = fields.next().and_then(|field| field.parse::<u64>().ok());
        let size = fields.nth(1).and_then(|field| field.parse::<u64>().ok());
        let (active, size) = active.zip(size).with_context(|| format!("in {line:?}"))?;
        bytes += active * size;
    }
    ensure!(bytes > 0, "/proc/slabinfo lists nothing");
    Ok(bytes)
}

fn available_bytes(meminfo: &str) -> Result<u64> {
    let line = meminfo
        .lines()
        .find_map(|line| line.strip_prefix("MemAvailable:"));
    let number = line.and_then(|rest| rest.split_whitespace().next());
    let kib: u64 = number
        .and_then(|number| number.parse().ok())
        .context("no MemAvailable in /proc/meminfo")?;
    Ok(kib << 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kernels_tables_are_read() {
        let slabs = "slabinfo - version: 2.1\n\
            # name <active_objs> <num_objs> <objsize> <objperslab> <pagesperslab> : tunables\n\
            dlm_rsb 10 24 328 12 1 : tunables 0 0 0 : slabdata 2 2 0\n\
            dlm_lkb 3 17 232 17 1 : tunables 0 0 0 : slabdata 1 1 0\n";
        assert_eq!(slab_bytes(slabs).unwrap(), 10 * 328 + 3 * 232);
        assert!(slab_bytes("slabinfo - version: 2.1\n").is_err());
        assert!(slab_bytes("slabinfo - version: 2.1\nx y\n").is_err());
        let memory = "MemTotal: 10 kB\nMemAvailable:     4 kB\n";
        assert_eq!(available_bytes(memory).unwrap(), 4096);
        assert!(available_bytes("MemTotal: 10 kB\n").is_err());
    }
}
