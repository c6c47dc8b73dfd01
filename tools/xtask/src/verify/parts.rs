// SPDX-License-Identifier: GPL-2.0-only
//! The parts of `cargo xtask test --full`. Each builds what it needs, and must take at most
//! [`LIMIT`] on two cores once the setup and the builds exist.

use std::time::Duration;

use anyhow::Context;
use anyhow::Result;

/// A part that takes longer must be split.
pub(super) const LIMIT: Duration = Duration::from_secs(25 * 60);

/// A part of the full tier.
#[derive(Debug)]
pub(super) struct Part {
    pub(super) name: &'static str,
    pub(super) work: Work,
}

/// What a part runs. In a list of names, a final `*` matches any ending.
#[derive(Debug, Clone, Copy)]
pub(super) enum Work {
    /// Formatting, rules and all lints.
    Checks,
    /// The workspace's tests except the slow ones, the manual pages, and `try`.
    Workspace,
    SlowTests,
    /// The whole-cluster simulator, on these classes of seeds.
    Simulation(&'static [SeedClass]),
    /// The real daemons under the faults of these seeds.
    Nemesis(&'static [&'static str]),
    /// The simulations among the tests of the cores.
    CoreSeeds,
    Fuzzing,
    Monitoring,
    Deb,
    Dkms,
    Rpm,
    Oracle,
    Scenarios(&'static [&'static str]),
    /// Scenarios of any tier on Debian 13's own kernel.
    StockKernel(&'static [&'static str]),
    /// Scenarios of any tier and the oracle, with the module's own runtime on the default kernel.
    OwnRuntime(&'static [&'static str]),
    Benches(&'static [&'static str]),
}

/// The name and the option of one of the simulator's classes of seeds.
pub(super) type SeedClass = (&'static str, &'static str);

const fn part(name: &'static str, work: Work) -> Part {
    Part { name, work }
}

/// All parts, in the order of a run.
#[rustfmt::skip]
pub(super) const PARTS: &[Part] = &[
    part("checks", Work::Checks),
    part("workspace", Work::Workspace),
    part("slow-tests", Work::SlowTests),
    part("simulation", Work::Simulation(&[
        ("simulation", "--coverage"),
        ("simulation of single faults", "--with=single-fault"),
        ("simulation with lost state files", "--with=lost-state,tokens"),
        ("simulation with shutdowns", "--with=shutdowns"),
    ])),
    part("sim-fencing", Work::Simulation(&[
        ("simulation with a witness", "--with=witness,commands"),
        ("simulation with maintenance windows", "--with=maintenance"),
        ("simulation with watchdogs", "--with=watchdog"),
        ("simulation with copied pill disks", "--with=pill-copies"),
    ])),
    part("sim-services", Work::Simulation(&[
        ("simulation with deadlocks", "--with=deadlocks"),
        ("simulation of the group services", "--with=services"),
    ])),
    part("nemesis", Work::Nemesis(&["3", "4", "9", "14", "16"])),
    part("core-seeds", Work::CoreSeeds),
    part("fuzzing", Work::Fuzzing),
    part("monitoring", Work::Monitoring),
    part("deb", Work::Deb),
    part("dkms", Work::Dkms),
    part("rpm", Work::Rpm),
    part("rig", Work::Scenarios(&[
        "boot", "control", "isolation", "network", "planted-*", "power",
    ])),
    part("membership", Work::Scenarios(&[
        "exporter", "links", "quorum-lost", "reconfigure", "systemd*",
    ])),
    part("setup", Work::Scenarios(&["init*", "maintenance"])),
    part("witness", Work::Scenarios(&["witness"])),
    part("fencing", Work::Scenarios(&["fence-*", "unfence"])),
    part("watchdog", Work::Scenarios(&["watchdog", "poison-pill"])),
    part("watchdog-drivers", Work::Scenarios(&["watchdog-*"])),
    part("module", Work::Scenarios(&[
        "back-pressure", "bench-module*", "configfs", "devices", "directory", "load", "module-load",
        "outage", "short-memory", "tracepoints", "unshared", "user-limit", "wire-forged",
    ])),
    part("lockspaces", Work::Scenarios(&[
        "blockers*", "daemon-death", "deadlock", "interrupted", "main-job*",
    ])),
    part("library", Work::Scenarios(&[
        "consumers", "group-services", "library*", "programs", "recipes",
    ])),
    part("storage", Work::Scenarios(&["gfs2*", "lvmlockd", "md-cluster*", "ocfs2*"])),
    part("administration", Work::Scenarios(&["shared-vg", "storage-operations"])),
    part("upgrade", Work::Scenarios(&["module-switch", "upgrade*"])),
    part("linux-6.1", Work::Scenarios(&["linux-6.1"])),
    part("linux-6.12", Work::Scenarios(&["linux-6.12"])),
    part("arm64", Work::Scenarios(&["arm64"])),
    part("own-runtime", Work::OwnRuntime(&[
        "back-pressure", "bench-module", "configfs", "devices", "gfs2", "load", "main-job",
        "module-load", "short-memory", "tracepoints", "wire-forged",
    ])),
    part("stock-locks", Work::StockKernel(&[
        "main-job", "main-job-mixed", "module-load", "module-switch", "outage", "tracepoints",
    ])),
    part("stock-storage", Work::StockKernel(&["gfs2", "lvmlockd", "md-cluster-groupd", "ocfs2"])),
    part("corosync", Work::Scenarios(&["corosync-*"])),
    part("pacemaker", Work::Scenarios(&["pacemaker*", "sbd*"])),
    part("oracle", Work::Oracle),
    part("lock-benches", Work::Benches(&[
        "instructions", "local", "memory", "million", "observe", "programs", "recovery", "remote",
        "release", "scale", "steady", "wire-auth",
    ])),
    part("cluster-benches", Work::Benches(&[
        "cluster", "cpg", "failover*", "gfs2*", "ocfs2", "pacemaker", "plock", "witness",
    ])),
];

/// The part of this name.
pub(super) fn find(name: &str) -> Result<&'static Part> {
    let found = PARTS.iter().find(|part| part.name == name);
    found.with_context(|| {
        let names: Vec<&str> = PARTS.iter().map(|part| part.name).collect();
        format!("no part {name:?}; there are {}", names.join(", "))
    })
}

/// The names that match one of the patterns.
pub(super) fn select(names: &[String], patterns: &[&str]) -> Vec<String> {
    let is_selected = |name: &&String| patterns.iter().any(|pattern| matches(pattern, name));
    names.iter().filter(is_selected).cloned().collect()
}

fn matches(pattern: &str, name: &str) -> bool {
    let prefix = pattern.strip_suffix('*');
    prefix.map_or(pattern == name, |prefix| name.starts_with(prefix))
}

/// One line for each scenario or bench that is not in exactly one part, and for each pattern that
/// matches nothing.
pub(super) fn gaps(scenarios: &[String], benches: &[String]) -> Vec<String> {
    let (mut of_scenarios, mut of_benches) = (Vec::new(), Vec::new());
    for part in PARTS {
        if let Work::Scenarios(patterns) = part.work {
            of_scenarios.extend(patterns);
        } else if let Work::Benches(patterns) = part.work {
            of_benches.extend(patterns);
        }
    }
    let mut gaps = mismatches("scenario", scenarios, &of_scenarios);
    gaps.extend(mismatches("bench", benches, &of_benches));
    gaps
}

fn mismatches(kind: &str, names: &[String], patterns: &[&str]) -> Vec<String> {
    let file = file!();
    let mut lines = Vec::new();
    for name in names {
        let count = patterns.iter().filter(|it| matches(it, name)).count();
        if count != 1 {
            lines.push(format!("{file}: {kind} {name} is listed {count} times"));
        }
    }
    let unused = patterns.iter().filter(|it| select(names, &[it]).is_empty());
    lines.extend(unused.map(|pattern| format!("{file}: {pattern} matches no {kind}")));
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_in_no_part_or_in_two_is_found() {
        let names = ["gfs2", "gfs2-intree", "links", "links-2"].map(str::to_owned);
        assert_eq!(select(&names, &["gfs2*", "links"]), names[..3]);
        let lines = mismatches("scenario", &names, &["gfs2*", "gfs2", "links", "gone"]);
        let texts = lines.iter().map(|line| line.split_once(": ").unwrap().1);
        assert_eq!(
            texts.collect::<Vec<_>>(),
            [
                "scenario gfs2 is listed 2 times",
                "scenario links-2 is listed 0 times",
                "gone matches no scenario"
            ]
        );
    }
}
