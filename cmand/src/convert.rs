// SPDX-License-Identifier: GPL-2.0-only
//! Between the types of the core and those on the control socket.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use cluster_rt::config;
use cluster_rt::config::Config;
use cmand_client as client;
use cmand_client::Refusal;
use cmand_client::RefusalKind;
use cmand_core as core;

use crate::identity::Identity;
use crate::memory::Memory;

pub(crate) fn core_config(
    config: &Config,
    node: &config::Node,
    key: Vec<u8>,
    identity: &Identity,
    memory: &Memory,
) -> core::Config {
    let core::LiveConfig {
        nodes,
        expected_votes,
        ties,
        wait_for_all,
        absent,
        priorities,
        detection_ms,
        answer_ms,
        is_permissive,
    } = live_config(config);
    core::Config {
        priorities,
        has_fencing: config.fence.enabled,
        cluster: config.cluster.name.clone(),
        key,
        node: core::NodeId(node.id),
        incarnation: identity.incarnation,
        boot: identity.boot,
        nodes,
        expected_votes,
        ties,
        wait_for_all,
        absent,
        detection_ms,
        answer_ms,
        is_permissive,
        view_floor: memory.view_floor(),
        open: memory.open_vote(),
        remembered: memory.config(),
        half: memory.half(),
        seed: identity.seed,
    }
}

/// Whether a new cluster fences every absent node.
pub(crate) fn has_startup_fencing(config: &Config) -> bool {
    let fence = &config.fence;
    let is_skipped = |node: &config::Node| fence.skip_undefined && !config.has_fence_method(node);
    fence.enabled && !fence.clean_start && !config.nodes.iter().any(is_skipped)
}

/// Where a node is, on all its links.
pub(crate) fn endpoints(node: &config::Node, port: u16) -> Vec<core::Endpoint> {
    let addresses = node.addresses();
    let endpoints = addresses.map(|(link, address)| core::Endpoint {
        link: core::LinkId(link),
        address: SocketAddr::new(address, port),
    });
    endpoints.collect()
}

/// The endpoints of the local node.
pub(crate) fn own_endpoints(config: &Config, me: core::NodeId) -> Vec<core::Endpoint> {
    let node = config.node(me.0).expect("a running node cannot be removed");
    endpoints(node, config.cluster.port)
}

/// The part of the configuration that a core can take while it runs.
pub(crate) fn live_config(config: &Config) -> core::LiveConfig {
    let nodes = config.nodes.iter().map(|node| {
        let endpoints = endpoints(node, config.cluster.port).into_iter();
        let config = core::NodeConfig {
            name: node.name.clone(),
            addresses: endpoints.map(|at| (at.link, at.address)).collect(),
            votes: node.votes,
            locks_on_link_0: node.wire == config::Wire::InTree,
        };
        (core::NodeId(node.id), config)
    });
    core::LiveConfig {
        nodes: nodes.collect(),
        expected_votes: config.cluster.expected_votes,
        ties: config.quorum.ties(),
        wait_for_all: config.quorum.wait_for_all,
        absent: absent(&config.quorum),
        priorities: priorities(config),
        detection_ms: u64::from(config.cluster.detection_ms),
        answer_ms: u64::from(config.cluster.answer_ms),
        is_permissive: config.is_permissive(),
    }
}

fn absent(quorum: &config::Quorum) -> core::Absent {
    let votes = quorum.absent.iter();
    let window_s = quorum.last_man_standing_s;
    core::Absent {
        votes: votes
            .map(|(id, votes)| (core::NodeId(*id), *votes))
            .collect(),
        window_ms: window_s.map(|window| u64::from(window) * 1000),
    }
}

fn priorities(config: &Config) -> BTreeMap<core::LinkId, u8> {
    let links = config.links.iter();
    links
        .map(|(link, priority)| (core::LinkId(*link), *priority))
        .collect()
}

/// Which half of a tie asks the witness first.
pub(crate) fn fence_priorities(config: &Config) -> core::Priorities {
    let nodes = config.nodes.iter();
    core::Priorities {
        nodes: nodes
            .map(|node| (core::NodeId(node.id), node.fence_priority.into()))
            .collect(),
        delay_ms: config.rank_delay_ms().into(),
    }
}

pub(crate) fn witness_request(petition: &core::Petition) -> witness_core::Request {
    witness_core::Request {
        number: petition.view.number,
        tag: petition.view.tag,
        nodes: petition.nodes.clone(),
    }
}

pub(crate) fn membership(standing: core::Standing) -> client::Membership {
    match standing {
        core::Standing::Joining | core::Standing::Refused => client::Membership::Joining,
        core::Standing::Member => client::Membership::Member,
        core::Standing::Leaving | core::Standing::Going { .. } | core::Standing::Left => {
            client::Membership::Leaving
        }
        core::Standing::Expelled => client::Membership::Expelled,
    }
}

/// The links between a node and this one.
pub(crate) fn links(links: &[core::LinkStatus]) -> Vec<client::Link> {
    let link = |link: &core::LinkStatus| client::Link {
        link: link.endpoint.link.0,
        address: link.endpoint.address.ip().to_string(),
        state: match link.state {
            core::LinkState::Up => client::LinkState::Up,
            core::LinkState::Unsteady => client::LinkState::Unsteady,
            core::LinkState::Mute => client::LinkState::Mute,
            core::LinkState::Deaf => client::LinkState::Deaf,
            core::LinkState::Down => client::LinkState::Down,
        },
        used: link.used,
        silent_ms: link.silent_ms,
    };
    links.iter().map(link).collect()
}

/// The addresses of this node.
pub(crate) fn own_links(node: &config::Node) -> Vec<client::Link> {
    let own = |(link, address): (u8, std::net::IpAddr)| client::Link {
        link,
        address: address.to_string(),
        state: client::LinkState::Own,
        used: false,
        silent_ms: None,
    };
    node.addresses().map(own).collect()
}

pub(crate) fn refusal(error: &core::RequestError) -> Refusal {
    let kind = match error {
        core::RequestError::GroupName
        | core::RequestError::PayloadLength
        | core::RequestError::Window(_) => RefusalKind::Invalid,
        core::RequestError::NotMember => RefusalKind::NotFound,
        core::RequestError::AlreadyMember
        | core::RequestError::Full
        | core::RequestError::TooManyGroups
        | core::RequestError::Ended
        | core::RequestError::NotStarted
        | core::RequestError::Armed(_)
        | core::RequestError::GroupsJoined => RefusalKind::Busy,
    };
    Refusal::new(kind, error.to_string())
}
