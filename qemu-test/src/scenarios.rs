// SPDX-License-Identifier: GPL-2.0-only
//! The scenarios, one file per scenario or family, and how a run selects them.

mod administration;
mod agents;
mod back_pressure;
mod backup;
mod bench_module;
mod blockers;
mod boot;
mod bpf;
mod configfs;
mod consumers;
mod control;
mod corosync_oracle;
mod corosync_tools;
mod daemon_death;
mod deadlock;
mod devices;
mod directory;
mod drbd;
mod drill;
mod exporter;
mod fence_agent;
mod fence_ipmi;
mod fence_levels;
mod fence_race;
mod fence_scsi;
mod fence_virt;
mod file_system;
mod gfs2_hangs;
mod group_services;
mod guest_images;
mod guide;
mod healed;
mod hung_daemon;
mod init;
mod installed;
mod interrupted;
mod isolation;
mod kvm_hosts;
mod lab;
mod late_write;
mod library;
mod links;
mod load;
mod lock_client;
mod lvmlockd;
mod main_job;
mod maintenance;
mod many_cpus;
mod md_cluster;
mod middle_conversions;
mod migration;
mod module_alone;
mod module_load;
mod mtu;
mod network;
mod next_protocol;
mod ocfs2_sharing;
mod outage;
mod pacemaker;
mod pacemaker_pair;
mod pacemaker_site;
mod pacemaker_two_node;
mod packets;
mod planted;
pub(crate) mod plock_client;
mod poison_pill;
mod power;
mod power_devices;
mod priorities;
mod programs;
mod provisioning;
mod quorum_lost;
mod read_ahead;
mod recipes;
mod reconfigure;
mod registry;
mod release;
mod repairs;
mod samba;
mod sbd;
mod self_reboot;
mod shared_log;
mod shared_vg;
mod short_memory;
mod soak;
mod stable_kernel;
mod storage_operations;
mod storm;
mod systemd;
mod tgt;
mod tracepoints;
mod unshared;
mod user_limit;
mod walkthrough;
mod watchdog;
mod watchdog_node;
mod watchdog_tco;
mod wire_forged;
mod witness;

use anyhow::Context;
use anyhow::Result;
use anyhow::bail;
use clap::ValueEnum;

use self::registry::REGISTRY;
pub use self::registry::Tier;
use crate::scenario::Case;
use crate::scenario::Scenario;
use crate::spec::Kind;

/// All scenarios.
pub fn every() -> impl Iterator<Item = &'static Scenario> {
    of_tier(Tier::Long)
}

/// The scenarios that a test tier runs.
pub fn of_tier(tier: Tier) -> impl Iterator<Item = &'static Scenario> {
    let entries = REGISTRY.iter().filter(move |entry| entry.tier <= tier);
    entries.map(|entry| &entry.scenario)
}

/// A scenario's entry in the registry, as JSON.
pub fn describe(name: &str) -> Option<serde_json::Value> {
    let entry = REGISTRY.iter().find(|entry| entry.scenario.name == name)?;
    Some(entry.describe())
}

/// The scenarios that guard any of these paths.
pub fn guarding(paths: &[String]) -> impl Iterator<Item = &'static Scenario> {
    let entries = REGISTRY
        .iter()
        .filter(|entry| paths.iter().any(|path| entry.guards(path)));
    entries.map(|entry| &entry.scenario)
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

/// The cases of a run without names, one kind of node after the other: those of the full tier on
/// their cheapest kind; `is_long`: all scenarios on every kind.
pub fn cases(kinds: &[Kind], is_long: bool) -> Vec<Case> {
    let tier = if is_long { Tier::Long } else { Tier::Full };
    let of_kind = |kind: Kind| {
        let is_run = move |scenario: &&Scenario| match is_long {
            true => scenario.rungs.contains(&kind),
            false => scenario.rungs.first() == Some(&kind),
        };
        let run = of_tier(tier).filter(is_run);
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
        assert_eq!(cases(&kinds, false).len(), of_tier(Tier::Full).count());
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
