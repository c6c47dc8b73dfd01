// SPDX-License-Identifier: GPL-2.0-only
//! Costs that must not grow with the load: a lookup against the size of the directory, and the
//! passes of the recovery thread against the rate of locks.
//!
//! The first of two nodes locks and unlocks new resources, so half of its requests need a lookup.

use std::time::Duration;
use std::time::Instant;

use anyhow::Result;

use super::drive::Driver;
use super::drive::RECOVERY_LIMIT;
use super::drive::SpaceSpec;
use super::figure::Figure;
use super::figure::median;
use super::load::Bench;
use super::load::Flight;
use super::load::Mode;
use super::load::Place;
use super::load::Take;
use super::recovery::logged;
use super::sample::Sample;
use crate::stack::Module;

const SPACE: &str = "steady";

pub(super) const FIGURES: &[Figure] = &[
    Figure::cost("new resource among 100,000", "µs"),
    Figure::cost("new resource among 1,000,000", "µs"),
    Figure::rate("locks, 1 in flight", "1/s").without_peer(),
    Figure::cost("passes, 1 in flight", "1/s").without_peer(),
    Figure::rate("locks, 64 in flight", "1/s").without_peer(),
    Figure::cost("passes, 64 in flight", "1/s").without_peer(),
];

/// Takes a sample of all figures.
pub(super) async fn measure(sample: &mut Sample<'_>) -> Result<()> {
    let space = SpaceSpec::new(SPACE, false);
    sample.driver.form(&space, &[1, 2]).await?;
    let mut load = Load {
        bench: sample.driver.bench(1)?,
        round: sample.size.pick(5000, 100),
        used: 0,
    };
    let mut held = 0;
    for (name, total) in [("100,000", 100_000), ("1,000,000", 1_000_000)] {
        let total = sample.size.pick(total, total / 1000);
        load.hold(held, total - held).await?;
        held = total;
        let mut times = Vec::new();
        for _round in 0..9 {
            times.push(load.round(64).await?);
        }
        sample.add(&format!("new resource among {name}"), median(&times))?;
    }
    if sample.side == Module::InTree {
        return Ok(());
    }
    // Idle resources expire after 10 s, so the thread has work in the second half.
    let duration = sample.size.pick(Duration::from_secs(20), Duration::ZERO);
    for depth in [1, 64] {
        take_passes(&mut sample.driver).await?;
        let (begin, before) = (Instant::now(), load.used);
        while load.used == before || begin.elapsed() < duration {
            load.round(depth).await?;
        }
        let seconds = begin.elapsed().as_secs_f64();
        let passes = take_passes(&mut sample.driver).await?;
        let locks = (load.used - before) as f64;
        sample.add(&format!("locks, {depth} in flight"), locks / seconds)?;
        sample.add(&format!("passes, {depth} in flight"), passes / seconds)?;
    }
    Ok(())
}

/// The first node's passes since the last call. The module logs them after a recovery.
async fn take_passes(driver: &mut Driver) -> Result<f64> {
    driver.leave(SPACE, 2).await?;
    let passes = logged(driver.bench(1)?.node(), "passes").await?;
    driver.join(SPACE, 2).await?;
    Ok(passes)
}

/// Locks on names that were never used.
struct Load {
    bench: Bench,
    /// The pairs of one round.
    round: u64,
    /// The names that the rounds have used.
    used: u64,
}

impl Load {
    async fn hold(&self, first: u64, count: u64) -> Result<()> {
        let take = Take {
            lockspace: SPACE.to_owned(),
            tag: format!("h{first}"),
            count,
            first,
            mode: Mode::Ex,
            depth: 64,
        };
        self.bench.run(&take, RECOVERY_LIMIT).await.map(drop)
    }

    /// Returns the microseconds for each pair.
    async fn round(&mut self, depth: u32) -> Result<f64> {
        let flight = Flight {
            place: Place {
                first: self.used,
                keep: false,
                ..Place::new(SPACE, "new")
            },
            count: self.round,
            depth,
            is_new: true,
        };
        let flown = self.bench.run(&flight, RECOVERY_LIMIT).await?;
        self.used += flown.count;
        Ok(flown.span.total_ns() as f64 / 1e3 / flown.count as f64)
    }
}
