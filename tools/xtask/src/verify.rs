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

use anyhow::Result;
use anyhow::ensure;

use self::plan::Plan;
use self::plan::Tier;
use self::run::Run;
pub(crate) use self::task::Task;
use crate::changes::Changes;
use crate::paths::Layout;

/// Arguments of `cargo xtask test`.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("tier"))]
pub(crate) struct Args {
    /// Only user space; needs no root, no Debian and no kernel tree.
    #[arg(long, group = "tier")]
    quick: bool,
    /// Also the scenarios, package checks and benches that guard what changed since commit BASE.
    #[arg(long, group = "tier", value_name = "BASE")]
    changed: Option<String>,
    /// Most scenarios on the packaged programs, slow tests, long simulations, fuzzing, packages.
    #[arg(long, group = "tier")]
    full: bool,
    /// Other kernels, arm64, DKMS, RPM, and upgrades from older releases.
    #[arg(long, group = "tier")]
    platforms: bool,
    /// Hours: all scenarios on every kind of node, all benches, and many more seeds.
    #[arg(long, group = "tier")]
    long: bool,
    /// Run only this job, even if it has passed; a final * matches any ending; may be repeated.
    #[arg(long, alias = "part", value_name = "NAME")]
    job: Vec<String>,
    /// Run no test, and list the jobs with their results for this source tree.
    #[arg(long)]
    list: bool,
    /// Run --full, --platforms or --long here instead of in a copy; edit nothing meanwhile.
    #[arg(long)]
    in_place: bool,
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
    if tier >= Tier::Full && !args.in_place {
        return snapshot::run_again(layout);
    }
    let base = args.changed.as_deref();
    let changes = base.map(|base| Changes::since(layout, base)).transpose()?;
    // The quick tier must work without the setup, which may belong to root.
    let results = match tier == Tier::Quick {
        true => layout.own_logs().join("results"),
        false => layout.results(),
    };
    let mut run = Run::new(layout, &results)?;
    if !run.jobs(&plan::preparation(tier), |_| true)? {
        return run.close();
    }
    // Another checkout that shares the setup can replace it.
    run.watch(layout.image().join("init"));
    let jobs = Plan::jobs(layout, tier, changes.as_ref())?;
    for pattern in &args.job {
        let exists = jobs.iter().any(|job| job.matches(pattern));
        ensure!(exists, "this tier has no job {pattern:?}; see --list");
    }
    if args.list {
        jobs.iter().for_each(|job| run.show(job));
        return Ok(());
    }
    if !args.job.is_empty() {
        run.jobs(&jobs, |job| args.job.iter().any(|it| job.matches(it)))?;
    } else if tier >= Tier::Full {
        run.missing(&jobs)?;
    } else {
        run.jobs(&jobs, |_| true)?;
    }
    run.close()
}
