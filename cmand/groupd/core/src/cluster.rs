// SPDX-License-Identifier: GPL-2.0-only
//! What the shell reports about the configuration and the network.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::PathBuf;

use crate::NodeId;

/// The part of the active configuration that groupd uses; see `cluster.toml(5)`.
#[derive(Debug, Clone, Default)]
pub struct Cluster {
    /// The cluster's name.
    pub name: String,
    /// The version of the configuration.
    pub config_version: u32,
    /// All configured nodes.
    pub nodes: BTreeMap<NodeId, Node>,
    /// A quorum is more than half of these votes.
    pub expected_votes: u32,
    /// The votes that absent nodes get back once they are members.
    pub absent: BTreeMap<NodeId, u32>,
    /// Two nodes vote, and fencing decides between them.
    pub two_node: bool,
    /// A witness lets half of the votes continue.
    pub has_witness: bool,
    /// Nodes are fenced by their watchdogs.
    pub has_watchdog: bool,
    /// The first quorum needs all nodes.
    pub wait_for_all: bool,
    /// The expected votes shrink with the cluster.
    pub last_man_standing: bool,
    /// The half with a certain node continues.
    pub auto_tie_breaker: bool,
    /// cmand's failure detection time.
    pub detection_ms: u32,
    /// The part of that time which stands for corosync's `consensus`.
    pub consensus_ms: u32,
    /// How long a loss of quorum is hidden from clients.
    pub hold_ms: u32,
    /// Report both nodes of a tie as quorate.
    pub tie_is_quorate: bool,
    /// Whether the cluster runs fenced.
    pub has_fenced: bool,
    /// Whether `corosync.conf` alone decides about nodes and votes.
    pub is_permissive: bool,
    /// The Unix group whose members may use [`crate::programs`].
    pub socket_group: Option<String>,
    /// The path of the cluster key.
    pub key_file: PathBuf,
}

impl Cluster {
    /// The total votes of these nodes.
    pub(crate) fn votes(&self, nodes: &[NodeId]) -> u32 {
        let known = nodes.iter().filter_map(|node| self.nodes.get(node));
        known.map(|node| node.votes).sum()
    }

    /// The names of the enabled votequorum options.
    pub(crate) fn quorum_options(&self) -> impl Iterator<Item = &'static str> {
        let options = [
            ("two_node", self.two_node),
            ("wait_for_all", self.wait_for_all),
            ("last_man_standing", self.last_man_standing),
            ("auto_tie_breaker", self.auto_tie_breaker),
        ];
        options
            .into_iter()
            .filter_map(|(name, is_set)| is_set.then_some(name))
    }
}

/// A configured node.
#[derive(Debug, Clone, Default)]
pub struct Node {
    /// Its name, which Pacemaker uses too.
    pub name: String,
    /// Its votes.
    pub votes: u32,
    /// Its address on each link.
    pub addresses: BTreeMap<u8, IpAddr>,
}

/// The reachable nodes, each with the links that work in both directions.
pub type Reachability = BTreeMap<NodeId, BTreeSet<u8>>;

/// What this node's files in `/etc/corosync` contribute.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LocalFiles {
    /// Users that may connect.
    pub uids: BTreeSet<u32>,
    /// Groups that may connect.
    pub gids: BTreeSet<u32>,
    /// Why some of the files' content is not in effect.
    pub error: Option<String>,
}
