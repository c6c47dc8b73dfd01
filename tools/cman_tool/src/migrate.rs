// SPDX-License-Identifier: GPL-2.0-only
//! `cman_tool migrate`: switches the daemons behind `corosync.service` on this node.

use std::io::Write;
use std::path::Path;
use std::path::PathBuf;
use std::process::Command;

use anyhow::Context;
use anyhow::Result;
use anyhow::bail;
use anyhow::ensure;
use clap::Args;
use cmand_config as config;
use nix::sys::signal::SigSet;
use nix::sys::signal::Signal;

use crate::corosync::start;

const UNITS: &str = "/etc/systemd/system";

/// Makes `corosync.service` run groupd. The package's removal deletes the same files.
const DROP_IN: &str = "corosync.service.d/conclave.conf";
const MEMBERSHIP: &str = "corosync.service.d/membership.conf";
const CMAND: &str = "cmand.service.d/corosync.conf";
const PREPARE: &str = "cmand-prepare.service";
const FENCED: &str = "pacemaker.service.wants/fenced.service";

const NEEDS_PREPARE: &str = "[Unit]\nRequires=cmand-prepare.service\nAfter=cmand-prepare.service\n";

/// `PartOf=` passes systemd's jobs on to cmand, and this an exit on request, as after
/// `corosync-cfgtool -H`. `PropagatesStopTo=` would also stop cmand when a hung groupd is killed.
const STOPS_CMAND: &str = r#"
[Service]
ExecStopPost=+/bin/sh -c '[ "$$SERVICE_RESULT$$(systemctl show -P Job %n)" != success ] || \
    systemctl stop --no-block cmand'
"#;

/// The first systemd whose `RestartMode=direct` keeps a restart away from dependent units.
const DIRECT_RESTARTS: u32 = 257;

/// Replaces `Restart=` before that. A start job does not propagate, and yields to a stop job.
const STARTS_AGAIN: &str = r#"Restart=no
ExecStopPost=-+/bin/sh -c 'case $$SERVICE_RESULT.$$EXIT_STATUS in success.* | *.2) ;; \
    *) sleep 1; systemctl start --no-block --job-mode=fail %n ;; esac'
"#;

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
    ensure!(nix::unistd::geteuid().is_root(), "run this command as root");
    let stored = Path::new(config::PATH)
        .exists()
        .then(|| config::load(config::PATH.as_ref()));
    let stored = stored.transpose()?;
    let has_fenced = match &stored {
        Some(stored) => stored.fence.enabled,
        None => !arguments.without_fenced && !arguments.undo,
    };
    if !arguments.undo {
        check_configuration(stored.as_ref(), arguments.without_fenced)?;
        unit("groupd.service")?;
    }
    let is_switching = is_switched() == arguments.undo;
    let running = Vec::from_iter(
        ["corosync", "pacemaker"]
            .into_iter()
            .filter(|it| is_switching && is_active(it)),
    );
    if !running.is_empty() {
        check_running(has_fenced, running.contains(&"pacemaker"))?;
    }
    // A second run could not know which units to start.
    SigSet::from_iter([Signal::SIGINT, Signal::SIGHUP]).thread_block()?;
    for unit in running.iter().rev() {
        systemctl(&["stop", unit])?;
    }
    if arguments.undo {
        uninstall()?;
    } else {
        install(has_fenced)?;
    }
    systemctl(&["daemon-reload"])?;
    for unit in &running {
        systemctl(&["start", unit])?;
    }
    let daemons = if arguments.undo {
        "corosync"
    } else {
        "cmand and groupd"
    };
    writeln!(out, "corosync.service runs {daemons} on this node.")?;
    if running.contains(&"pacemaker") {
        writeln!(
            out,
            "Leave maintenance mode only when crm_mon shows every node online."
        )?;
    }
    Ok(())
}

/// Whether `corosync.service` runs groupd on this node.
pub(crate) fn is_switched() -> bool {
    Path::new(UNITS).join(DROP_IN).symlink_metadata().is_ok()
}

fn check_configuration(stored: Option<&config::Config>, without_fenced: bool) -> Result<()> {
    let path = config::PATH;
    let Some(stored) = stored else {
        ensure!(
            without_fenced,
            "there is no {path}. If Pacemaker or other software keeps fencing the nodes, add \
             --without-fenced. Otherwise run `cman_tool import` first"
        );
        ensure!(
            systemctl(&["--quiet", "is-enabled", "sbd"]).is_err(),
            "sbd is enabled, and its timeouts may have to change: run `cman_tool import` first"
        );
        let is_configured = Path::new(config::corosync::PATH).exists();
        return is_configured
            .then(|| start::draft(true))
            .transpose()
            .map(drop);
    };
    ensure!(
        !(without_fenced && stored.fence.enabled),
        "{path} uses fenced; remove that file, or leave out --without-fenced"
    );
    stored.local_node(None)?;
    cluster_rt::key::read(&stored.cluster.key_file)?;
    Ok(())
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
        ensure!(
            ["true", "yes", "on", "y", "1"].contains(&property("maintenance-mode")?.as_str()),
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

fn unit(name: &str) -> Result<PathBuf> {
    cluster_rt::layout::unit(name).with_context(|| format!("{name} is not installed"))
}

fn install(has_fenced: bool) -> Result<()> {
    let tool = std::env::current_exe()?;

    let flag = if has_fenced { "" } else { " --without-fenced" };
    let prepare = format!(
        "[Unit]\nDescription=Cluster configuration from corosync's files\n\
         Documentation=man:cman_tool(8)\nConditionKernelCommandLine=!nocluster\n\
         Wants=network-online.target\nAfter=network-online.target\nStartLimitIntervalSec=0\n\n\
         [Service]\nType=oneshot\nExecStart={} corosync prepare{flag}\n",
        tool.display()
    );
    let restart = restart_settings(&output("systemctl", &["--version"])?);
    let membership = format!("{NEEDS_PREPARE}{STOPS_CMAND}{restart}");
    let cmand = format!("{NEEDS_PREPARE}PartOf=corosync.service\n");
    for (name, text) in [
        (PREPARE, prepare.as_str()),
        (CMAND, &cmand),
        (MEMBERSHIP, &membership),
    ] {
        replace(name, |path| std::fs::write(path, text))?;
    }
    let link = |name, target| {
        let target = unit(target)?;
        replace(name, |path| std::os::unix::fs::symlink(target, path))
    };
    if has_fenced {
        link(FENCED, "fenced.service")?;
    }
    link(DROP_IN, "groupd.service")
}

/// What restarts groupd alone, given the output of `systemctl --version`.
fn restart_settings(version: &str) -> &'static str {
    let number = version
        .split_whitespace()
        .nth(1)
        .and_then(|it| it.parse().ok());
    if number >= Some(DIRECT_RESTARTS) {
        ""
    } else {
        STARTS_AGAIN
    }
}

fn uninstall() -> Result<()> {
    // Otherwise the daemons belong to a cluster without corosync.
    if is_switched() {
        systemctl(&["disable", "--now", "fenced", "cmand"])?;
        // A later migration must not find the nodes of today.
        if start::is_derived() {
            start::forget()?;
        }
    }
    let names = [DROP_IN, MEMBERSHIP, CMAND, PREPARE, FENCED];
    names.into_iter().try_for_each(remove)
}

fn remove(name: &str) -> Result<()> {
    let path = Path::new(UNITS).join(name);
    match std::fs::remove_file(&path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        result => result.with_context(|| format!("removing {}", path.display())),
    }
}

fn replace(name: &str, create: impl FnOnce(&Path) -> std::io::Result<()>) -> Result<()> {
    remove(name)?;
    let path = Path::new(UNITS).join(name);
    std::fs::create_dir_all(path.parent().unwrap_or(&path))
        .and_then(|()| create(&path))
        .with_context(|| format!("creating {}", path.display()))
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

fn is_active(unit: &str) -> bool {
    systemctl(&["--quiet", "is-active", unit]).is_ok()
}

fn systemctl(arguments: &[&str]) -> Result<()> {
    output("systemctl", arguments).map(drop)
}

fn output(program: &str, arguments: &[&str]) -> Result<String> {
    let line = format!("{program} {}", arguments.join(" "));
    let output = Command::new(program).args(arguments).output();
    let output = output.with_context(|| format!("running `{line}`"))?;
    if !output.status.success() {
        bail!(
            "`{line}` failed: {}",
            String::from_utf8_lossy(&output.stderr).trim()
        );
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_recent_systemd_is_trusted_with_the_restart() {
        assert_eq!(restart_settings("systemd 257 (257.8-1~deb13u2)\n+PAM"), "");
        for version in ["systemd 252 (252.38-1~deb12u1)", "systemd 255 (255.4)", ""] {
            assert!(restart_settings(version).contains("Restart=no"));
        }
    }
}
