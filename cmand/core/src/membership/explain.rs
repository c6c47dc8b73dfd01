// SPDX-License-Identifier: GPL-2.0-only
//! Diagnoses for the operator: why this node is inquorate, and why a node is not admitted.

use cmand_view::protocols::TOO_OLD;

use super::context::Constraints;
use super::in_doubt;
use super::lost_state;
use super::state::Standing;
use super::state::State;
use crate::Config;
use crate::Member;
use crate::NodeId;
use crate::detector::Peers;
use crate::env::ActiveConfig;
use crate::event::BootstrapBlocker;
use crate::event::JoinObstacle;
use crate::event::Warning;
use crate::wire::Disk;
use crate::wire::Heartbeat;

/// The most causes in one explanation.
const CAUSES_MAX: usize = 4;

/// Detection times after which members report a node that is still waiting to join.
const JOIN_OVERDUE: u64 = 3;

const STANDBY: &str = "waiting for the first watchdog lease, which needs all members";

/// What an inquorate node needs from an operator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Need {
    /// The remedy for this obstacle to a new cluster.
    Bootstrap(BootstrapBlocker),
    /// A choice between two quorate clusters.
    Choice,
    /// A reset, because only nodes without history are left to restore quorum.
    Reset,
}

pub(crate) fn need(state: &State, peers: Peers) -> Option<Need> {
    if state.view.is_none() {
        let blocker = state
            .may_bootstrap(peers)
            .err()
            .filter(|_| !peers.has_cluster());
        blocker.map(Need::Bootstrap)
    } else if state.has_votes(peers) {
        state.mismatches.has_conflict().then_some(Need::Choice)
    } else {
        (lost_state::advice(state, peers)?.1 && !state.standing.is_end()).then_some(Need::Reset)
    }
}

/// Why this node is inquorate; empty if it is quorate.
pub(crate) fn inquorate(state: &State, peers: Peers) -> String {
    let text = match state.standing {
        Standing::Expelled => "the cluster continued without this node; reset this node",
        Standing::Refused => "the cluster rejected this node's join",
        Standing::Left => "this node has left the cluster",
        Standing::Joining => return format!("joining: {}", joining(state, peers)),
        Standing::Member | Standing::Leaving | Standing::Going { .. } => {
            return member(state, peers);
        }
    };
    text.to_owned()
}

fn member(state: &State, peers: Peers) -> String {
    if let Some(member) = state.tie.falsely_fenced() {
        let (name, remedy) = (peers.config.name(member.node), remedy(state, peers.config));
        format!("{name} is still running although fencing reported success{remedy}")
    } else if state.is_standby && state.has_votes(peers) {
        STANDBY.to_owned()
    } else if state.is_standby {
        format!("{STANDBY}; {}", lost_quorum(state, peers))
    } else if state.has_votes(peers) {
        state.mismatches.explain_conflict(peers).unwrap_or_default()
    } else if let Some(window) = state.window.status(peers.now) {
        format!(
            "{}; the maintenance window postpones any eviction for {} s, or until `cman_tool \
             maintenance end`",
            missing_votes(state, peers),
            window.left_ms.div_ceil(1000)
        )
    } else {
        lost_quorum(state, peers)
    }
}

fn lost_quorum(state: &State, peers: Peers) -> String {
    let locking = match state.is_remnant(peers) {
        true => "; running lockspaces still grant locks",
        false => "",
    };
    let advice = lost_state::advice(state, peers)
        .map(|it| it.0)
        .or_else(|| in_doubt::advice(state, peers));
    missing_votes(state, peers) + locking + &advice.unwrap_or_default()
}

fn joining(state: &State, peers: Peers) -> String {
    let (config, is_first) = (peers.config, !peers.has_cluster());
    if let Some((at, reason)) = &state.rejection
        && peers.env().is_recent(*at)
    {
        return reason.clone();
    }
    if is_first && let Err(blocker) = state.may_bootstrap(peers) {
        // Only the nodes with the latest configuration can form the cluster.
        let is_behind = matches!(
            blocker,
            BootstrapBlocker::ConfigChanged | BootstrapBlocker::InquorateMismatch { .. }
        );
        let is_silent = |node: &NodeId| {
            !peers.is_reachable(*node) && !peers.record(*node).is_some_and(|it| it.is_mismatched())
        };
        let silent = config.names(config.others().filter(is_silent));
        return match is_behind && !silent.is_empty() {
            true => {
                format!("nothing is heard from {silent}, which should be started first; {blocker}")
            }
            false => blocker.to_string(),
        };
    }
    let present = Vec::from_iter(peers.reachable().map(|it| it.0).chain([config.me()]));
    if is_first
        && state.has_marked(config, present.iter().map(|it| it.node))
        && super::site::is_marked(peers, &present)
    {
        return format!(
            "{}; this half was the last to have quorum. Unless an operator has since formed a \
             cluster from the other nodes, run `cman_tool quorum unblock`",
            missing_votes(state, peers)
        );
    }
    if state.reachable_votes(peers) < state.needed_votes(config) {
        return missing_votes(state, peers);
    }
    let voters = config.rule().voters();
    let missing = config.names(voters.filter(|node| !state.counts(peers, *node)));
    if is_first && config.wait_for_all && !state.skips_wait && !missing.is_empty() {
        return format!(
            "wait_for_all: waiting for {missing}; start them, or run `cman_tool quorum unblock` to \
             form the cluster without them"
        );
    }
    admission(state, peers)
}

fn missing_votes(state: &State, peers: Peers) -> String {
    let config = peers.config;
    let missing = config.others().filter(|node| !state.counts(peers, *node));
    format!(
        "{} of {} votes needed, {} reachable: {}{}",
        state.needed_votes(config),
        config.expected_votes,
        state.reachable_votes(peers),
        Vec::from_iter(missing.map(|node| absence(state, peers, node))).join(", "),
        remedy(state, config)
    )
}

/// What one of two nodes waits for. It does not advise fencing: the peer may be the one that runs
/// the cluster, or be about to win the fence race.
fn remedy(state: &State, config: &Config) -> String {
    if let Some(wait) = state.petitioner.obstacle() {
        return format!("; {wait}");
    }
    let Some(node) = state.tie.awaited() else {
        return String::new();
    };
    let (name, why) = (config.name(node), format!("`fence_tool why {node}`"));
    if !config.has_fencing {
        format!("; fencing is disabled, so this node waits for {name}")
    } else if state.view.is_some() {
        format!("; this node regains quorum once {name} is fenced; {why} shows the progress")
    } else {
        format!(
            "; {name} may be running the cluster behind a network partition: restore the network \
             or start {name}. If it is down and cannot start, see {why}"
        )
    }
}

/// Why a peer's votes do not count.
fn absence(state: &State, peers: Peers, node: NodeId) -> String {
    let is_mismatched = peers.record(node).is_some_and(|it| it.is_mismatched());
    let has_left = state.view.is_some() && state.history.has_left(node);
    let age_ms = peers.heartbeat_age_ms(node).unwrap_or(u64::MAX);
    let cause = match (peers.beat(node), peers.silent_ms(node)) {
        _ if peers.is_expelled(node) => "is expelled",
        _ if peers.is_outdated(node) => TOO_OLD,
        _ if is_mismatched => "has a different configuration",
        (Some(beat), _) if beat.view.is_none() => "is joining",
        _ if has_left => "has left",
        (Some(_), _) => "is in another view",
        _ if peers.has_exited(node) => "is not running cmand",
        // Its heartbeats arrive, but echo none of this node's.
        _ if age_ms < peers.config.late_ms() => "does not receive this node's packets",
        (None, None) => "never seen",
        (None, Some(ms)) => &format!("unreachable for {}.{} s", ms / 1000, ms % 1000 / 100),
    };
    format!("{} {cause}", peers.config.name(node))
}

/// What a joining node that reaches enough votes is waiting for.
fn admission(state: &State, peers: Peers) -> String {
    let (config, has_cluster) = (peers.config, peers.has_cluster());
    let mut deciders = Vec::from_iter(peers.reachable().map(|(member, beat)| (member.node, beat)));
    deciders.retain(|(_, beat)| beat.view.is_some() == has_cluster);
    let mut causes = Vec::from_iter(state.storage.warning(peers.env()).map(|it| it.to_string()));
    if has_cluster && state.storage.is_blank() && deciders.iter().all(|(_, beat)| !beat.quorate) {
        let text = "this node is new or has lost its state file, so it cannot restore quorum: see \
                    LOST QUORUM in cman_tool(8)";
        causes.push(text.to_owned());
    }
    for node in config.others().filter(|node| !peers.is_reachable(*node)) {
        if let Some((other, _)) = deciders.iter().find(|(_, beat)| beat.heard.contains(&node)) {
            let files = if config.is_permissive {
                "both corosync.conf files, and "
            } else {
                ""
            };
            causes.push(format!(
                "{}, although {} reaches it: check {files}the network and firewall between them",
                absence(state, peers, node),
                config.name(*other)
            ));
        }
    }
    for (node, beat) in &deciders {
        let others = deciders.iter().map(|it| it.0).filter(|other| other != node);
        let cause = objection(config, beat, others);
        causes.extend(cause.map(|cause| format!("{} {cause}", config.name(*node))));
    }
    causes.truncate(CAUSES_MAX);
    match deciders.first() {
        _ if !causes.is_empty() => causes.join("; "),
        Some((node, _)) if *node < config.node || has_cluster => {
            format!("waiting for {} to propose a view", config.name(*node))
        }
        Some(_) | None => "this node is about to propose the first view".to_owned(),
    }
}

/// Why the sender of a heartbeat does not form a view with this node and `others`.
fn objection(
    config: &ActiveConfig,
    beat: &Heartbeat,
    others: impl Iterator<Item = NodeId>,
) -> Option<String> {
    Some(if !beat.heard.contains(&config.node) {
        let command = if config.has_fencing {
            &format!("fence_tool why {}", config.name(config.node))
        } else {
            "cman_tool status"
        };
        format!("does not admit this node; if this persists, run `{command}` there")
    } else if let Some(obstacle) = obstacle(config, beat, others) {
        obstacle.to_string()
    } else if beat.view.is_none() && !beat.founds && !config.is_permissive {
        "cannot form a new cluster; run `cman_tool status` there".to_owned()
    } else if beat.view.is_some() && (!beat.quorate || beat.stopped) {
        "is in a view without quorum; run `cman_tool status` there".to_owned()
    } else {
        return None;
    })
}

fn obstacle(
    config: &ActiveConfig,
    beat: &Heartbeat,
    mut others: impl Iterator<Item = NodeId>,
) -> Option<JoinObstacle> {
    let unreachable = others.find(|other| !beat.heard.contains(other));
    match unreachable.map(|node| config.named(node)) {
        Some(with) => Some(JoinObstacle::NoContact { with }),
        None => (beat.health().disk == Disk::Failing).then_some(JoinObstacle::FailingDisk),
    }
}

/// The health warnings of the membership layer.
pub(crate) fn warnings(state: &State, peers: Peers, limits: Constraints) -> Vec<Warning> {
    let config = peers.config;
    let mut all = state.evidence.warnings(peers, state.value(), limits);
    all.extend(state.storage.warning(peers.env()));
    let is_overdue = |met_at| peers.now.since(met_at) >= JOIN_OVERDUE * config.detection_ms;
    for (Member { node, .. }, beat) in peers.reachable().filter(|(_, beat)| beat.joining) {
        let is_other_member = |other: &NodeId| *other != node && state.counts(peers, *other);
        if state.view.is_some()
            && peers.contact(node).met_at.is_some_and(is_overdue)
            && let Some(cause) = obstacle(config, beat, config.others().filter(is_other_member))
        {
            let node = config.named(node);
            all.push(Warning::NotAdmitted { node, cause });
        }
    }
    all
}
