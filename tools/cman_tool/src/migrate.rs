// SPDX-License-Identifier: GPL-2.0-only
//! `cman_tool migrate`: switches the daemons behind `corosync.service` on this node.

mod differences;
mod hand_over;
mod units;

use std::io::Write;
use std::path::Path;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;
use clap::Args;
use cluster_rt::files;
use cluster_rt::stand_in;
use cmand_config as config;
use cmand_config::Config;
use nix::sys::signal::SigSet;
use nix::sys::signal::Signal;

use crate::corosync::dlm_stonith;
use crate::corosync::hazards;
use crate::corosync::local::Local;
use crate::corosync::start;
use crate::system::is_active;
use crate::system::is_enabled;
use crate::system::output;
use crate::system::systemctl;

/// Lists the units that an interrupted run has stopped. A boot starts the enabled ones itself.
const STOPPED: &str = "/run/cman_tool.migrate";

/// The units that stop with corosync, and work on both stacks.
const SERVICES: [&str; 3] = ["corosync", "corosync-notifyd", "pacemaker"];

/// It works only on corosync.
const QDEVICE: &str = "corosync-qdevice";

const STOP_FIRST: &str = "stop pacemaker and corosync on all nodes first; see \
                          /usr/share/doc/conclave/pacemaker.md";

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Configure the node from corosync's files, and leave fencing to Pacemaker or other software
    #[arg(long)]
    without_fenced: bool,
    /// Go back to corosync
    #[arg(long)]
    undo: bool,
}

pub(crate) fn run(arguments: &Arguments, out: &mut impl Write) -> Result<()> {
    stand_in::refuse("the node's files and units")?;
    ensure!(nix::unistd::geteuid().is_root(), "run this command as root");
    let stored = Path::new(config::PATH)
        .exists()
        .then(|| config::load(config::PATH.as_ref()));
    let has_fenced = match &stored {
        Some(stored) => stored.as_ref().map_or(true, |config| config.fence.enabled),
        None => !arguments.without_fenced && !arguments.undo,
    };
    // A damaged file must not block the way back.
    let stored = stored.filter(|_| !arguments.undo).transpose()?;
    let mut differences = Vec::new();
    if !arguments.undo {
        units::unit("groupd.service")?;
        if let Some(config) = check_configuration(stored.as_ref(), arguments.without_fenced)? {
            differences = check_differences(&config)?;
        }
    }
    let is_switching = units::is_switched() == arguments.undo;
    let follows_corosync_conf = stored
        .as_ref()
        .is_none_or(|config| config.groupd.follows_corosync_conf);
    let hand_over = match &stored {
        Some(stored) if follows_corosync_conf && is_switching => {
            hand_over::plan(&Local::standard(), stored)?
        }
        Some(_) | None => None,
    };
    let running = services_to_start(is_switching);
    if is_switching && is_active("corosync") {
        check_running(has_fenced, is_active("pacemaker"))?;
    }
    SigSet::from_iter([Signal::SIGINT, Signal::SIGHUP]).thread_block()?;
    files::replace(
        STOPPED.as_ref(),
        running.join(" ").as_bytes(),
        files::PRIVATE_FILE,
    )
    .context(STOPPED)?;
    if is_switching {
        for unit in running.iter().rev() {
            systemctl(&["stop", unit])?;
        }
    }
    if arguments.undo {
        units::uninstall()?;
    } else {
        if let Some(hand_over) = hand_over {
            Local::standard().restore(&hand_over.config)?;
            if hand_over.is_edit {
                writeln!(out, "corosync.conf now has the settings of cluster.toml.")?;
            }
        }
        units::install(has_fenced, follows_corosync_conf)?;
    }
    systemctl(&["daemon-reload"])?;
    start_services(&running, arguments.undo)?;
    std::fs::remove_file(STOPPED).context(STOPPED)?;
    let daemons = if arguments.undo {
        "corosync"
    } else {
        "cmand and groupd"
    };
    writeln!(out, "corosync.service runs {daemons} on this node.")?;
    if !differences.is_empty() {
        writeln!(
            out,
            "Differences from corosync:\n- {}.",
            differences.join(".\n- ")
        )?;
    }
    if !has_fenced
        && !arguments.undo
        && let Some(fault) = dlm_stonith::fault()
    {
        match fault.repair() {
            Ok(()) => writeln!(out, "Linked Pacemaker's library for dlm_stonith.")?,
            Err(_) => writeln!(out, "Warning: {fault}.")?,
        }
    }
    if running.contains(&"pacemaker") {
        writeln!(
            out,
            "Leave maintenance mode only when crm_mon shows every node online."
        )?;
    }
    Ok(())
}

/// The services that must run afterwards: those that an interrupted run has stopped, and those that
/// this run will stop.
fn services_to_start(is_switching: bool) -> Vec<&'static str> {
    let stopped = std::fs::read_to_string(STOPPED).unwrap_or_default();
    let mut services = Vec::new();
    for unit in SERVICES {
        let was_stopped = stopped.split(' ').any(|name| name == unit);
        if was_stopped || (is_switching && is_active(unit)) {
            services.push(unit);
        }
    }
    services
}

fn start_services(services: &[&str], is_undo: bool) -> Result<()> {
    for unit in services {
        systemctl(&["start", unit])?;
        if *unit == "corosync" && is_undo && is_enabled(QDEVICE) {
            // It may have reached its start limit while groupd refused it.
            systemctl(&["reset-failed", QDEVICE])?;
            systemctl(&["start", QDEVICE])?;
        }
    }
    Ok(())
}

/// Refuses the differences from corosync that can harm, and returns the others.
fn check_differences(config: &Config) -> Result<Vec<String>> {
    let cib = if is_active("pacemaker") {
        hazards::read_cib(output("cibadmin", &["--query"])?.as_bytes())
    } else {
        hazards::stored_cib()
    };
    ensure!(
        !hazards::ignores_quorum(&cib, config),
        hazards::IGNORED_QUORUM
    );
    let conf = Local::standard().load(Some(config));
    Ok(conf
        .map(|conf| differences::list(&conf.proposal, config))
        .unwrap_or_default())
}

/// Returns the configuration that the daemons will have, unless the node is in no cluster yet.
fn check_configuration(stored: Option<&Config>, without_fenced: bool) -> Result<Option<Config>> {
    let path = config::PATH;
    let Some(stored) = stored else {
        ensure!(
            without_fenced,
            "there is no {path}. If Pacemaker or other software keeps fencing the nodes, add \
             --without-fenced. Otherwise run `cman_tool import` first"
        );
        if !Path::new(config::corosync::PATH).exists() {
            return Ok(None);
        }
        let (text, _key) = start::draft(true)?;
        return crate::push::parse(&text).map(Some);
    };
    ensure!(
        !(without_fenced && stored.fence.enabled),
        "{path} uses fenced; remove that file, or leave out --without-fenced"
    );
    stored.local_node(None)?;
    cluster_rt::key::read(&stored.cluster.key_file)?;
    Ok(Some(stored.clone()))
}

/// While nodes switch one by one, the cluster is partitioned. Nothing may react to that.
fn check_running(has_fenced: bool, has_pacemaker: bool) -> Result<()> {
    ensure!(!has_fenced, "fenced resets missing nodes, so {STOP_FIRST}");
    check_no_self_fencing(STOP_FIRST)?;
    let members = output("corosync-cpgtool", &["-n"])?;
    ensure!(
        !members.lines().any(|group| group.starts_with("dlm:")),
        "dlm_controld is running; stop it and everything that uses the DLM on all nodes first"
    );
    if has_pacemaker {
        let mode = property("maintenance-mode")?;
        let is_in_maintenance = ["true", "yes", "on", "y", "1"].contains(&mode.as_str());
        ensure!(
            is_in_maintenance,
            "Pacemaker would fence nodes and stop resources; first run `crm_attribute --name \
             maintenance-mode --update true`"
        );
        let policy = property("no-quorum-policy")?;
        ensure!(
            !["suicide", "fence"].contains(&policy.as_str()),
            "no-quorum-policy is {policy}; set it to stop for the time of the migration"
        );
    }
    Ok(())
}

/// Fails if other software resets this node when it loses quorum. `for_sbd` is the remedy for sbd.
pub(crate) fn check_no_self_fencing(for_sbd: &str) -> Result<()> {
    ensure!(
        !is_active("sbd"),
        "sbd resets a node that loses quorum, so {for_sbd}"
    );
    ensure!(
        !is_active("pve-ha-lrm") && !is_active("pve-ha-crm"),
        "Proxmox VE HA resets a node that loses quorum; stop pve-ha-lrm on all nodes first, and \
         then pve-ha-crm"
    );
    Ok(())
}

fn property(name: &str) -> Result<String> {
    let arguments = ["--query", "--quiet", "--default", "", "--name", name];
    Ok(output("crm_attribute", &arguments)?.trim().to_lowercase())
}
