// SPDX-License-Identifier: GPL-2.0-only
//! Configurations for tests.

use std::collections::BTreeMap;

use crate::Absent;
use crate::LiveConfig;
use crate::NodeConfig;
use crate::NodeId;
use crate::Ties;

use super::cluster::ANSWER_MS;
use super::cluster::DETECTION_MS;
use super::cluster::endpoint;

/// A file with these votes of these nodes.
pub(super) fn file(votes: &[(u32, u32)], ties: Ties) -> LiveConfig {
    let nodes = votes.iter().map(|(node, votes)| {
        let node = NodeId(*node);
        let at = endpoint(node, crate::LinkId(0));
        let config = NodeConfig {
            name: format!("n{node}"),
            addresses: BTreeMap::from([(at.link, at.address)]),
            votes: *votes,
            locks_on_link_0: false,
        };
        (node, config)
    });
    LiveConfig {
        nodes: nodes.collect(),
        expected_votes: votes.iter().map(|(_, votes)| votes).sum(),
        ties,
        wait_for_all: false,
        absent: Absent::default(),
        priorities: BTreeMap::new(),
        detection_ms: DETECTION_MS,
        answer_ms: ANSWER_MS,
        is_permissive: false,
    }
}

/// Two nodes with as many votes each go on alone by fencing.
pub(super) fn ties(votes: impl Iterator<Item = u32>) -> Ties {
    let voters: Vec<u32> = votes.filter(|votes| *votes > 0).collect();
    match voters[..] {
        [one, two] if one == two => Ties::Fencing,
        _ => Ties::Nobody,
    }
}

/// The same file with the votes of a node counted, or not.
pub(super) fn counting(mut file: LiveConfig, node: NodeId, counts: bool) -> LiveConfig {
    let config = file.nodes.get_mut(&node).unwrap();
    if counts {
        config.votes = file.absent.votes.remove(&node).unwrap();
    } else {
        let votes = std::mem::take(&mut config.votes);
        file.absent.votes.insert(node, votes);
    }
    let votes = file.nodes.values().map(|node| node.votes);
    file.expected_votes = votes.clone().sum();
    file.ties = ties(votes);
    file
}
