// SPDX-License-Identifier: GPL-2.0-only
//! `cman_tool maintenance`: postpones the eviction of nodes for a planned pause or network outage.

use std::io::Write;
use std::time::Duration;
use std::time::Instant;

use anyhow::Result;
use clap::Subcommand;
use cluster_admin::Session;
use cluster_admin::live::check_new_window;
use cluster_cli::choose;
use cluster_cli::tell;
use cluster_observe::Snapshot;
use cluster_observe::health;
use cluster_observe::health::Check;
use cluster_observe::health::Finding;
use cluster_observe::health::Subject;
use cluster_rt::daemons::Daemon;
use cluster_rt::exit;
use cmand_client::Maintenance;
use cmand_client::Request;
use schemars::JsonSchema;
use serde::Serialize;

use crate::admin::Force;
use crate::cmand;
use crate::migrate::check_no_self_fencing;
use crate::options::Options;
use crate::options::show;

const SECONDS_MAX: u32 = 15 * 60;
const PAUSE: Duration = Duration::from_millis(50);

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Keep unreachable nodes from being evicted and fenced for a while; replaces an open window
    Begin {
        /// Length of the window, such as 120s or 5m; at most 15m
        #[arg(long = "for", value_name = "TIME", value_parser = seconds)]
        seconds: u32,
        /// Names or ids of the nodes; the default is all members
        #[arg(value_name = "NODE")]
        nodes: Vec<String>,
        #[command(flatten)]
        force: Force,
    },
    /// End the window; a node that is still unreachable is fenced
    End(Force),
}

/// The maintenance window after the command.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Window {
    /// Null if none is open.
    maintenance: Option<Maintenance>,
    /// Names of the members that have not confirmed the change.
    uninformed: Vec<String>,
}

fn seconds(text: &str) -> Result<u32, &'static str> {
    let (number, unit) = match text.strip_suffix("min").or(text.strip_suffix('m')) {
        Some(number) => (number, 60),
        None => (text.strip_suffix('s').unwrap_or(text), 1),
    };
    let seconds = number
        .parse::<u32>()
        .ok()
        .and_then(|it| it.checked_mul(unit));
    seconds
        .filter(|it| (1..=SECONDS_MAX).contains(it))
        .ok_or("expected 1s to 15m")
}

/// A node can be without quorum for the whole window, even one that it does not cover.
fn check_watchdogs(options: &Options, session: Session<'_>) -> Result<()> {
    check_no_self_fencing("stop the cluster on the node instead")?;
    let snapshot = Snapshot::take(&options.socket, Duration::from_secs(options.timeout));
    match health::check(&snapshot).into_iter().find(endangers_lease) {
        None => Ok(()),
        Some(finding) => session.refuse(&format!(
            "a node without quorum depends on its pill disks; repair this first: {finding}"
        )),
    }
}

fn endangers_lease(finding: &Finding) -> bool {
    finding.check == Check::WATCHDOG_DEGRADED && finding.subject != Some(Subject::WatchdogDriver)
}

/// Checks a new window, or the end of the open one if `wanted` has no time.
fn check(
    options: &Options,
    session: Session<'_>,
    all: &[cmand_client::Node],
    wanted: &Maintenance,
) -> Result<()> {
    let open = cmand::status(options)?.maintenance;
    if wanted.left_s > 0 {
        check_watchdogs(options, session)?;
        return open.map_or(Ok(()), |open| check_new_window(session, &open, wanted));
    }
    match open.and(all.iter().find(|it| it.member && !it.heard)) {
        Some(silent) => session.question(&format!(
            "{} is still unreachable, so a node will be fenced",
            silent.name
        )),
        None => Ok(()),
    }
}

pub(crate) fn run(options: &Options, command: &Command) -> Result<u8> {
    let all = cmand::nodes(options)?;
    let names = Vec::from_iter(all.iter().map(|it| (it.node.0, it.name.as_str())));
    let (seconds, nodes, force) = match command {
        Command::Begin {
            seconds,
            nodes,
            force,
        } => (*seconds, &nodes[..], force),
        Command::End(force) => (0, &[][..], force),
    };
    let nodes: Vec<_> = nodes
        .iter()
        .map(|it| Ok(all[choose(&names, it)?].node))
        .collect::<Result<_>>()?;
    let covered = all
        .iter()
        .filter(|it| nodes.contains(&it.node) || nodes.is_empty() && it.member);
    let wanted = Maintenance {
        nodes: covered.map(|it| it.name.clone()).collect(),
        left_s: seconds.into(),
    };
    force.check(options, |session| check(options, session, &all, &wanted))?;
    cmand::execute(options, &Request::Maintenance { nodes, seconds })?;
    // An unreachable node learns of the end when it returns, or its own window ends.
    let is_awaited =
        |name: &String| seconds > 0 || all.iter().any(|it| it.name == *name && it.heard);
    let deadline = Instant::now() + Duration::from_secs(options.timeout);
    let mut status = cmand::status(options)?;
    while status.uninformed.iter().any(is_awaited) && Instant::now() < deadline {
        std::thread::sleep(PAUSE);
        status = cmand::status(options)?;
    }
    if seconds > 0 && status.clients.iter().any(|it| it == Daemon::Groupd.name()) {
        tell("if Pacemaker runs, put it into maintenance mode too: isolated nodes lose quorum\n");
    }
    // Another node may have opened its own window at the same moment.
    let is_wanted = match &status.maintenance {
        Some(open) => seconds > 0 && wanted.nodes.iter().all(|it| open.nodes.contains(it)),
        None => seconds == 0,
    };
    let is_done = is_wanted && !status.uninformed.iter().any(is_awaited);
    let window = Window {
        maintenance: status.maintenance,
        uninformed: status.uninformed,
    };
    show(options, &window, |out, window| {
        match &window.maintenance {
            Some(open) => writeln!(out, "{open}")?,
            None => writeln!(out, "no maintenance window is open")?,
        }
        match window.uninformed.join(", ").as_str() {
            "" => Ok(()),
            names => writeln!(out, "not confirmed by {names}"),
        }
    })?;
    Ok(if is_done { exit::OK } else { exit::NO })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_is_as_reviewed() {
        let (nodes, left_s) = (vec!["n3".to_owned()], 120);
        let window = Window {
            maintenance: Some(Maintenance { nodes, left_s }),
            uninformed: vec!["n2".to_owned()],
        };
        let json = serde_json::to_string_pretty(&window).unwrap();
        assert_eq!(
            json,
            include_str!("../fixtures/maintenance-begin.json").trim_end()
        );
    }

    #[test]
    fn a_failed_pill_disk_prevents_a_window_but_a_weak_driver_does_not() {
        let finding = Check::WATCHDOG_DEGRADED.fails("");
        assert!(endangers_lease(&finding));
        assert!(!endangers_lease(&finding.about(Subject::WatchdogDriver)));
    }

    #[test]
    fn a_time_has_a_unit_and_a_limit() {
        assert_eq!(
            ["90", "120s", "2m", "15min"].map(seconds),
            [90, 120, 120, 900].map(Ok)
        );
        for text in ["0s", "16m", "1h", "-1", "", "4294967295m"] {
            assert!(seconds(text).is_err(), "{text}");
        }
    }
}
