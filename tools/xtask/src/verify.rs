// SPDX-License-Identifier: GPL-2.0-only
//! `cargo xtask test`: plans the jobs of a tier, and runs those that have no valid result.
//!
//! The setup and the workspace's build come first, because the plan is made from their output. A
//! failed job does not stop the run, and a job that could not run has failed.

mod job;
mod plan;
mod queue;
mod record;
mod run;
mod snapshot;
mod sources;
mod task;

use std::num::NonZeroU32;

use anyhow::Result;
use anyhow::ensure;

use self::job::Job;
use self::plan::Plan;
use self::plan::Tier;
use self::run::Run;
pub(crate) use self::task::Task;
use crate::changes::Changes;
use crate::paths::Layout;
use crate::step::Turn;

/// Arguments of `cargo xtask test`.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("tier"))]
pub(crate) struct Args {
    /// Only user space; needs no root, no Debian and no kernel tree.
    #[arg(long, group = "tier")]
    quick: bool,
    /// Also the jobs of --full that guard what changed since commit BASE.
    #[arg(long, group = "tier", value_name = "BASE", overrides_with = "changed")]
    changed: Option<String>,
    /// Most scenarios on the packaged programs, slow tests, long simulations, fuzzing, packages.
    #[arg(long, group = "tier")]
    full: bool,
    /// Other kernels, arm64, DKMS, RPM, and the upgrade of three nodes.
    #[arg(long, group = "tier")]
    platforms: bool,
    /// Hours: all scenarios on every kind of node, all benches, and many more seeds.
    #[arg(long, group = "tier")]
    long: bool,
    /// Run only this job, even if it has passed; a final * matches any ending; may be repeated.
    #[arg(long, value_name = "NAME")]
    job: Vec<String>,
    /// Run no test, and list the jobs with their results for this source tree.
    #[arg(long)]
    list: bool,
    /// Run in this checkout instead of a copy, as --quick does; edit nothing meanwhile.
    #[arg(long)]
    in_place: bool,
    /// Start jobs as for this many processors; fast ones can take more than their number.
    #[arg(long, value_name = "N")]
    processors: Option<NonZeroU32>,
}

impl Args {
    fn tier(&self) -> Tier {
        match self {
            Args { quick: true, .. } => Tier::Quick,
            Args { full: true, .. } => Tier::Full,
            Args {
                platforms: true, ..
            } => Tier::Platforms,
            Args { long: true, .. } => Tier::Long,
            Args { .. } => Tier::Default,
        }
    }
}

/// Runs a tier and prints its report.
pub(crate) fn run(layout: &Layout, args: &Args) -> Result<()> {
    ensure!(
        !layout.is_rust_for_linux(),
        "the tiers test both builds of the module; omit --rust-for-linux"
    );
    let tier = args.tier();
    let base = args.changed.as_deref();
    if tier > Tier::Quick && !args.in_place {
        return snapshot::run_again(layout, base);
    }
    // The builds of a second run would replace packages that this one is testing.
    let _turn = Turn::take_in(&layout.target(), "test")?;
    let changes = base.map(|base| Changes::since(layout, base)).transpose()?;
    // The quick tier must work without the setup, which may belong to root.
    let results = match tier == Tier::Quick {
        true => layout.own_logs().join("results"),
        false => layout.results(),
    };
    let mut run = Run::new(layout, &results, args.processors)?;
    if !run.jobs(&plan::preparation(tier), |_| true)? {
        return run.close();
    }
    // Another checkout that shares the setup can replace it.
    run.watch(layout.image().join("init"));
    let jobs = Plan::jobs(layout, tier, changes.as_ref())?;
    for pattern in &args.job {
        ensure!(
            jobs.iter().any(|job| job.matches(pattern)),
            "this tier has no job {pattern:?}; see --list"
        );
    }
    let is_wanted =
        |job: &Job| args.job.is_empty() || args.job.iter().any(|pattern| job.matches(pattern));
    if args.list {
        for job in jobs.iter().filter(|job| is_wanted(job)) {
            run.show(job);
        }
        return Ok(());
    }
    let skips_passed = args.job.is_empty() && (tier >= Tier::Full || changes.is_some());
    if skips_passed {
        run.missing(&jobs)?;
    } else {
        run.jobs(&jobs, is_wanted)?;
    }
    run.close()
}
