// SPDX-License-Identifier: GPL-2.0-only
//! The health checks, as a pure function of a [`Snapshot`].

mod checks;
mod file_systems;
mod finding;
mod remedies;
mod sharing;

use std::collections::BTreeSet;

use cluster_rt::daemons::Daemon;
use cmand_client::Membership;
use cmand_client::health::Health;
use cmand_client::health::Topic;
use dlm_controld_client::Lockspace;
use dlm_controld_client::Wait;
use fenced_client::storage;

use self::remedies::Remedies;
use self::sharing::of_topic;
use crate::daemon::Cause;
use crate::daemon::Unavailable;
use crate::snapshot::Cmand;
use crate::snapshot::Fenced;
use crate::snapshot::Snapshot;

pub use checks::Check;
pub use checks::Severity;
pub use checks::Weight;
pub use finding::Finding;
pub use finding::Subject;
pub use remedies::restore_secrets;
pub use sharing::merged;
pub use sharing::shared;

/// How long a late heartbeat is reported: several rounds of a typical monitoring system.
const SILENCE_MEMORY_MS: u64 = 15 * 60 * 1000;

/// How long a false fencing success is reported.
const FALSE_SUCCESS_MEMORY_S: u64 = 24 * 60 * 60;

/// Runs all checks, and returns the failures in the order of [`Check::ALL`].
#[must_use]
pub fn check(snapshot: &Snapshot) -> Vec<Finding> {
    let mut found = Findings {
        all: Vec::new(),
        remedies: Remedies::new(snapshot),
    };
    let health = snapshot.cmand.as_ref().ok().map(|cmand| &cmand.health);
    match &snapshot.cmand {
        Ok(cmand) => found.cmand(cmand),
        Err(error) => found.unavailable(Daemon::Cmand, error),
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
                found.add_common(Check::DAEMON_UNRESPONSIVE.fails(text));
            }
        }
        Err(_) if health.is_some_and(|it| !it.fencing_enabled) => {}
        // Only cmand knows whether fenced is required, and it cannot run without cmand.
        Err(error) if snapshot.cmand.is_err() && error.cause == Cause::NeverStarted => {}
        Err(error) => found.unavailable(Daemon::Fenced, error),
    }
    match &snapshot.dlm_controld {
        Ok(dlm) => {
            found.release("dlm_controld", &dlm.status.version);
            dlm.lockspaces.iter().for_each(|it| found.lockspace(it));
            found.outdated_settings(&dlm.status.awaits_restart);
        }
        // A cluster need not use the DLM.
        Err(error) if error.cause == Cause::NeverStarted => {}
        Err(error) => {
            found.unavailable(Daemon::DlmControld, error);
            if !snapshot.has_module {
                found.add(Check::MODULE_MISSING, "dlm.ko is not loaded");
            }
        }
    }
    // A groupd that has crashed leaves its last warnings behind.
    if !health.is_some_and(|health| has_failed(health, Daemon::Groupd)) {
        for (name, message) in &snapshot.groupd {
            found.add(Check::named(name), message);
        }
    }
    found.unfenceable(snapshot, health);
    found.file_systems(snapshot);
    for device in &snapshot.unfenced_drbd {
        let text = format!("{device} allows two primaries, but would not fence its peer");
        found.add(Check::DRBD_UNFENCED, text);
    }
    if let Some(kernel) = &snapshot.kernel_without_module {
        let text = format!("kernel {kernel} lacks Conclave's dlm.ko");
        found.add(Check::NEXT_KERNEL, text);
    }
    let rank = |finding: &Finding| Check::ALL.iter().position(|check| *check == finding.check);
    found.all.sort_by_key(rank);
    found.all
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
        Wait::Programs { .. } => (
            Check::LOCKSPACE_RECOVERING,
            "waits until the programs of a fenced node have ended",
        ),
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

fn has_failed(health: &Health, daemon: Daemon) -> bool {
    let mut failed = health.failed_daemons.iter();
    failed.any(|name| name == daemon.name())
}

struct Findings<'a> {
    all: Vec<Finding>,
    remedies: Remedies<'a>,
}

impl Findings<'_> {
    fn add(&mut self, check: Check, message: impl Into<String>) {
        self.all.push(check.fails(message.into()));
    }

    /// For a finding that every member makes itself, although its check is a shared one.
    fn add_common(&mut self, finding: Finding) {
        self.all.push(finding.found_by_all());
    }

    fn add_about(
        &mut self,
        check: Check,
        subject: fn(String) -> Subject,
        name: &str,
        text: String,
    ) {
        self.all
            .push(check.fails(text).about(subject(name.to_owned())));
    }

    fn unavailable(&mut self, daemon: Daemon, error: &Unavailable) {
        match error.cause {
            Cause::NeverStarted | Cause::Down => self.down(daemon),
            Cause::Hung | Cause::Unsupported | Cause::Failed => {
                let finding = Check::DAEMON_UNRESPONSIVE
                    .fails(&error.message)
                    .with_remedy(format!("run `systemctl status {}`", daemon.name()));
                self.all.push(finding);
            }
        }
    }

    fn down(&mut self, daemon: Daemon) {
        let finding = Check::DAEMON_DOWN
            .fails(format!("{} is not running", daemon.name()))
            .with_remedy(self.remedies.daemon_down(daemon));
        self.all.push(finding);
    }

    fn outdated_settings(&mut self, keys: &[String]) {
        if keys.is_empty() {
            return;
        }
        let text = format!("dlm_controld still uses the old {}", keys.join(", "));
        let finding = Check::CONFIG_MISMATCH.fails(text);
        let finding = finding.with_remedy(self.remedies.restart());
        self.all.push(finding.shared_as(Topic::Restart));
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
            let finding = Check::INQUORATE.fails(&status.reason);
            self.add_common(finding.with_remedy(self.remedies.inquorate()));
        }
        for node in &cmand.nodes {
            let name = &node.name;
            let (state, remedy) = if node.expelled {
                ("is expelled and still runs", format!("reset {name}"))
            } else if !node.heard {
                ("is unreachable", self.remedies.unreachable(name))
            } else if !node.member && status.quorate {
                (
                    "is not a member",
                    format!("run `cman_tool status` on {name}"),
                )
            } else {
                continue;
            };
            let finding = Check::NODE_DOWN.fails(format!("{name} {state}"));
            self.all.push(finding.about_node(name).with_remedy(remedy));
        }
        if let Some(window) = &status.maintenance {
            self.add(Check::MAINTENANCE, window.to_string());
        }
        for mismatch in &status.foreign {
            let finding = Check::CONFIG_MISMATCH.fails(mismatch);
            self.add_common(finding.with_remedy(self.remedies.mismatch()));
        }
        self.release("cmand", &status.version);
        // cmand assumes the oldest protocol for a member that it knows nothing about, such as one
        // that has restarted while the view cannot change.
        let (used, known) = (status.protocol, status.protocol_max);
        if used < known && status.quorate && cmand.nodes.iter().all(|it| it.heard || !it.member) {
            let text = format!("a member supports only protocol {used}; this node has {known}");
            self.add(Check::MIXED_RELEASES, text);
        }
        let health = &cmand.health;
        for (topic, message) in &health.warnings {
            let mut finding = of_topic(*topic, message);
            if let Some(remedy) = self.remedies.of_topic(*topic, &status.name) {
                finding = finding.with_remedy(remedy);
            }
            if finding.check.found_by_all.contains(topic) {
                self.add_common(finding);
            } else {
                self.all.push(finding.shared_as(*topic));
            }
        }
        for daemon in Daemon::ALL {
            if has_failed(health, daemon) && !Daemon::PUBLIC.contains(&daemon) {
                self.down(daemon);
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
                let mut finding = of_topic(warning.topic, &warning.message).reported_by(&node.name);
                if let Some(remedy) = self.remedies.of_topic(warning.topic, &node.name) {
                    finding = finding.with_remedy(remedy);
                }
                self.all.push(finding);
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
            self.add_about(Check::HEARTBEAT_MARGIN, Subject::Node, &node.name, text);
        }
    }

    /// cmand knows the nodes without a method, and fenced also those whose methods are not enough.
    fn unfenceable(&mut self, snapshot: &Snapshot, health: Option<&Health>) {
        if !snapshot.cmand.as_ref().is_ok_and(|it| it.nodes.len() > 1) {
            return;
        }
        let bare = health
            .iter()
            .filter(|it| it.fencing_enabled)
            .flat_map(|it| &it.unfenceable);
        let uncovered = snapshot.fenced.iter().flat_map(|it| &it.status.unfenceable);
        for name in BTreeSet::from_iter(bare.chain(uncovered)) {
            let text = format!("no fence method for {name} works after every kind of failure");
            self.add_common(Check::FENCE_CONFIG.fails(text).about_node(name));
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
                let name = &node.name;
                let reason = if node.victim { &node.reason } else { "tie" };
                let mut text = format!("{name} must be fenced ({reason})");
                let mut remedy = format!("run `fence_tool why {name}`");
                if status.last_failed == Some(node.node) {
                    text += &format!("; the last attempt failed: {}", status.last_failure);
                    remedy = format!(
                        "repair its fence device; or power {name} off yourself, and then run \
                         `fence_tool ack {name}`"
                    );
                }
                let finding = Check::FENCE_PENDING.fails(text).about_node(name);
                self.all.push(finding.with_remedy(remedy));
            }
            // The time is from another node's clock, which may be ahead.
            let mut refuted = history
                .iter()
                .filter(|past| past.refuted && past.name == node.name);
            if refuted.any(|it| it.at.abs_diff(now_s) < FALSE_SUCCESS_MEMORY_S) {
                let text = format!("{} was still running after it was fenced", node.name);
                self.add_about(Check::FENCE_FALSE_SUCCESS, Subject::Node, &node.name, text);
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
            let finding = check.fails(message);
            self.all.push(match peer {
                Some(peer) => finding.reported_by(&peer),
                None => finding,
            });
        }
    }

    fn devices(&mut self, status: &fenced_client::Status) {
        for complaint in &status.complaints {
            self.add(Check::FENCE_CONFIG, complaint);
        }
        for plug in &status.wrong_plugs {
            let text = format!(
                "method {} reports off although {} runs, so it cannot fence that node",
                plug.method, plug.name
            );
            let finding = Check::FENCE_FALSE_SUCCESS
                .fails(text)
                .about_node(&plug.name);
            self.all
                .push(finding.with_remedy("correct the method's plug, or the host that it asks"));
        }
        for off in &status.switched_off {
            let text = format!(
                "a power feed of {} may still be off after its fencing by method {}: {}",
                off.name, off.method, off.failure
            );
            self.add_about(Check::FENCE_POWER_OFF, Subject::Node, &off.name, text);
        }
        for device in &status.devices {
            let name = &device.name;
            if device.at == 0 {
                let text = format!("device {name} has not been tested from this node");
                self.add_about(Check::FENCE_DEVICE_UNTESTED, Subject::Device, name, text);
            } else if !device.answers && self.all.iter().all(|it| it.message != device.failure) {
                let text = format!("device {name}: {}", device.failure);
                self.add_about(Check::FENCE_DEVICE_FAILING, Subject::Device, name, text);
            }
        }
    }

    fn lockspace(&mut self, lockspace: &Lockspace) {
        if let Some((check, state)) = lockspace_problem(lockspace) {
            let mut finding = check
                .fails(format!("lockspace {} {state}", lockspace.name))
                .about(Subject::Lockspace(lockspace.name.clone()));
            // Every member finds a lack of quorum or fencing itself.
            if lockspace.wait != Wait::Halted {
                finding = finding.found_by_all();
            }
            self.all.push(finding);
        }
        if lockspace.plocks_full {
            let text = format!("lockspace {} refuses new POSIX locks", lockspace.name);
            self.add_about(
                Check::POSIX_LOCK_LIMIT,
                Subject::Lockspace,
                &lockspace.name,
                text,
            );
        }
    }
}

#[cfg(test)]
mod tests;
