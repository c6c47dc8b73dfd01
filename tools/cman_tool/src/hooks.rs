// SPDX-License-Identifier: GPL-2.0-only
//! `cman_tool hooks`: runs the programs of a directory for each new event, one at a time.
//!
//! It is an ordinary reader of the event stream. While a hook runs, events wait in the daemons'
//! ring buffers, and an overflow becomes a `gap` event.

mod alert;
mod hook;

use std::collections::BTreeMap;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::path::PathBuf;
use std::process::Command;
use std::process::Stdio;
use std::time::Duration;

use anyhow::ensure;
use clap::Args;
use cluster_observe::Daemon;
use cluster_observe::stream;
use cluster_observe::stream::Entry;
use cluster_observe::stream::Stream;
use cluster_rt::events;
use cluster_rt::events::Event;
use cluster_rt::events::Kind;
use cluster_rt::events::Record;
use cluster_rt::exit;
use cluster_rt::stand_in;

use crate::cmand;
use crate::options::Options;
use crate::system::systemctl;
use hook::Hook;

const DIRECTORY: &str = "/etc/cluster/hooks.d";

/// A node that boots into a cluster without quorum never loses it, so the alert follows this time.
const FIRST_QUORUM_MS: u64 = 120_000;

/// How `cman-hooks.service` runs the hooks, apart from its user, which an operator may change.
const SERVICE: [&str; 4] = [
    "EnvironmentFile=-/etc/cluster/hooks.env",
    "Environment=SNMP_PERSISTENT_DIR=/var/lib/cman-hooks",
    "StateDirectory=cman-hooks",
    "LogsDirectory=cman-hooks",
];

const NOBODY: u32 = 65_534;

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Directory of the hook programs
    #[arg(value_name = "DIRECTORY", default_value = DIRECTORY)]
    directory: PathBuf,
    /// Run every hook once with a test event, and exit
    #[arg(long)]
    test: bool,
}

pub(crate) fn run(
    options: &Options,
    Arguments { directory, test }: &Arguments,
) -> anyhow::Result<u8> {
    stand_in::protect(directory)?;
    ensure!(
        !nix::unistd::geteuid().is_root(),
        "hooks must not run as root; use `systemctl start cman-hooks`"
    );
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    if *test {
        return run_test(&runtime, directory);
    }
    let mut stream = Stream::new(&options.socket, Duration::from_secs(options.timeout));
    let started = events::boot_ms();
    let count = hook::list(directory)?
        .into_iter()
        .filter_map(|path| logged(Hook::load(path)))
        .count();
    cluster_cli::tell(&format!("waiting for events; hooks: {count}\n"));
    let mut sequence = 0;
    let mut retries = Retries::default();
    let mut quorum_due = Some(started + FIRST_QUORUM_MS);
    // The first quorum after a start is no news.
    let mut has_lost_quorum = false;
    loop {
        let mut entries = stream.poll();
        if quorum_due.is_some_and(|at| at <= events::boot_ms()) {
            quorum_due = None;
            if !has_lost_quorum {
                entries.extend(missing_quorum(options));
            }
        }
        for entry in entries {
            let at = entry.record.boot_ms;
            let event = &entry.record.event;
            if at < started || retries.is_repeated(at, event) || is_cleared_by_joining(event) {
                continue;
            }
            sequence += 1;
            has_lost_quorum |= event.kind == Kind::QuorumLost;
            let is_routine = event.kind == Kind::QuorumGained && !has_lost_quorum;
            for path in logged(hook::list(directory)).unwrap_or_default() {
                let Some(hook) = logged(Hook::load(path)) else {
                    continue;
                };
                let is_suppressed = is_routine && hook.has_default_kinds();
                if hook.wants(event.kind) && !is_suppressed {
                    let variables = alert::variables(&entry, sequence, hook.has_default_kinds())?;
                    logged(runtime.block_on(hook.run(&variables)));
                }
            }
        }
        std::thread::sleep(stream::INTERVAL);
    }
}

fn missing_quorum(options: &Options) -> Option<Entry> {
    let status = cmand::status(options).ok()?;
    if status.quorate {
        return None;
    }
    let text = format!("is inquorate: {}", status.reason);
    let event = Event::about(Kind::QuorumLost, status.node.0, &status.name, &text);
    Some(entry(event))
}

fn entry(event: Event) -> Entry {
    Entry {
        daemon: Daemon::Cmand,
        record: Record::now(event),
    }
}

fn run_test(runtime: &tokio::runtime::Runtime, directory: &Path) -> anyhow::Result<u8> {
    let entry = entry(Event::new(
        Kind::Test,
        "testing its alerts; nothing has failed",
    ));
    let variables = alert::variables(&entry, 0, true)?;
    let run = |path| runtime.block_on(Hook::load(path)?.run(&variables));
    let mut status = exit::OK;
    for path in hook::list(directory)? {
        if logged(run(path)).is_none() {
            status = exit::FAILED;
        }
    }
    Ok(status)
}

pub(crate) fn exist() -> bool {
    hook::list(DIRECTORY.as_ref()).is_ok_and(|all| !all.is_empty())
}

/// Sends a test event through this node's hooks, with the identity that they normally have.
pub(crate) fn test_as_service() -> anyhow::Result<()> {
    let tool = std::env::current_exe()?;
    let log = format!("/run/cman-hooks-test.{}", std::process::id());
    let mut command = Command::new(&tool);
    if Path::new("/run/systemd/system").exists() {
        let user = systemctl(&["show", "--property=DynamicUser,User", "cman-hooks"])?;
        let errors = format!("StandardError=append:{log}");
        let properties = SERVICE.into_iter().chain(user.lines()).chain([&*errors]);
        // Unlike `--wait` and `--pipe`, this needs no D-Bus.
        command = Command::new("systemd-run");
        command.args(["--quiet", "--service-type=oneshot", "--collect"]);
        command.args(properties.flat_map(|property| ["--property", property]));
        command.arg(tool);
    } else {
        command.uid(NOBODY).gid(NOBODY);
    }
    let output = command
        .args(["hooks", "--test"])
        .stdin(Stdio::null())
        .output()?;
    let errors = std::fs::read(&log).unwrap_or(output.stderr);
    drop(std::fs::remove_file(log));
    let errors = String::from_utf8_lossy(&errors);
    let last = errors.lines().last().unwrap_or_default();
    let last = last.trim_start_matches("cman_tool: ");
    ensure!(output.status.success(), "the test event failed: {last}");
    Ok(())
}

/// A node that starts late is a victim until it joins. An alert would report that as a fencing.
fn is_cleared_by_joining(event: &Event) -> bool {
    event.kind == Kind::Fenced && event.by == event.node.as_ref().map(|node| node.id)
}

/// One broken hook must not stop the others.
fn logged<T>(result: anyhow::Result<T>) -> Option<T> {
    let log = |error: anyhow::Error| cluster_cli::tell(&format!("cman_tool: {error:#}\n"));
    result.map_err(log).ok()
}

/// Limits the alerts about failed fencing, which fenced retries for ever.
#[derive(Default)]
struct Retries {
    /// The time of the last such alert in milliseconds since boot, by the victim's node id.
    last_alerts: BTreeMap<u32, u64>,
}

impl Retries {
    const PAUSE_MS: u64 = 10 * 60 * 1000;

    fn is_repeated(&mut self, at: u64, event: &Event) -> bool {
        let Some(node) = &event.node else {
            return false;
        };
        if event.kind == Kind::FenceFailed {
            let last_alert = self.last_alerts.get(&node.id);
            if last_alert.is_some_and(|last| at < last + Self::PAUSE_MS) {
                return true;
            }
            self.last_alerts.insert(node.id, at);
        } else if event.kind == Kind::Fenced {
            self.last_alerts.remove(&node.id);
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_fencing_alerts_again_after_a_pause_or_a_success() {
        let mut retries = Retries::default();
        for (at, kind, node, expected) in [
            (0, Kind::FenceFailed, 3, false),
            (1, Kind::FenceFailed, 3, true),
            (2, Kind::FenceFailed, 2, false),
            (3, Kind::Fenced, 2, false),
            (4, Kind::FenceFailed, 2, false),
            (Retries::PAUSE_MS, Kind::FenceFailed, 3, false),
        ] {
            let event = Event::about(kind, node, "", "");
            assert_eq!(retries.is_repeated(at, &event), expected, "{at}");
        }
    }
}
