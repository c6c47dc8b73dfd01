// SPDX-License-Identifier: GPL-2.0-only
//! The unit files that put Conclave behind `corosync.service`.

use std::path::Path;
use std::path::PathBuf;

use anyhow::Context;
use anyhow::Result;
use cluster_observe::Setup;
use cmand_config::corosync::PATH;

use crate::corosync::start;
use crate::system::systemctl;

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

/// groupd exits with 0 if its start times out while it waits for cmand. A direct restart would keep
/// the start job, and whoever waits for it, forever.
const FAILS_WITHOUT_CMAND: &str = "RestartPreventExitStatus=0\n";

/// The first systemd whose `RestartMode=direct` keeps a restart away from dependent units.
const DIRECT_RESTARTS: u32 = 257;

/// Replaces `Restart=` before that. A start job does not propagate, and yields to a stop job.
/// As the units explain, nothing restarts beside sbd.
const STARTS_AGAIN: &str = r#"Restart=no
ExecStopPost=-+/bin/sh -c 'case $$SERVICE_RESULT.$$EXIT_STATUS in success.* | *.[02]) ;; \
    *) sleep 1; systemctl -q is-active sbd || \
    systemctl start --no-block --job-mode=fail %n ;; esac'
"#;

/// Whether `corosync.service` runs groupd on this node.
pub(super) fn is_switched() -> bool {
    Setup::of_machine() == Setup::UnderCorosync
}

pub(super) fn unit(name: &str) -> Result<PathBuf> {
    cluster_rt::layout::unit(name).with_context(|| format!("{name} is not installed"))
}

pub(super) fn install(has_fenced: bool, follows: bool) -> Result<()> {
    let tool = std::env::current_exe()?;

    let flag = if has_fenced { "" } else { " --without-fenced" };
    let tool = tool.display();
    // On Proxmox VE, pve-cluster.service writes the file, and a host without one is no failure.
    let path_check = |kind: &str| {
        if follows {
            format!("{kind}PathExists={PATH}\n")
        } else {
            String::new()
        }
    };
    let condition = path_check("Condition");
    let assertion = path_check("Assert");
    let prepare = format!(
        "[Unit]\nDescription=Cluster configuration from corosync's files\n\
         Documentation=man:cman_tool(8)\nConditionKernelCommandLine=!nocluster\n{condition}\
         Wants=network-online.target\nAfter=network-online.target pve-cluster.service\n\
         StartLimitIntervalSec=0\n\n\
         [Service]\nType=oneshot\nExecStart={tool} corosync prepare{flag}\n"
    );
    let restart = restart_settings(&systemctl(&["--version"])?);
    // The next start must find a change that was pushed a moment ago.
    let sync = format!("ExecStop=-{tool} corosync sync\n");
    let membership = format!("{NEEDS_PREPARE}{assertion}{STOPS_CMAND}{sync}{restart}");
    let cmand = format!("{NEEDS_PREPARE}{condition}PartOf=corosync.service\n");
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
        .and_then(|word| word.parse().ok());
    if number >= Some(DIRECT_RESTARTS) {
        FAILS_WITHOUT_CMAND
    } else {
        STARTS_AGAIN
    }
}

pub(super) fn uninstall() -> Result<()> {
    // Otherwise the daemons belong to a cluster without corosync.
    if is_switched() {
        systemctl(&["disable", "--now", "fenced", "cmand"])?;
        start::forget_derived()?;
    }
    for name in [DROP_IN, MEMBERSHIP, CMAND, PREPARE, FENCED] {
        remove(name)?;
    }
    Ok(())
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_recent_systemd_is_trusted_with_the_restart() {
        assert!(!restart_settings("systemd 257 (257.8-1~deb13u2)\n+PAM").contains("Restart=no"));
        for version in ["systemd 252 (252.38-1~deb12u1)", "systemd 255 (255.4)", ""] {
            assert!(restart_settings(version).contains("Restart=no"));
        }
    }
}
