// SPDX-License-Identifier: GPL-2.0-only
//! The systemd units of this node.

use anyhow::Result;
use anyhow::bail;
use cluster_admin::facts::HOOKS;
use cluster_admin::facts::Unit;
use cluster_cli::Failure;
use cluster_rt::daemons::Daemon;

use crate::system::output;
use crate::system::systemctl;

/// Covers a daemon's last words, and what systemd logs until it has started it again.
const LAST_LINES: &str = "--lines=12";

/// The installed units of the daemons and the hooks. There are none without systemd.
pub(super) fn list() -> Vec<Unit> {
    let mut names = Vec::from_iter(Daemon::ALL.into_iter().flat_map(Daemon::units));
    names.push(HOOKS);
    let show = [
        "show",
        "--property=LoadState,UnitFileState,ActiveState,Result",
    ];
    let text = systemctl(&[&show[..], &names].concat()).unwrap_or_default();
    let units = names.iter().zip(text.split("\n\n"));
    units
        .filter_map(|(name, properties)| unit(name, properties))
        .collect()
}

fn unit(name: &str, properties: &str) -> Option<Unit> {
    let has = |property| properties.lines().any(|line| line == property);
    let is_loaded = has("LoadState=loaded");
    let is_active =
        !properties.is_empty() && !has("ActiveState=inactive") && !has("ActiveState=failed");
    if !is_loaded && !is_active {
        return None;
    }
    let has_failed = !has("Result=success");
    Some(Unit {
        name: name.to_owned(),
        is_enabled: has("UnitFileState=enabled"),
        is_active,
        is_masked: !is_loaded,
        failure: has_failed.then(|| last_error(name)).flatten(),
    })
}

/// The error with which a daemon has just exited. It prints that after its own name.
fn last_error(name: &str) -> Option<String> {
    let _ = output("journalctl", &["--sync"]);
    let log = output(
        "journalctl",
        &["--boot", "--output=cat", LAST_LINES, "--unit", name],
    )
    .ok()?;
    let prefix = format!("{name}: ");
    let error = log
        .lines()
        .rev()
        .find_map(|line| line.strip_prefix(&prefix));
    error.map(cluster_cli::one_line)
}

pub(super) fn control(verb: &str, units: &[String]) -> Result<()> {
    let mut arguments = vec![verb, "--"];
    arguments.extend(units.iter().map(String::as_str));
    let Err(refusal) = systemctl(&arguments) else {
        return Ok(());
    };
    let mut errors = units.iter().filter(|_| verb == "start");
    if let Some(error) = errors.find_map(|unit| last_error(unit)) {
        bail!(Failure::new(error).next("correct that, and repeat the command"));
    }
    let errors = format!("{refusal:#}");
    let first = errors.lines().next().unwrap_or_default();
    let next = format!("run `systemctl status {}` on that node", units.join(" "));
    bail!(Failure::new(first.trim_end_matches('.')).next(next))
}
