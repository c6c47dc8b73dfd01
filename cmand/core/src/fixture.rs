// SPDX-License-Identifier: GPL-2.0-only
//! Inputs and a recording output for the tests of single layers.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use crate::Absent;
use crate::BootId;
use crate::Config;
use crate::Effect;
use crate::Endpoint;
use crate::Incarnation;
use crate::Instant;
use crate::Member;
use crate::NodeConfig;
use crate::NodeId;
use crate::RememberedConfig;
use crate::Ties;
use crate::detector::Detector;
use crate::endpoint::FIRST_LINK;
use crate::endpoint::Origin;
use crate::env::ActiveConfig;
use crate::env::Counters;
use crate::env::Output;
use crate::membership::Constraints;
use crate::membership::Membership;
use crate::transport::Transport;
use crate::wire::Heartbeat;

pub(crate) const START: Instant = Instant(10_000);

pub(crate) fn member(id: u8) -> Member {
    Member {
        node: NodeId(id.into()),
        incarnation: Incarnation(100),
        boot: BootId([id; 16]),
    }
}

pub(crate) fn origin(id: u8) -> Origin {
    let (link, address) = (FIRST_LINK, SocketAddr::from(([10, 0, 0, id], 5405)));
    Origin {
        at: Endpoint { link, address },
        node: member(id).node,
        incarnation: member(id).incarnation,
    }
}

/// The configuration of one of five nodes, with a detection time of one second.
pub(crate) fn config(id: u8) -> ActiveConfig {
    let node = |id| NodeConfig {
        name: format!("n{id}"),
        addresses: [(FIRST_LINK, origin(id).at.address)].into(),
        votes: 1,
        locks_on_link_0: false,
    };
    ActiveConfig::new(Config {
        cluster: "alpha".to_owned(),
        key: vec![7; 32],
        node: member(id).node,
        incarnation: member(id).incarnation,
        boot: member(id).boot,
        nodes: (1..=5).map(|id| (member(id).node, node(id))).collect(),
        priorities: BTreeMap::new(),
        expected_votes: 5,
        ties: Ties::Nobody,
        wait_for_all: false,
        has_fencing: true,
        absent: Absent::default(),
        detection_ms: 1000,
        answer_ms: 10_000,
        is_permissive: false,
        view_floor: 0,
        open: None,
        half: None,
        remembered: RememberedConfig::Nothing,
        seed: 1,
    })
}

/// The heartbeat of a joining node that echoes `echo`.
pub(crate) fn heartbeat(id: u8, echo: Instant) -> Heartbeat {
    let config = config(id);
    let (env, detector) = (config.at(echo), Detector::new(echo));
    let transport = Transport::new(env);
    Heartbeat {
        echo: (config.incarnation, echo.0),
        ..Membership::new(env).heartbeat(detector.peers(env, &transport), Constraints::default())
    }
}

/// Returns the result and the effects of `action`.
pub(crate) fn capture<T>(action: impl FnOnce(&mut Output) -> T) -> (T, Vec<Effect>) {
    let mut effects = Vec::new();
    let result = action(&mut Output::new(&mut effects, &mut Counters::new()));
    (result, effects)
}
