// SPDX-License-Identifier: GPL-2.0-only
//! The initial configuration of a core, and the times that follow from the one configured detection
//! time.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::net::SocketAddr;

use cmand_quorum::Breaker;
use cmand_quorum::Rule;
use cmand_quorum::Ties;
use cmand_view::heartbeats;
use sha2::Digest;
use sha2::Sha256;

use crate::BootId;
use crate::Incarnation;
use crate::LinkId;
use crate::NodeId;
use crate::endpoint::FIRST_LINK;
use crate::open_vote::OpenVote;
use crate::wire::FileSummary;

/// Heartbeats that an overdue peer gets in its last interval before the timeout.
const REMINDERS: u64 = 16;

/// The initial configuration of a core.
#[derive(Debug, Clone)]
pub struct Config {
    /// Name of the cluster; bound into every packet.
    pub cluster: String,
    /// The secret all nodes share.
    pub key: Vec<u8>,
    /// Id of this node; `nodes` has an entry for it.
    pub node: NodeId,
    /// This incarnation of it; no earlier one had the same number.
    pub incarnation: Incarnation,
    /// Boot of the machine this core runs in, as the kernel names it.
    pub boot: BootId,
    /// All nodes of the configuration, this one included.
    pub nodes: BTreeMap<NodeId, NodeConfig>,
    /// Group messages use the working link with the highest priority, then the lowest number.
    /// Unlisted links have priority 1.
    pub priorities: BTreeMap<LinkId, u8>,
    /// Votes of the whole cluster.
    pub expected_votes: u32,
    /// The rule that decides when no part of the cluster has a majority.
    pub ties: Ties,
    /// A cluster begins when all nodes that vote are there, not only a majority.
    pub wait_for_all: bool,
    /// Whether the cluster runs fenced. All nodes must agree, and it never changes in a core.
    pub has_fencing: bool,
    /// See [`LiveConfig::is_permissive`].
    pub is_permissive: bool,
    /// Nodes whose votes are not counted while they are away.
    pub absent: Absent,
    /// A node silent for this long is suspected.
    pub detection_ms: u64,
    /// A daemon or a lock wire of a node that is heard, and silent so long, speaks against it.
    pub answer_ms: u64,
    /// Largest view number an earlier incarnation told by [`crate::Effect::Remember`].
    pub view_floor: u64,
    /// The record of its file that an earlier incarnation stored through the same effect.
    pub remembered: RememberedConfig,
    /// The stored [`crate::StateWrite::half`].
    pub half: Option<u64>,
    /// The stored [`crate::StateWrite::open`].
    pub open: Option<OpenVote>,
    /// Seed of the core's own random numbers; different in every incarnation.
    pub seed: u64,
}

/// Nodes whose votes are not counted until they are back: without them the others need fewer. How
/// that is safe is in [`cmand_quorum`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Absent {
    /// The votes that each of them has once it is back; [`NodeConfig::votes`] is 0 until then.
    pub votes: BTreeMap<NodeId, u32>,
    /// A node that is lost from a view becomes absent after this time; `None` means never.
    pub window_ms: Option<u64>,
}

/// The configuration by which majorities were counted in this node's last quorate view.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RememberedConfig {
    /// This node has never been in a quorate view, or has lost its record of them.
    Nothing,
    /// Digest of the nodes, their votes and the rules for ties.
    Digest(u64),
    /// The stored record is invalid, and is treated like a different configuration.
    Unreadable,
}

/// Which half of a tie asks the witness first. Safety does not depend on it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Priorities {
    /// The fence priority of each node; 0 if it is not listed.
    pub nodes: BTreeMap<NodeId, i64>,
    /// How long a half waits if a voter of the other half outranks all its own. A node that runs
    /// groupd outranks one that does not; otherwise the priority decides.
    pub delay_ms: u64,
}

impl Priorities {
    pub(crate) fn delay_of(&self, half: &[NodeId], rule: &Rule, serving: &BTreeSet<NodeId>) -> u64 {
        let priority = |node| self.nodes.get(&node).copied().unwrap_or(0);
        let of = |node| (serving.contains(&node), priority(node));
        let yields = half.iter().copied().map(of).max() < rule.voters().map(of).max();
        if yields { self.delay_ms } else { 0 }
    }
}

/// A configured node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeConfig {
    /// Name of the node, for logs and messages to users.
    pub name: String,
    /// Where it sends from and receives at, on each of its links. Every two nodes share a link.
    pub addresses: BTreeMap<LinkId, SocketAddr>,
    /// Votes of the node; 0 if it does not count towards quorum.
    pub votes: u32,
    /// Its lock manager uses link 0 only, as the in-tree one does.
    pub locks_on_link_0: bool,
}

impl NodeConfig {
    /// Whether both have an address in common, on any link.
    pub(crate) fn shares_address(&self, other: &Self) -> bool {
        self.addresses
            .values()
            .any(|own| other.addresses.values().any(|it| it == own))
    }
}

/// The part of a configuration that can change while a core runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LiveConfig {
    /// See [`Config::nodes`].
    pub nodes: BTreeMap<NodeId, NodeConfig>,
    /// See [`Config::expected_votes`].
    pub expected_votes: u32,
    /// See [`Config::ties`].
    pub ties: Ties,
    /// See [`Config::wait_for_all`].
    pub wait_for_all: bool,
    /// See [`Config::absent`].
    pub absent: Absent,
    /// See [`Config::priorities`].
    pub priorities: BTreeMap<LinkId, u8>,
    /// See [`Config::detection_ms`].
    pub detection_ms: u64,
    /// See [`Config::answer_ms`].
    pub answer_ms: u64,
    /// The operator's files decide about quorum, as in corosync: no stored state and no other node
    /// keeps a majority down. It excludes fencing; see `docs/internals/corosync-conf.md`.
    pub is_permissive: bool,
}

impl LiveConfig {
    /// Whether both have the same quorum rule. If so, a change applies as soon as it is committed;
    /// otherwise the next view activates it.
    #[must_use]
    pub fn counts_as(&self, other: &Self) -> bool {
        let votes = |live: &Self| -> Vec<(NodeId, u32)> {
            let nodes = live.nodes.iter();
            nodes.map(|(id, node)| (*id, node.votes)).collect()
        };
        let rules = |live: &Self| (live.expected_votes, live.ties.clone(), live.wait_for_all);
        votes(self) == votes(other) && rules(self) == rules(other)
    }
}

impl Config {
    /// This configuration after a change.
    pub(crate) fn with(&self, live: LiveConfig) -> Self {
        let LiveConfig {
            nodes,
            expected_votes,
            ties,
            wait_for_all,
            absent,
            priorities,
            detection_ms,
            answer_ms,
            is_permissive,
        } = live;
        Self {
            nodes,
            expected_votes,
            ties,
            wait_for_all,
            absent,
            priorities,
            detection_ms,
            answer_ms,
            is_permissive,
            ..self.clone()
        }
    }

    /// The nodes of `new` that this configuration does not have at any of their addresses.
    pub(crate) fn unknown_nodes(&self, new: &Self) -> Vec<NodeId> {
        let is_known = |id: &NodeId| {
            self.nodes
                .get(id)
                .is_some_and(|it| it.shares_address(&new.nodes[id]))
        };
        new.nodes
            .keys()
            .copied()
            .filter(|id| !is_known(id))
            .collect()
    }

    /// The nodes of both configurations whose address on link 0 differs.
    pub(crate) fn moved(&self, new: &Self) -> Vec<NodeId> {
        let address = |config: &Self, id| config.nodes[id].addresses.get(&FIRST_LINK).copied();
        let kept = self.nodes.keys().filter(|id| new.nodes.contains_key(id));
        let moved = kept.filter(|id| address(self, *id) != address(new, *id));
        moved.copied().collect()
    }

    /// The nodes of both configurations that switch between the in-tree module and Conclave's.
    pub(crate) fn rewired(&self, new: &Self) -> Vec<NodeId> {
        let is_in_tree = |config: &Self, id| config.nodes[id].locks_on_link_0;
        let kept = self.nodes.keys().filter(|id| new.nodes.contains_key(id));
        let rewired = kept.filter(|id| is_in_tree(self, *id) != is_in_tree(new, *id));
        rewired.copied().collect()
    }

    pub(crate) fn rule(&self) -> Rule {
        Rule {
            nodes: self.nodes.iter().map(|(id, it)| (*id, it.votes)).collect(),
            expected_votes: self.expected_votes,
            ties: self.ties.clone(),
            wait_for_all: self.wait_for_all,
        }
    }

    /// The votes of a majority.
    #[must_use]
    pub fn quorum(&self) -> u32 {
        cmand_quorum::majority(self.expected_votes)
    }

    /// The longest time between two heartbeats.
    #[must_use]
    pub fn interval_ms(&self) -> u64 {
        heartbeats::interval_ms(self.detection_ms, self.nodes.len())
    }

    /// The time between two heartbeats while one is missing.
    #[must_use]
    pub fn short_interval_ms(&self) -> u64 {
        heartbeats::short_interval_ms(self.detection_ms)
    }

    /// See [`heartbeats::missed_ms`].
    pub(crate) fn missed_ms(&self) -> u64 {
        heartbeats::missed_ms(self.detection_ms, self.nodes.len())
    }

    /// See [`heartbeats::stopped_ms`].
    pub(crate) fn stopped_ms(&self) -> u64 {
        heartbeats::stopped_ms(self.detection_ms, self.nodes.len())
    }

    /// A peer that has been silent for this long is overdue: the next regular heartbeat could come
    /// too late to prevent its timeout.
    pub(crate) fn overdue_ms(&self) -> u64 {
        self.detection_ms - self.short_interval_ms()
    }

    /// The time between two heartbeats to an overdue peer.
    pub(crate) fn reminder_ms(&self) -> u64 {
        (self.short_interval_ms() / REMINDERS).max(1)
    }

    /// A lost message is sent again after this time: a few times per heartbeat, long against the
    /// round trip of a local network.
    #[must_use]
    pub fn resend_ms(&self) -> u64 {
        (self.short_interval_ms() / 4).max(1)
    }

    /// A node that is heard and does not answer a proposal for this long is dropped
    /// from it. No shorter than a silent node is waited for: a pause in the middle
    /// of a proposal must not cost more than a pause at any other time.
    #[must_use]
    pub fn round_ms(&self) -> u64 {
        self.detection_ms
    }

    /// Where one node fell silent and another is late, the late one is waited for
    /// this long: to be heard, or to be silent as well.
    #[must_use]
    pub fn late_ms(&self) -> u64 {
        (self.detection_ms / 2).max(1)
    }

    /// A silence this long means that at least two consecutive heartbeats were lost, or one in a
    /// large cluster.
    pub(crate) fn gap_ms(&self) -> u64 {
        (self.interval_ms() * 5 / 2).min(self.late_ms())
    }

    /// Joiners are admitted when the set of them was the same for this long, so
    /// that nodes started together come in one view. The last configured node does not wait.
    #[must_use]
    pub fn settle_ms(&self) -> u64 {
        (self.interval_ms() * 2).min(self.short_interval_ms() * 4)
    }

    /// The name of a node, for texts.
    #[must_use]
    pub fn name(&self, node: NodeId) -> &str {
        self.nodes
            .get(&node)
            .map_or("unknown node", |node| node.name.as_str())
    }

    /// One of so many heartbeats is padded to the size in use, to prove it again; an even
    /// number.
    pub(crate) fn beats_per_proof(&self) -> u64 {
        if self.interval_ms() > self.short_interval_ms() {
            8
        } else {
            2
        }
    }

    /// Datagrams that came are remembered for one to two of these: it holds two padded heartbeats.
    #[must_use]
    pub fn window_ms(&self) -> u64 {
        self.interval_ms() * self.beats_per_proof() * 2
    }

    /// The settings that all nodes must agree on, for comparison with those of another node.
    pub(crate) fn summary(&self) -> FileSummary {
        FileSummary {
            expected_votes: self.expected_votes,
            detection_ms: self.detection_ms,
            nodes: self
                .nodes
                .iter()
                .map(|(id, node)| (*id, node.votes))
                .collect(),
            ties: self.ties.clone(),
            wait_for_all: self.wait_for_all,
            has_fencing: self.has_fencing,
        }
    }

    /// A digest of the settings by which majorities are counted. A change of links, times or
    /// `has_fencing` does not affect it.
    pub(crate) fn majorities(&self) -> u64 {
        let timeless = Self {
            detection_ms: 0,
            has_fencing: true,
            ..self.clone()
        };
        timeless.digest()
    }

    /// A digest of the settings that all nodes must share for two majorities to overlap. Links and
    /// addresses are left out: a link that one file has and another has not, or has elsewhere, is
    /// dead and reported, and a cluster gets a second link node by node.
    pub(crate) fn digest(&self) -> u64 {
        let mut hash = Sha256::new();
        hash.update(self.expected_votes.to_le_bytes());
        hash.update(self.detection_ms.to_le_bytes());
        for (id, node) in &self.nodes {
            hash.update(id.0.to_le_bytes());
            hash.update(node.votes.to_le_bytes());
        }
        // Left out where nothing is set, so that a file means the same to versions that did not
        // know these rules.
        if self.wait_for_all {
            hash.update(b"wait_for_all");
        }
        if !self.has_fencing {
            hash.update(b"no fencing");
        }
        match &self.ties {
            Ties::Nobody => {}
            Ties::Fencing => hash.update(b"two_node"),
            Ties::Witness(id) => {
                hash.update(b"witness");
                hash.update(id.to_le_bytes());
            }
            Ties::Breaker(Breaker::Lowest) => hash.update(b"lowest"),
            Ties::Breaker(Breaker::Highest) => hash.update(b"highest"),
            Ties::Breaker(Breaker::FirstOf(nodes)) => {
                hash.update(b"first of");
                for node in nodes {
                    hash.update(node.0.to_le_bytes());
                }
            }
        }
        let hash = hash.finalize();
        hash.first_chunk::<8>()
            .map_or(0, |bytes| u64::from_le_bytes(*bytes))
    }
}
