// SPDX-License-Identifier: GPL-2.0-only
//! The part of a configuration that `corosync.conf` can express.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::Config;
use super::LINK_PRIORITY;
use super::TieBreaker;

/// The nodes, links, votes and failure detection of a cluster. Absent nodes have their full votes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Layout {
    /// The cluster's name.
    pub name: String,
    /// The UDP port.
    pub port: u16,
    /// The failure detection timeout.
    pub detection_ms: u32,
    /// The nodes by id.
    pub nodes: BTreeMap<u32, Listed>,
    /// The link priorities that are not the default.
    pub priorities: BTreeMap<u8, u8>,
    /// The expected votes beyond those of the nodes.
    pub spare_votes: u32,
    /// `two_node`, unless `last_man_standing` implies it.
    pub two_node: bool,
    /// `auto_tie_breaker` and its node.
    pub tie_breaker: Option<TieBreaker>,
    /// `wait_for_all`, also if `last_man_standing` implies it.
    pub wait_for_all: bool,
    /// `last_man_standing` and its window.
    pub last_man_standing_s: Option<u32>,
}

/// A node of a [`Layout`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed {
    /// Its name.
    pub name: String,
    /// Its address on each link.
    pub addresses: BTreeMap<u8, IpAddr>,
    /// Its votes.
    pub votes: u32,
}

impl Layout {
    /// The layout of a configuration.
    #[must_use]
    pub fn of(config: &Config) -> Self {
        let (cluster, quorum) = (&config.cluster, &config.quorum);
        let nodes = config.nodes.iter().map(|node| {
            let listed = Listed {
                name: node.name.clone(),
                addresses: node.addresses().collect(),
                votes: *quorum.absent.get(&node.id).unwrap_or(&node.votes),
            };
            (node.id, listed)
        });
        let counted: u32 = config.nodes.iter().map(|node| node.votes).sum();
        let mut priorities = config.links.clone();
        priorities.retain(|_, priority| *priority != LINK_PRIORITY);
        Self {
            name: cluster.name.clone(),
            port: cluster.port,
            detection_ms: cluster.detection_ms,
            nodes: nodes.collect(),
            priorities,
            spare_votes: cluster.expected_votes.saturating_sub(counted),
            two_node: quorum.fences_ties && quorum.last_man_standing_s.is_none(),
            tie_breaker: quorum.tie_breaker.clone(),
            wait_for_all: quorum.wait_for_all,
            last_man_standing_s: quorum.last_man_standing_s,
        }
    }

    /// `expected_votes`, if it is not the sum of the nodes' votes.
    #[must_use]
    pub fn expected_votes(&self) -> Option<u32> {
        let listed: u32 = self.nodes.values().map(|node| node.votes).sum();
        (self.spare_votes > 0).then_some(listed + self.spare_votes)
    }

    /// Whether the votes allow `two_node`.
    #[must_use]
    pub fn is_pair(&self) -> bool {
        let votes = self.nodes.values().map(|node| node.votes);
        let votes = Vec::from_iter(votes.filter(|votes| *votes > 0));
        self.spare_votes == 0 && matches!(votes[..], [one, other] if one == other)
    }
}
