// SPDX-License-Identifier: GPL-2.0-only
//! Turns an observation into metrics. What a daemon did not report is absent, never zero or old.

mod families;
mod samples;
mod totals;

use cluster_observe::health;
use cluster_observe::health::Check;
use cluster_observe::monitor::Module;
use cluster_observe::monitor::Observation;
use cluster_observe::snapshot::Cmand;
use cluster_observe::snapshot::DlmControld;
use cluster_observe::snapshot::Fenced;
use cmand_client::Link;
use cmand_client::LinkState;
use cmand_client::Node;
use cmand_client::RoundTrips;
use cmand_client::WitnessState;
use fenced_client::How;

use families::*;
use samples::Samples;
pub use totals::Totals;

/// The metrics in the OpenMetrics text format.
#[must_use]
pub fn render(Observation { snapshot, module }: &Observation, totals: &Totals) -> String {
    let mut out = Samples::default();
    for daemon in cluster_observe::Daemon::ALL {
        out.set(DAEMON_UP, &[daemon.name()], snapshot.is_up(daemon));
    }
    out.set(DLM_MODULE_UP, &[], module.is_some());
    let findings = health::check(snapshot);
    for check in Check::ALL {
        let fails = findings.iter().any(|it| it.check == *check);
        out.set(HEALTH_CHECK, &[check.name, check.severity.name()], fails);
    }
    if let Ok(cmand) = &snapshot.cmand {
        membership(&mut out, cmand);
        corosync(&mut out, cmand);
        snapshot
            .fenced
            .iter()
            .for_each(|it| storage(&mut out, it, cmand));
        for peer in cmand.nodes.iter().filter(|it| it.node != cmand.status.node) {
            links(&mut out, cmand, peer);
            module.iter().for_each(|it| dlm_peer(&mut out, it, peer));
        }
    }
    snapshot.fenced.iter().for_each(|it| fencing(&mut out, it));
    for it in snapshot.dlm_controld.iter().flat_map(|it| &it.lockspaces) {
        let is_running = !it.stopped && health::lockspace_problem(it).is_none();
        out.set(DLM_LOCKSPACE_RUNNING, &[&it.name], is_running);
        let members = it.change.as_ref().map_or(0, |it| it.members.len());
        out.set(DLM_LOCKSPACE_MEMBERS, &[&it.name], members as u64);
        out.set(DLM_DELEGATED_FILES, &[&it.name], it.delegated_files as u64);
    }
    snapshot
        .dlm_controld
        .iter()
        .for_each(|it| shared_storage(&mut out, it));
    module.iter().for_each(|it| locks(&mut out, it));
    totals.report(&mut out, snapshot);
    out.into_text()
}

fn shared_storage(out: &mut Samples, dlm: &DlmControld) {
    let all = dlm.storage.lockspaces.iter();
    for usage in all.filter(|usage| usage.kind.is_storage()) {
        let (name, kind): (_, &str) = (&usage.name, usage.kind.into());
        let point = usage.mount_point(dlm.status.node).unwrap_or_default();
        out.set(STORAGE_INFO, &[name, kind, point], true);
        out.set(STORAGE_NODES, &[name], usage.members.len() as u64);
        let oldest_ms = usage.longest_waiter().map_or(0, |it| it.oldest_wait_ms);
        out.set_ms(STORAGE_OLDEST_WAIT_SECONDS, &[name], oldest_ms);
    }
}

fn membership(out: &mut Samples, cmand: &Cmand) {
    let it = &cmand.status;
    out.set(NODE_INFO, &[&it.cluster, &it.name, &it.version], true);
    out.set(QUORATE, &[], it.quorate);
    out.set(VIEW, &[], it.view);
    out.set(MEMBERS, &[], it.members as u64);
    out.set(CONFIG_VERSION, &[], it.config_version);
    out.set(VOTES, &["expected"], it.expected_votes);
    out.set(VOTES, &["total"], it.total_votes);
    out.set(VOTES, &["quorum"], it.quorum);
    out.set_ms(LONGEST_PAUSE_SECONDS, &[], it.longest_pause_ms);
    for (name, count) in &it.counters {
        if let Some(reason) = name.strip_prefix("dropped_") {
            out.set(PACKETS_DROPPED, &[reason], *count);
        }
    }
    if let Some(witness) = &it.witness {
        out.set(WITNESS_READY, &[], witness.state == WitnessState::Ready);
    }
    out.set(LOSSES_SURVIVED, &[], cmand.health.losses_survived as u64);
    out.set_ms(DETECTION_SECONDS, &[], cmand.health.detection_ms);
    for node in &cmand.nodes {
        out.set(MEMBER, &[&node.name], node.member && node.heard);
    }
}

fn works(link: &Link) -> bool {
    [LinkState::Own, LinkState::Up, LinkState::Unsteady].contains(&link.state)
}

fn links(out: &mut Samples, cmand: &Cmand, peer: &Node) {
    let name = peer.name.as_str();
    out.set_ms(LONGEST_SILENCE_SECONDS, &[name], peer.longest_silent_ms);
    for link in &peer.links {
        let labels = &[name, &link.link.to_string()];
        out.set(LINK_UP, labels, works(link));
        out.set_ms(LINK_SILENCE_SECONDS, labels, link.silent_ms);
    }
    let bounds = RoundTrips::BOUNDS_US.map(|us| us as f64 / 1e6);
    for it in cmand.round_trips.iter().filter(|it| it.node == peer.node) {
        let labels = &[name, &it.link.to_string()];
        let (counts, sum) = (&it.round_trips.buckets, it.round_trips.sum_us as f64 / 1e6);
        out.histogram(LINK_ROUND_TRIP_SECONDS, labels, &bounds, counts, sum);
    }
}

/// The families of ha_cluster_exporter's corosync collector, with its labels.
fn corosync(out: &mut Samples, Cmand { status, nodes, .. }: &Cmand) {
    out.set(COROSYNC_QUORATE, &[], status.quorate);
    for (kind, votes) in [
        ("expected_votes", status.expected_votes),
        ("highest_expected", status.expected_votes),
        ("total_votes", status.total_votes),
        ("quorum", status.quorum),
    ] {
        out.set(COROSYNC_QUORUM_VOTES, &[kind], votes);
    }
    // corosync's membership always has the local node, and never an unreachable one.
    let is_local = |node: &Node| node.node == status.node;
    let members = nodes
        .iter()
        .filter(|it| is_local(it) || it.member && it.heard);
    for it in members.clone() {
        let (id, local) = (it.node.to_string(), is_local(it).to_string());
        out.set(COROSYNC_MEMBER_VOTES, &[&id, &it.name, &local], it.votes);
    }
    let lowest = members.clone().map(|it| it.node.0).min().unwrap_or(0);
    let ring = format!("{lowest:x}.{:x}", status.view);
    let mut errors = 0_u64;
    for own in nodes
        .iter()
        .filter(|it| is_local(it))
        .flat_map(|it| &it.links)
    {
        let links = members.clone().flat_map(|it| &it.links);
        let is_ok = links.filter(|it| it.link == own.link).all(works);
        let (id, number) = (status.node.to_string(), own.link.to_string());
        out.set(COROSYNC_RINGS, &[&ring, &id, &number, &own.address], is_ok);
        errors += u64::from(!is_ok);
    }
    out.set(COROSYNC_RING_ERRORS, &[], errors);
}

fn fencing(out: &mut Samples, fenced: &Fenced) {
    for node in &fenced.status.nodes {
        let is_victim = fenced.victims().any(|it| it.node == node.node);
        out.set(FENCE_VICTIM, &[&node.name], is_victim);
    }
    for it in fenced.history.iter().filter(|it| it.how == How::Agent) {
        out.set(FENCE_LAST_TIMESTAMP_SECONDS, &[&it.name], it.at);
        out.set_ms(FENCE_LAST_DURATION_SECONDS, &[&it.name], it.took_ms);
    }
    for it in fenced.status.devices.iter().filter(|it| it.at > 0) {
        out.set(FENCE_DEVICE_UP, &[&it.name], it.answers);
        out.set(FENCE_DEVICE_CHECK_TIMESTAMP_SECONDS, &[&it.name], it.at);
    }
}

fn storage(out: &mut Samples, Fenced { storage, .. }: &Fenced, cmand: &Cmand) {
    for lun in &storage.luns {
        let Some(own) = lun.nodes.iter().find(|it| it.node == cmand.status.node) else {
            continue;
        };
        for (state, works) in [("up", true), ("down", false)] {
            let count = own.paths.values().filter(|it| **it == works).count();
            out.set(LUN_PATHS, &[&lun.id, state], count as u64);
        }
        out.set_ms(LUN_READ_AGE_SECONDS, &[&lun.id], own.read_age_ms);
        if storage.reservations {
            out.set(LUN_REGISTERED, &[&lun.id], own.key.is_some());
            out.set(LUN_RESERVED, &[&lun.id], own.reserved);
        }
    }
}

fn locks(out: &mut Samples, module: &Module) {
    let bounds = dlm_client::WAIT_BOUNDS_MS.map(|ms| f64::from(ms) / 1e3);
    for (name, it) in &module.read_ahead {
        out.set(DLM_READ_AHEAD, &[name, "hit"], it.hits);
        out.set(DLM_READ_AHEAD, &[name, "conflict"], it.conflicts);
        out.set(DLM_READ_AHEAD, &[name, "expired"], it.expired);
    }
    for (name, (lockspace, counters)) in &module.lockspaces {
        out.set(DLM_LOCKS, &[name], lockspace.locks);
        out.set(DLM_RESOURCES, &[name], lockspace.resources);
        let Some(it) = counters else { continue };
        out.set(DLM_WAITERS, &[name], it.waiters);
        out.set_ms(DLM_OLDEST_WAIT_SECONDS, &[name], it.oldest_wait_ms);
        let sum = it.wait_sum_ms as f64 / 1e3;
        out.histogram(DLM_WAIT_SECONDS, &[name], &bounds, &it.wait_buckets, sum);
        for (operation, counts) in dlm_client::OPERATIONS.iter().zip(it.operations) {
            for (direction, count) in dlm_client::DIRECTIONS.iter().zip(counts) {
                out.set(DLM_OPERATIONS, &[name, operation, direction], count);
            }
        }
    }
}

fn dlm_peer(out: &mut Samples, module: &Module, Node { node, name, .. }: &Node) {
    if let Some(it) = module.peers.iter().find(|it| it.node == node.0) {
        out.set(DLM_PEER_PACKETS, &[name, "sent"], it.sent);
        out.set(DLM_PEER_PACKETS, &[name, "received"], it.received);
        out.set(DLM_PEER_PACKETS, &[name, "resent"], it.resent);
        out.set(DLM_PEER_PACKETS, &[name, "dropped"], it.dropped);
        out.set_ms(DLM_PEER_STALLED_SECONDS, &[name], it.stalled_ms);
    }
}
