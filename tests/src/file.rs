// SPDX-License-Identifier: GPL-2.0-only
//! The cluster's configuration file, as far as votes and timers go: what a seed chooses at first,
//! and what its operator changes later. Only files that cmand's reader accepts are made.

use std::collections::{BTreeMap, BTreeSet};

use cmand_core::{Breaker, NodeId, Ties};
use kit::Random;

/// After this silence a node is suspected, unless another file is pushed, ms.
pub(crate) const DETECTION_MS: u64 = 1_000;

/// After this silence of a daemon or a lock wire a node that is heard goes, at least, ms.
pub(crate) const ANSWER_MS: u64 = 10_000;

/// One version of the file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct File {
    /// Every change raises this number.
    pub(crate) version: u32,
    /// The votes of each node while it is not absent.
    pub(crate) votes: BTreeMap<NodeId, u32>,
    /// Nodes whose votes are not counted until they are back.
    pub(crate) absent: BTreeSet<NodeId>,
    /// Votes that are expected beyond those of the nodes.
    pub(crate) spare_votes: u32,
    /// One of two nodes goes on when the other is fenced.
    pub(crate) two_node: bool,
    /// The node that `auto_tie_breaker` names.
    pub(crate) breaker: Option<Breaker>,
    /// The identity of the quorum witness.
    pub(crate) witness: Option<u128>,
    /// A cluster begins only with all nodes that vote.
    pub(crate) wait_for_all: bool,
    /// The window of `last_man_standing`, ms.
    pub(crate) window_ms: Option<u64>,
    /// After this silence a node is suspected, ms.
    pub(crate) detection_ms: u64,
    /// After this silence of a daemon or a lock wire a node that is heard goes, ms.
    pub(crate) answer_ms: u64,
}

impl File {
    /// A file with one vote for each node.
    #[must_use]
    pub(crate) fn plain(nodes: u32, two_node: bool) -> Self {
        Self {
            version: 1,
            votes: (1..=nodes).map(|node| (NodeId(node), 1)).collect(),
            absent: BTreeSet::new(),
            spare_votes: 0,
            two_node,
            breaker: None,
            witness: None,
            wait_for_all: false,
            window_ms: None,
            detection_ms: DETECTION_MS,
            answer_ms: ANSWER_MS,
        }
    }

    /// A file with any votes and options. `may_change`: `last_man_standing` is one of them.
    pub(crate) fn any(random: &mut Random, nodes: u32, may_change: bool) -> Self {
        loop {
            let mut file = Self::plain(nodes, false);
            if random.percent(50) {
                for votes in file.votes.values_mut() {
                    *votes = random.pick(&[0, 1, 1, 1, 2, 3]).unwrap_or(1);
                }
            }
            file.wait_for_all = random.percent(30);
            if may_change && random.percent(50) {
                file.window_ms = Some(random.within(1, 3) * 1_000);
                file.wait_for_all = true;
            } else if random.percent(70) {
                file.breaker = Some(file.any_breaker(random));
                // An odd count has no ties.
                let odd = file.expected_votes() % 2;
                let node = file.any_node(random);
                *file.votes.entry(node).or_default() += odd;
            } else {
                file.two_node = file.has_two_equal_voters();
            }
            if file.is_valid() {
                return file;
            }
        }
    }

    /// The next version, with one change by an operator. The members may refuse it.
    #[must_use]
    pub(crate) fn edited(&self, random: &mut Random) -> Self {
        loop {
            let mut file = self.next();
            match random.below(10) {
                0..=3 => {
                    let node = file.any_node(random);
                    file.votes.insert(node, random.below(3) as u32);
                }
                4 => file.spare_votes = 1 - file.spare_votes,
                5 => file.breaker = random.percent(70).then(|| file.any_breaker(random)),
                6 => file.wait_for_all = !file.wait_for_all,
                7 => file.answer_ms = ANSWER_MS + random.below(3) * 2_000,
                _ => file.detection_ms = random.pick(&[800, 1_000, 1_600]).unwrap_or(1_000),
            }
            file.two_node &= file.has_two_equal_voters() && file.breaker.is_none();
            if file.is_valid() && file != self.next() {
                return file;
            }
        }
    }

    /// The next version, in which the witness is added, replaced or removed.
    #[must_use]
    pub(crate) fn edited_ties(&self, random: &mut Random) -> Self {
        loop {
            let mut file = self.next();
            file.witness = random.percent(75).then(|| random.below(3).into());
            file.two_node = file.witness.is_none() && file.has_two_equal_voters();
            file.breaker = None;
            if file.is_valid() && file != self.next() {
                return file;
            }
        }
    }

    /// The next version, with the votes of a node counted again or no longer.
    #[must_use]
    pub(crate) fn counting(&self, node: NodeId, counts: bool) -> Self {
        let mut file = self.next();
        if counts {
            file.absent.remove(&node);
        } else {
            file.absent.insert(node);
        }
        file
    }

    fn next(&self) -> Self {
        let version = self.version + 1;
        Self {
            version,
            ..self.clone()
        }
    }

    fn any_node(&self, random: &mut Random) -> NodeId {
        NodeId(random.within(1, self.votes.len() as u64) as u32)
    }

    fn any_breaker(&self, random: &mut Random) -> Breaker {
        match random.below(3) {
            0 => Breaker::Lowest,
            1 => Breaker::Highest,
            _ => {
                let mut nodes = vec![self.any_node(random), self.any_node(random)];
                nodes.dedup();
                Breaker::FirstOf(nodes)
            }
        }
    }

    /// Whether cmand's reader accepts the file, and all nodes together can act by it.
    fn is_valid(&self) -> bool {
        let has_votes = |node: &NodeId| self.votes[node] > 0;
        let names_voters = match &self.breaker {
            Some(Breaker::FirstOf(nodes)) => nodes.iter().all(has_votes),
            Some(Breaker::Lowest | Breaker::Highest) | None => true,
        };
        let may_lower = self.wait_for_all && self.breaker.is_none();
        names_voters
            && (self.witness.is_none() || self.breaker.is_none())
            && self.absent.iter().all(has_votes)
            && (self.window_ms.is_none() || may_lower)
            && self.is_majority(self.voters())
    }

    /// The votes of a node that count now.
    #[must_use]
    pub(crate) fn votes_of(&self, node: NodeId) -> u32 {
        let votes = self.votes.get(&node).copied().unwrap_or(0);
        votes * u32::from(!self.absent.contains(&node))
    }

    /// The votes of these nodes that count now.
    pub(crate) fn sum(&self, nodes: impl Iterator<Item = NodeId>) -> u32 {
        nodes.map(|node| self.votes_of(node)).sum()
    }

    /// The nodes whose votes count now.
    pub(crate) fn voters(&self) -> impl Iterator<Item = NodeId> {
        let nodes = self.votes.keys().copied();
        nodes.filter(|node| self.votes_of(*node) > 0)
    }

    /// The votes of the whole cluster.
    #[must_use]
    pub(crate) fn expected_votes(&self) -> u32 {
        self.sum(self.voters()) + self.spare_votes
    }

    /// Whether these nodes have more than half of the expected votes.
    pub(crate) fn is_majority(&self, nodes: impl Iterator<Item = NodeId>) -> bool {
        self.sum(nodes) * 2 > self.expected_votes()
    }

    fn has_two_equal_voters(&self) -> bool {
        let votes: Vec<u32> = self.voters().map(|node| self.votes_of(node)).collect();
        matches!(votes[..], [one, two] if one == two && self.spare_votes == 0)
    }

    /// The rule for ties that follows from the options.
    #[must_use]
    pub(crate) fn ties(&self) -> Ties {
        let fences = self.two_node || self.window_ms.is_some();
        match &self.breaker {
            Some(breaker) => Ties::Breaker(breaker.clone()),
            None if fences && self.has_two_equal_voters() => Ties::Fencing,
            None => self.witness.map_or(Ties::Nobody, Ties::Witness),
        }
    }
}
