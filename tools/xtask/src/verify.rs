// SPDX-License-Identifier: GPL-2.0-only
//! `cargo xtask test`: plans the jobs of a tier, and runs those that have no valid result.
//!
//! The setup and the workspace's build come first, because the plan is made from their output. A
//! failed job does not stop the run, and a job that could not run has failed.

mod job;
mod parts;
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
    /// Other kernels, arm64, DKMS, RPM, and upgrades from older releases.
    #[arg(long, group = "tier")]
    platforms: bool,
    /// Hours: all scenarios on every kind of node, all benches, and many more seeds.
    #[arg(long, group = "tier")]
    long: bool,
    /// Run only this job, even if it has passed; a final * matches any ending; may be repeated.
    #[arg(long, value_name = "NAME")]
    job: Vec<String>,
    /// Run only the jobs of this subject, such as fencing or storage; may be repeated.
    #[arg(long, value_name = "NAME", requires = "full")]
    #[arg(conflicts_with_all = ["job", "quick", "changed", "platforms", "long"])]
    part: Vec<String>,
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
    let mut patterns = parts::patterns(&args.part)?;
    patterns.extend(args.job.iter().map(String::as_str));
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
    let plan = |tier| Plan::jobs(layout, tier, changes.as_ref());
    if patterns.is_empty() {
        let jobs = plan(tier)?;
        if args.list {
            jobs.iter().for_each(|job| run.show(job));
        } else if tier >= Tier::Full || changes.is_some() {
            run.missing(&jobs)?;
        } else {
            run.jobs(&jobs, |_| true)?;
        }
    } else {
        let tiers: &[Tier] = match args.part.is_empty() {
            true => &[tier],
            false => &[Tier::Full, Tier::Platforms, Tier::Long],
        };
        for (jobs, patterns) in select(patterns, tiers, plan)? {
            let is_wanted = |job: &Job| patterns.iter().any(|it| job.matches(it));
            if args.list {
                jobs.iter()
                    .filter(|it| is_wanted(it))
                    .for_each(|it| run.show(it));
            } else {
                run.jobs(&jobs, is_wanted)?;
            }
        }
    }
    if args.list { Ok(()) } else { run.close() }
}

/// Assigns each pattern to the first tier in which it matches a job.
fn select<'a>(
    mut patterns: Vec<&'a str>,
    tiers: &[Tier],
    plan: impl Fn(Tier) -> Result<Vec<Job>>,
) -> Result<Vec<(Vec<Job>, Vec<&'a str>)>> {
    let mut selection = Vec::new();
    for tier in tiers {
        let jobs = plan(*tier)?;
        let matching = patterns.extract_if(.., |it| jobs.iter().any(|job| job.matches(it)));
        let matching = matching.collect();
        selection.push((jobs, matching));
        if patterns.is_empty() {
            return Ok(selection);
        }
    }
    anyhow::bail!("this tier has no job {:?}; see --list", patterns[0])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_selects_from_the_first_tier_that_has_a_match() {
        let plan = |tier| {
            let count = if tier == Tier::Full { 1 } else { 3 };
            let names = &["gfs2@uml", "gfs2@qemu", "rpm"][..count];
            Ok(names.iter().map(|name| Job::new(*name, "")).collect())
        };
        let found = select(vec!["rpm", "gfs2*"], &[Tier::Full, Tier::Long], plan).unwrap();
        assert_eq!([&found[0].1, &found[1].1], [&["gfs2*"], &["rpm"]]);
        let error = select(vec!["gfs2*", "rpm"], &[Tier::Full], plan).unwrap_err();
        assert!(error.to_string().contains("\"rpm\""));
    }
}
