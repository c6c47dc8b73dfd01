// SPDX-License-Identifier: GPL-2.0-only
//! The registry of scenarios. One file per scenario or family; the order here is that of a run.

mod agents;
mod bench_module;
mod boot;
mod bpf;
mod configfs;
mod control;
mod daemon_death;
mod devices;
mod directory;
mod fence_agent;
mod fence_ipmi;
mod fence_levels;
mod fence_race;
mod fence_scsi;
mod fence_virt;
mod file_system;
mod guide;
mod healed;
mod hung_daemon;
mod interrupted;
mod isolation;
mod lab;
mod links;
mod load;
mod lock_client;
mod lvmlockd;
mod main_job;
mod md_cluster;
mod module_load;
mod mtu;
mod network;
mod planted;
pub(crate) mod plock_client;
mod power;
mod quorum_lost;
mod reconfigure;
mod short_memory;
mod soak;
mod storm;
mod systemd;
mod tracepoints;
mod unshared;
mod upgrade;
mod wire_forged;

use anyhow::Context;
use anyhow::Result;
use anyhow::bail;
use clap::ValueEnum;

use crate::scenario::Case;
use crate::scenario::Scenario;
use crate::spec::Kind;

/// The scenarios of a test. Each runs on the cheapest kind of node that can answer; with `--long`
/// on all it can run on.
pub static ALL: &[Scenario] = &[
    boot::SCENARIO,
    control::SCENARIO,
    isolation::SCENARIO,
    network::SCENARIO,
    planted::REPORT,
    planted::LOCK_ORDER,
    planted::SLEEP,
    power::SCENARIO,
    fence_agent::SCENARIO,
    fence_levels::SCENARIO,
    fence_ipmi::SCENARIO,
    fence_scsi::SCENARIO,
    fence_race::SHORT,
    module_load::SCENARIO,
    daemon_death::OURS,
    interrupted::SCENARIO,
    wire_forged::SCENARIO,
    devices::SCENARIO,
    bench_module::OURS,
    bench_module::INTREE,
    configfs::SCENARIO,
    tracepoints::SCENARIO,
    load::SCENARIO,
    short_memory::SCENARIO,
    main_job::OURS,
    quorum_lost::SCENARIO,
    unshared::SCENARIO,
    links::SCENARIO,
    reconfigure::SCENARIO,
    main_job::MIXED,
    directory::SCENARIO,
    file_system::GFS2,
    file_system::GFS2_INTREE,
    file_system::GFS2_STOCK_CONTROL,
    lvmlockd::SCENARIO,
    systemd::SCENARIO,
];

/// Scenarios that take minutes or repeat what another one shows: run by name, or with `--long`.
pub static LONG: &[Scenario] = &[
    main_job::MIXED_INTREE,
    daemon_death::INTREE,
    agents::SCENARIO,
    fence_virt::SCENARIO,
    fence_race::LONG,
    hung_daemon::SCENARIO,
    mtu::SCENARIO,
    healed::SCENARIO,
    file_system::GFS2_OWNED,
    file_system::GFS2_MIXED,
    file_system::GFS2_MIXED_STOCK_CONTROL,
    file_system::OCFS2,
    storm::SCENARIO,
    md_cluster::SCENARIO,
    upgrade::SCENARIO,
    bpf::SCENARIO,
    guide::SCENARIO,
    soak::SCENARIO,
];

/// The default scenarios, and then the long ones.
pub fn every() -> impl Iterator<Item = &'static Scenario> {
    ALL.iter().chain(LONG)
}

/// Finds a case by `NAME` (on its cheapest rung) or `NAME@KIND`.
pub fn find(word: &str) -> Result<Case> {
    let (name, kind) = match word.split_once('@') {
        Some((name, kind)) => {
            let kind = Kind::from_str(kind, true).map_err(anyhow::Error::msg);
            (name, Some(kind.with_context(|| format!("in {word:?}"))?))
        }
        None => (word, None),
    };
    let scenario = every().find(|scenario| scenario.name == name);
    let scenario = scenario.with_context(|| {
        let names: Vec<_> = every().map(|scenario| scenario.name).collect();
        format!("no scenario {name:?}; there are {}", names.join(", "))
    })?;
    let kind = match kind {
        Some(kind) => kind,
        None => *scenario.rungs.first().context("a scenario without rungs")?,
    };
    if !scenario.rungs.contains(&kind) {
        bail!("scenario {name} cannot run on {kind}");
    }
    Ok(Case { scenario, kind })
}

/// The cases of a run without names, one kind of node after the other: the scenarios of a test on
/// their cheapest kind; `is_long`: all scenarios on every kind.
pub fn cases(kinds: &[Kind], is_long: bool) -> Vec<Case> {
    let long = if is_long { LONG } else { &[] };
    let of_kind = |kind: Kind| {
        let is_run = move |scenario: &&Scenario| match is_long {
            true => scenario.rungs.contains(&kind),
            false => scenario.rungs.first() == Some(&kind),
        };
        let run = ALL.iter().chain(long).filter(is_run);
        run.map(move |scenario| Case { scenario, kind })
    };
    kinds.iter().copied().flat_map(of_kind).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_unique_and_every_scenario_has_a_rung() {
        for (index, scenario) in every().enumerate() {
            assert!(!scenario.rungs.is_empty(), "{}", scenario.name);
            let again = every().skip(index + 1).any(|s| s.name == scenario.name);
            assert!(!again, "{} twice", scenario.name);
            assert_eq!(find(scenario.name).unwrap().scenario.name, scenario.name);
        }
    }

    #[test]
    fn a_test_runs_each_scenario_once_and_a_long_one_on_every_kind() {
        let kinds = [Kind::Uml, Kind::Kasan, Kind::Qemu];
        assert_eq!(cases(&kinds, false).len(), ALL.len());
        let rungs: usize = every().map(|scenario| scenario.rungs.len()).sum();
        assert_eq!(cases(&kinds, true).len(), rungs);
    }

    #[test]
    fn a_case_is_found_by_name_and_kind() {
        assert_eq!(find("boot").unwrap().kind, Kind::Uml);
        assert_eq!(find("boot@qemu").unwrap().kind, Kind::Qemu);
        for (word, part) in [
            ("bot", "no scenario \"bot\"; there are boot,"),
            ("power@uml", "cannot run on uml"),
            ("boot@vax", "vax"),
        ] {
            let error = format!("{:#}", find(word).unwrap_err());
            assert!(error.contains(part), "{error}");
        }
    }
}
