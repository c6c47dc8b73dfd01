// SPDX-License-Identifier: GPL-2.0-only
//! The systemd units of this node.

use std::process::Command;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;
use cluster_admin::facts::HOOKS;
use cluster_admin::facts::Unit;
use cluster_rt::daemons::Daemon;

/// The installed units of the daemons and the hooks. There are none without systemd.
pub(super) fn list() -> Vec<Unit> {
    let names = Daemon::ALL
        .into_iter()
        .flat_map(Daemon::units)
        .chain([HOOKS]);
    let names = Vec::from_iter(names);
    let mut command = Command::new("systemctl");
    command.args(["show", "--property=LoadState,UnitFileState,ActiveState"]);
    let output = command
        .args(&names)
        .output()
        .map(|it| it.stdout)
        .unwrap_or_default();
    let text = String::from_utf8_lossy(&output);
    let units = names
        .iter()
        .zip(text.split("\n\n"))
        .filter_map(|(name, properties)| {
            let has = |property| properties.lines().any(|line| line == property);
            let is_active = !properties.is_empty()
                && !has("ActiveState=inactive")
                && !has("ActiveState=failed");
            (has("LoadState=loaded") || is_active).then(|| Unit {
                name: (*name).to_owned(),
                is_enabled: has("UnitFileState=enabled"),
                is_active,
                is_masked: !has("LoadState=loaded"),
            })
        });
    units.collect()
}

pub(super) fn control(verb: &str, units: &[String]) -> Result<()> {
    let output = Command::new("systemctl")
        .args([verb, "--"])
        .args(units)
        .output();
    let output = output.context("cannot run systemctl")?;
    let advice = format!("see `journalctl -u {}` there", units.join(" -u "));
    let errors = String::from_utf8_lossy(&output.stderr);
    let first = errors
        .lines()
        .next()
        .unwrap_or_default()
        .trim_end_matches('.');
    ensure!(output.status.success(), "{first}; {advice}");
    Ok(())
}
