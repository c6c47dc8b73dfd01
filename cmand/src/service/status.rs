// SPDX-License-Identifier: GPL-2.0-only
//! Builds the replies to `status` and `nodes`.

use std::collections::BTreeMap;
use std::time::UNIX_EPOCH;

use cluster_rt::config;
use cluster_rt::config::Config;
use cmand_core::Incarnation;
use cmand_core::NodeId;
use cmand_core::Status;
use cmand_core::View;
use cmand_core::changes::Changes;

use super::fencing::Fencing;
use super::groups::Groups;
use super::subscribers::Subscribers;
use crate::convert;

/// The incarnation of each member, and when it joined, in seconds since the epoch.
#[derive(Default)]
pub(super) struct JoinTimes(BTreeMap<NodeId, (Incarnation, u64)>);

impl JoinTimes {
    pub(super) fn handle_view(&mut self, view: &View) {
        let now = UNIX_EPOCH.elapsed().map_or(0, |since| since.as_secs());
        let old = std::mem::take(&mut self.0);
        for member in &view.members {
            let known = old
                .get(&member.node)
                .filter(|it| it.0 == member.incarnation);
            let entry = known.copied().unwrap_or((member.incarnation, now));
            self.0.insert(member.node, entry);
        }
    }
}

pub(super) fn status(
    me: NodeId,
    core: &Status,
    changes: &Changes<Config>,
    subscribers: &Subscribers,
    groups: &Groups,
    fencing: &Fencing,
) -> cmand_client::Status {
    let config = &changes.active().settings;
    let node = config.node(me.0).expect("a running node cannot be removed");
    let reason = &core.reason;
    let reason = match subscribers.why_expelled() {
        Some(expelled) => expelled.to_owned(),
        None if config.fence.enabled && fencing.has_unwatched_tie() && !core.quorate => {
            format!("{reason}; fenced is not running on this node: start it")
        }
        None => reason.clone(),
    };
    let names = |nodes: &[NodeId]| nodes.iter().map(|it| changes.active().name(*it)).collect();
    let counters = core.counters.iter();
    cmand_client::Status {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        protocol: core.protocol,
        protocol_max: cmand_core::protocols::CMAND.max,
        config_version: config.cluster.config_version,
        cluster: config.cluster.name.clone(),
        key: core.key.to_string(),
        node: me,
        name: node.name.clone(),
        address: node.address.to_string(),
        addresses: node.addresses().map(|(_, ip)| ip.to_string()).collect(),
        membership: convert::membership(core.standing),
        view: core.view,
        members: core.members,
        expected_votes: config.cluster.expected_votes,
        total_votes: core.votes,
        node_votes: node.votes,
        quorum: core.quorum,
        quorate: core.quorate,
        reason,
        groups: groups.owners().keys().cloned().collect(),
        clients: subscribers.names(),
        foreign: core.foreign.clone(),
        troubles: Vec::new(),
        longest_pause_ms: core.longest_pause_ms,
        counters: counters.map(|(name, n)| (name.to_string(), *n)).collect(),
        witness: None,
        watchdog: None,
        maintenance: core
            .window
            .as_ref()
            .map(|window| cmand_client::Maintenance {
                nodes: names(&window.nodes),
                left_s: window.left_ms.div_ceil(1000),
            }),
        uninformed: names(&core.uninformed),
    }
}

pub(super) fn nodes(
    me: NodeId,
    core: &Status,
    config: &Config,
    joined: &JoinTimes,
) -> Vec<cmand_client::Node> {
    let describe = |node: &config::Node| {
        let id = NodeId(node.id);
        let known = core.nodes.get(&id)?;
        Some(cmand_client::Node {
            node: id,
            name: node.name.clone(),
            address: node.address.to_string(),
            votes: node.votes,
            member: known.member,
            heard: known.heard,
            expelled: known.is_expelled,
            silent_ms: known.silent_ms,
            longest_silent_ms: known.longest_silent_ms,
            incarnation: known.incarnation,
            joined_view: known.joined_view,
            joined_at: joined.0.get(&id).filter(|_| known.member).map(|it| it.1),
            links: if id == me {
                convert::own_links(node)
            } else {
                convert::links(&known.links)
            },
        })
    };
    config.nodes.iter().filter_map(describe).collect()
}

pub(super) fn round_trips(core: &Status) -> Vec<cmand_client::LinkTimes> {
    let links = core.nodes.iter().flat_map(|(&node, known)| {
        known.links.iter().filter_map(move |link| {
            Some(cmand_client::LinkTimes {
                node,
                link: link.endpoint.link.0,
                round_trips: link.round_trips?,
            })
        })
    });
    links.collect()
}
