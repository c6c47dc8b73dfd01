// SPDX-License-Identifier: GPL-2.0-only
//! Between the words of the control sockets and those of the core. Pure.

use std::collections::BTreeMap;

use fence_agent::Progress;
use fenced_client::How;
use fenced_client::Node;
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
            cut_off: domain.is_cut_off(node),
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
        unfenceable: Vec::new(),
        last_failed: None,
        switched_off: Vec::new(),
        wrong_plugs: Vec::new(),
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
