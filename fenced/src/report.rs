// SPDX-License-Identifier: GPL-2.0-only
//! Between the words of the control sockets and those of the core. Pure.

use std::collections::BTreeMap;

use fence_agent::Progress;
use fenced_client::How;
use fenced_client::Node;
use fenced_client::Refusal;
use fenced_client::RefusalKind;
use fenced_client::Status;
use fenced_client::Wait;
use fenced_core::Domain;
use fenced_core::NodeId;
use fenced_core::victim;

/// How a victim ceased to be one.
pub(crate) fn how(how: victim::How) -> How {
    match how {
        victim::How::Agent => How::Agent,
        victim::How::Member => How::Member,
        victim::How::Override => How::Override,
    }
}

/// The state as subscribers receive it.
pub(crate) fn state(state: &fenced_core::State) -> fenced_client::State {
    fenced_client::State {
        view: state.view,
        victims: state
            .victims
            .iter()
            .map(|node| cmand_client::NodeId(node.0))
            .collect(),
        awaits_unfencing: false,
    }
}

/// All devices before they were asked anything, by name.
pub(crate) fn devices(plan: &fence_agent::Plan) -> BTreeMap<String, fenced_client::Device> {
    let devices = plan.devices.iter();
    let named = devices.map(|watched| (watched.call.device.clone(), device(watched)));
    named.collect()
}

/// A device before it was asked anything.
fn device(device: &fence_agent::Device) -> fenced_client::Device {
    fenced_client::Device {
        name: device.call.device.clone(),
        agent: device.call.agent.clone(),
        monitor_s: device.interval.map_or(0, |interval| interval.as_secs()),
        at: 0,
        answers: false,
        failure: String::new(),
    }
}

/// An agent's step, in words.
pub(crate) fn doing(progress: &Progress) -> String {
    let Progress {
        method,
        device,
        action,
        ..
    } = progress;
    format!("method {method}: device {device}: {action}")
}

/// The status that `fence_tool ls` shows.
pub(crate) fn status(
    domain: &Domain,
    names: &BTreeMap<NodeId, String>,
    last_failure: &str,
) -> Status {
    let victims: BTreeMap<NodeId, String> = domain
        .victims()
        .map(|(node, victim)| (node, victim.reason.to_string()))
        .collect();
    let history: BTreeMap<NodeId, _> = domain.history().collect();
    let node = |(node, name): (&NodeId, &String)| {
        let node = *node;
        let record = history.get(&node);
        Node {
            node: cmand_client::NodeId(node.0),
            name: name.clone(),
            member: domain.cluster_members().any(|member| member == node),
            victim: victims.contains_key(&node),
            reason: victims.get(&node).cloned().unwrap_or_default(),
            how: record.map(|record| how(record.how)),
            by: record.map_or(0, |record| record.by.0),
            at: record.map_or(0, |record| record.at),
            cut_off: is_cut_off(node, domain),
        }
    };
    Status {
        members: domain
            .members()
            .iter()
            .map(|node| cmand_client::NodeId(node.0))
            .collect(),
        victim_count: victims.len(),
        victim_now: domain.fencing().next().map_or(0, |node| node.0),
        master: domain.master().map_or(0, |node| node.0),
        wait: wait(domain.wait()),
        view: domain.state().view,
        protocol: domain.protocol(),
        nodes: names.iter().map(node).collect(),
        last_failure: last_failure.to_owned(),
        tie: domain.tie().map(|(node, wait)| fenced_client::Tie {
            node,
            wait: tie_wait(wait),
        }),
        doing: String::new(),
        devices: Vec::new(),
        complaints: Vec::new(),
    }
}

/// The condition that the next victim waits for.
pub(crate) fn wait(wait: fenced_core::Wait) -> Wait {
    match wait {
        fenced_core::Wait::None => Wait::None,
        fenced_core::Wait::Quorum => Wait::Quorum,
        fenced_core::Wait::Messages => Wait::Messages,
        fenced_core::Wait::Delay => Wait::Delay,
        fenced_core::Wait::Fencing => Wait::Fencing,
    }
}

/// The condition that the fencing of the other node of a tie waits for.
pub(crate) fn tie_wait(wait: fenced_core::TieWait) -> fenced_client::TieWait {
    match wait {
        fenced_core::TieWait::Operator => fenced_client::TieWait::Operator,
        fenced_core::TieWait::Delay => fenced_client::TieWait::Delay,
        fenced_core::TieWait::Fencing => fenced_client::TieWait::Fencing,
        fenced_core::TieWait::View => fenced_client::TieWait::View,
    }
}

/// The node, if it is configured.
pub(crate) fn known(node: NodeId, names: &BTreeMap<NodeId, String>) -> Result<NodeId, Refusal> {
    if names.contains_key(&node) {
        return Ok(node);
    }
    let message = format!("node {node} is not in cluster.toml");
    Err(Refusal::new(RefusalKind::NotFound, message))
}

/// Whether a node is kept out until it is unfenced.
pub(crate) fn is_cut_off(node: NodeId, domain: &Domain) -> bool {
    domain.kept_out().any(|kept| kept == (node, None))
}

/// The node, if its storage is off.
pub(crate) fn cut_off(node: NodeId, domain: &Domain) -> Result<NodeId, Refusal> {
    if is_cut_off(node, domain) {
        return Ok(node);
    }
    let message =
        format!("node {node} is not fabric-fenced; `fence_tool ls -n` shows which nodes are");
    Err(Refusal::new(RefusalKind::NotFound, message))
}

/// Why a node that was cut off stays so.
pub(crate) fn still_cut_off(node: NodeId, why: &str) -> Refusal {
    let message = format!(
        "node {node} is still fabric-fenced: {why}; if you have reset it and restored its \
         storage access yourself, use --by-hand"
    );
    Refusal::new(RefusalKind::Busy, message)
}

/// The node, if it is a victim.
pub(crate) fn victim(node: NodeId, domain: &Domain) -> Result<NodeId, Refusal> {
    if domain.victims().any(|(victim, _)| victim == node) {
        return Ok(node);
    }
    let message = format!("node {node} is not a victim; `fence_tool ls -n` lists the victims");
    Err(Refusal::new(RefusalKind::NotFound, message))
}

/// The node, if it is no member.
pub(crate) fn silent(node: NodeId, name: &str, domain: &Domain) -> Result<NodeId, Refusal> {
    if domain.cluster_members().all(|member| member != node) {
        return Ok(node);
    }
    let message = format!(
        "node {node} ({name}) is a running member of the cluster: its locks would be granted to \
         other nodes while it still writes; reset it, or fence it"
    );
    Err(Refusal::new(RefusalKind::Busy, message))
}

/// The node, if it does not answer heartbeats: whatever the operator has seen, a node that runs
/// must not be taken for one that was switched off.
pub(crate) fn stopped(
    node: NodeId,
    name: &str,
    lives: &Result<bool, String>,
) -> Result<NodeId, Refusal> {
    match lives {
        Ok(false) => Ok(node),
        Ok(true) => {
            let message = format!(
                "node {node} ({name}) answers heartbeats, so it is running: its locks would be \
                 granted to other nodes while it still writes; reset it, or fence it"
            );
            Err(Refusal::new(RefusalKind::Busy, message))
        }
        Err(why) => {
            let message = format!("{why}; node {node} ({name}) may still be running");
            Err(Refusal::new(RefusalKind::Busy, message))
        }
    }
}
