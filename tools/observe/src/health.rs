// SPDX-License-Identifier: GPL-2.0-only
//! The health checks, as a pure function of a [`Snapshot`].

mod checks;

use cluster_rt::daemons::Daemon;
use cmand_client::Membership;
use cmand_client::health::Health;
use cmand_client::health::Topic;
use dlm_controld_client::Lockspace;
use dlm_controld_client::Wait;
use fenced_client::storage;
use schemars::JsonSchema;
use serde::Serialize;

use crate::daemon::Cause;
use crate::daemon::Unavailable;
use crate::file_systems::FileSystems;
use crate::snapshot::Cmand;
use crate::snapshot::Fenced;
use crate::snapshot::Snapshot;

pub use checks::Check;
pub use checks::Severity;

/// How long a late heartbeat is reported: several rounds of a typical monitoring system.
const SILENCE_MEMORY_MS: u64 = 15 * 60 * 1000;

/// How long a false fencing success is reported.
const FALSE_SUCCESS_MEMORY_S: u64 = 24 * 60 * 60;

/// A mount that takes longer is reported. Replaying large journals takes seconds.
const MOUNT_PATIENCE_S: u64 = 30;

/// A failed check. One check can fail several times, for example once for each link.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct Finding {
    /// The check.
    #[serde(flatten)]
    pub check: Check,
    /// What is wrong. It can quote a fence agent, so escape it.
    pub message: String,
    /// The name of the other member that reports the problem; absent for this node's findings.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peer: Option<String>,
}

/// Runs all checks, and returns the failures in the order of [`Check::ALL`].
#[must_use]
pub fn check(snapshot: &Snapshot) -> Vec<Finding> {
    let mut found = Findings(Vec::new());
    let health = snapshot
        .cmand
        .as_ref()
        .ok()
        .and_then(|it| it.health.as_ref());
    match &snapshot.cmand {
        Ok(cmand) => found.cmand(cmand),
        Err(error) => found.unavailable(error),
    }
    match &snapshot.fenced {
        Ok(fenced) => {
            found.victims(fenced, snapshot.time_ms / 1000);
            found.storage(&fenced.storage);
            found.devices(&fenced.status);
            let is_quorate = snapshot.cmand.as_ref().is_ok_and(|it| it.status.quorate);
            if is_quorate && fenced.status.wait == fenced_client::Wait::Messages {
                let text = "fenced waits for the state of the fence domain; check that fenced \
                            runs on every member";
                found.add(Check::DAEMON_UNRESPONSIVE, text);
            }
        }
        Err(_) if health.is_some_and(|it| !it.fencing_enabled) => {}
        Err(error) => found.unavailable(error),
    }
    match &snapshot.dlm_controld {
        Ok(dlm) => {
            found.release("dlm_controld", &dlm.status.version);
            dlm.lockspaces.iter().for_each(|it| found.lockspace(it));
        }
        // A cluster need not use the DLM.
        Err(error) if error.cause == Cause::NeverStarted => {}
        Err(error) => {
            found.unavailable(error);
            if !snapshot.has_module {
                found.add(Check::MODULE_MISSING, "dlm.ko is not loaded on this node");
            }
        }
    }
    for (name, message) in snapshot.groupd.lines().filter_map(|it| it.split_once(' ')) {
        let check = Check::ALL.iter().find(|check| check.name == name);
        found.add(*check.unwrap_or(&Check::OTHER_WARNING), message);
    }
    found.file_systems(&snapshot.file_systems);
    found
        .0
        .sort_by_key(|it| Check::ALL.iter().position(|check| *check == it.check));
    found.0
}

/// The highest severity among the findings.
#[must_use]
pub fn severity(findings: &[Finding]) -> Severity {
    let severities = findings.iter().map(|it| it.check.severity);
    severities.max().unwrap_or(Severity::Ok)
}

/// The check that a lockspace fails, and a predicate such as `waits for quorum`.
#[must_use]
pub fn lockspace_problem(lockspace: &Lockspace) -> Option<(Check, &'static str)> {
    Some(match lockspace.wait {
        _ if !lockspace.is_blocked() => return None,
        Wait::Quorum => (Check::LOCKSPACE_BLOCKED, "waits for quorum"),
        Wait::Fencing { .. } => (Check::LOCKSPACE_BLOCKED, "waits for fencing"),
        Wait::Halted => (Check::LOCKSPACE_BLOCKED, "waits for a reset of this node"),
        Wait::None
        | Wait::Protocol
        | Wait::Group
        | Wait::Stop
        | Wait::Announcement
        | Wait::View
        | Wait::Messages { .. } => (Check::LOCKSPACE_RECOVERING, "is recovering"),
    })
}

fn check_of(topic: Topic) -> Check {
    match topic {
        Topic::Eviction => Check::EVICTION_RISK,
        Topic::Storage => Check::STATE_FILE,
        Topic::Admission => Check::NODE_DOWN,
        Topic::Module => Check::MODULE_MISSING,
        Topic::Link => Check::LINK_DOWN,
        Topic::Mtu => Check::LINK_MTU,
        Topic::Key => Check::KEY_MISMATCH,
        Topic::Votes => Check::QUORUM_MARGIN,
        Topic::Config => Check::CONFIG_MISMATCH,
        Topic::Witness => Check::WITNESS_UNAVAILABLE,
        Topic::Watchdog => Check::WATCHDOG_DEGRADED,
        Topic::Lease => Check::WATCHDOG_LEASE,
        Topic::Daemon => Check::DAEMON_DOWN,
        Topic::FenceDevice => Check::FENCE_DEVICE_FAILING,
        Topic::FenceConfig => Check::FENCE_CONFIG,
        Topic::Scheduling => Check::REALTIME_REFUSED,
        Topic::Other => Check::OTHER_WARNING,
    }
}

struct Findings(Vec<Finding>);

impl Findings {
    fn add(&mut self, check: Check, message: impl Into<String>) {
        let message = message.into();
        self.0.push(Finding {
            check,
            message,
            peer: None,
        });
    }

    fn add_all(&mut self, check: Check, messages: &[String]) {
        messages.iter().for_each(|message| self.add(check, message));
    }

    fn unavailable(&mut self, error: &Unavailable) {
        let check = match error.cause {
            Cause::NeverStarted | Cause::Down => Check::DAEMON_DOWN,
            Cause::Hung | Cause::Unsupported | Cause::Failed => Check::DAEMON_UNRESPONSIVE,
        };
        self.add(check, &error.message);
    }

    fn release(&mut self, daemon: &str, running: &str) {
        let installed = env!("CARGO_PKG_VERSION");
        if running != installed {
            let text = format!("{daemon} runs release {running}, but the tools are {installed}");
            self.add(Check::MIXED_RELEASES, text);
        }
    }

    fn cmand(&mut self, cmand: &Cmand) {
        let status = &cmand.status;
        if status.membership == Membership::Expelled {
            self.add(Check::EXPELLED, &status.reason);
        } else if !status.quorate {
            self.add(Check::INQUORATE, &status.reason);
        }
        for node in &cmand.nodes {
            if node.expelled {
                let text = format!("{} is expelled and still runs; it must be reset", node.name);
                self.add(Check::NODE_DOWN, text);
            } else if !node.heard {
                self.add(Check::NODE_DOWN, format!("{} is unreachable", node.name));
            } else if !node.member && status.quorate {
                self.add(Check::NODE_DOWN, format!("{} is not a member", node.name));
            }
        }
        if let Some(window) = &status.maintenance {
            self.add(Check::MAINTENANCE, window.to_string());
        }
        self.add_all(Check::CONFIG_MISMATCH, &status.foreign);
        self.release("cmand", &status.version);
        // cmand assumes the oldest protocol for a member that it knows nothing about.
        let (used, known) = (status.protocol, status.protocol_max);
        if used < known && cmand.nodes.iter().all(|it| it.heard || !it.member) {
            let text = format!("a member supports only protocol {used}; this node has {known}");
            self.add(Check::MIXED_RELEASES, text);
        }
        let Some(health) = &cmand.health else {
            return self.add_all(Check::OTHER_WARNING, &status.troubles);
        };
        for (topic, message) in &health.warnings {
            self.add(check_of(*topic), message);
        }
        let private = Daemon::ALL
            .into_iter()
            .filter(|it| !Daemon::PUBLIC.contains(it));
        for name in private.map(Daemon::name) {
            if health.failed_daemons.iter().any(|it| it == name) {
                self.add(Check::DAEMON_DOWN, format!("{name} is not running"));
            }
        }
        self.peers(cmand, health);
        self.margins(cmand, health);
    }

    /// The problems of other members. Their messages name them.
    fn peers(&mut self, cmand: &Cmand, health: &Health) {
        for warning in &health.peers {
            let is_sender = |it: &&cmand_client::Node| it.node == warning.node && it.heard;
            if let Some(node) = cmand.nodes.iter().find(is_sender) {
                self.0.push(Finding {
                    check: check_of(warning.topic),
                    message: format!("{} reports: {}", node.name, warning.message),
                    peer: Some(node.name.clone()),
                });
            }
        }
    }

    fn margins(&mut self, Cmand { status, nodes, .. }: &Cmand, health: &Health) {
        if status.quorate && nodes.len() > 1 && !health.indispensable.is_empty() {
            let names = health.indispensable.join(" or ");
            self.add(
                Check::QUORUM_MARGIN,
                format!("quorum is lost if {names} fails"),
            );
        }
        if health.fencing_enabled && nodes.len() > 1 && !health.unfenceable.is_empty() {
            let names = health.unfenceable.join(", ");
            self.add(Check::FENCE_CONFIG, format!("no fence method for {names}"));
        }
        for silence in health
            .silences
            .iter()
            .filter(|it| it.age_ms < SILENCE_MEMORY_MS)
        {
            let Some(node) = nodes.iter().find(|it| it.node == silence.node) else {
                continue;
            };
            let (state, longest_ms) = if node.node == status.node {
                ("paused", status.longest_pause_ms)
            } else {
                ("silent", node.longest_silent_ms)
            };
            let text = format!(
                "{} was {state} for {} ms, {} s ago (longest: {} ms); detection_ms is {}",
                node.name,
                silence.silent_ms,
                silence.age_ms / 1000,
                longest_ms.max(silence.silent_ms),
                health.detection_ms
            );
            self.add(Check::HEARTBEAT_MARGIN, text);
        }
    }

    fn victims(
        &mut self,
        Fenced {
            status, history, ..
        }: &Fenced,
        now_s: u64,
    ) {
        for node in &status.nodes {
            if node.victim || status.tie.is_some_and(|tie| tie.node == node.node) {
                let reason = if node.victim { &node.reason } else { "tie" };
                let mut text = format!("{} must be fenced ({reason})", node.name);
                if let Some(error) = status
                    .last_failure
                    .strip_prefix(&format!("{}: ", node.name))
                {
                    text += &format!("; the last attempt failed: {error}");
                }
                self.add(Check::FENCE_PENDING, text);
            }
            // The time is from another node's clock, which may be ahead.
            let mut refuted = history
                .iter()
                .filter(|it| it.refuted && it.node == node.node);
            if refuted.any(|it| it.at.abs_diff(now_s) < FALSE_SUCCESS_MEMORY_S) {
                let text = format!("{} was still running after it was fenced", node.name);
                self.add(Check::FENCE_FALSE_SUCCESS, text);
            }
        }
    }

    fn storage(&mut self, storage: &storage::Storage) {
        for storage::Problem {
            kind,
            peer,
            message,
        } in storage.problems.iter().cloned()
        {
            let check = match kind {
                storage::Kind::Unprotected => Check::STORAGE_UNPROTECTED,
                storage::Kind::Stalled => Check::STORAGE_STALLED,
                storage::Kind::Volatile => Check::STORAGE_VOLATILE,
                storage::Kind::Degraded => Check::STORAGE_DEGRADED,
            };
            let message = peer
                .as_ref()
                .map(|it| format!("{it} reports: {message}"))
                .unwrap_or(message);
            self.0.push(Finding {
                check,
                message,
                peer,
            });
        }
    }

    fn devices(&mut self, status: &fenced_client::Status) {
        self.add_all(Check::FENCE_CONFIG, &status.complaints);
        for device in &status.devices {
            let name = &device.name;
            if device.at == 0 {
                let text = format!("device {name} has not been tested from this node");
                self.add(Check::FENCE_DEVICE_UNTESTED, text);
            } else if !device.answers && self.0.iter().all(|it| it.message != device.failure) {
                let text = format!("device {name}: {}", device.failure);
                self.add(Check::FENCE_DEVICE_FAILING, text);
            }
        }
    }

    fn file_systems(&mut self, all: &FileSystems) {
        for table in &all.withdrawn {
            self.add(Check::FS_WITHDRAWN, format!("GFS2 {table} has withdrawn"));
        }
        for mount in all
            .mounting
            .iter()
            .filter(|it| it.age_s >= MOUNT_PATIENCE_S)
        {
            let text = format!(
                "a mount (pid {}) has waited for {} s",
                mount.pid, mount.age_s
            );
            self.add(Check::MOUNT_WAITING, text);
        }
    }

    fn lockspace(&mut self, lockspace: &Lockspace) {
        if let Some((check, state)) = lockspace_problem(lockspace) {
            self.add(check, format!("lockspace {} {state}", lockspace.name));
        }
        if lockspace.plocks_full {
            let text = format!("lockspace {} refuses new POSIX locks", lockspace.name);
            self.add(Check::POSIX_LOCK_LIMIT, text);
        }
    }
}

#[cfg(test)]
mod tests;
