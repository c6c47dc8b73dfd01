// SPDX-License-Identifier: GPL-2.0-only
//! The ways to resolve a tie.

use crate::NodeId;

/// What decides when a partition has exactly half of the expected votes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Ties {
    /// Neither half is quorate.
    #[default]
    Nobody,
    /// One voter continues once the other is fenced. Safe only if exactly two nodes vote.
    Fencing,
    /// The half with the tie-breaker node continues.
    Breaker(Breaker),
    /// The half that the witness with this identity names continues.
    Witness(u128),
}

impl std::fmt::Display for Ties {
    /// In the words of the configuration file.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Nobody => f.write_str("neither two_node nor auto_tie_breaker"),
            Self::Fencing => f.write_str("two_node"),
            Self::Witness(id) => write!(f, "the witness {id:032x}"),
            Self::Breaker(Breaker::Lowest) => f.write_str("auto_tie_breaker with the lowest node"),
            Self::Breaker(Breaker::Highest) => {
                f.write_str("auto_tie_breaker with the highest node")
            }
            Self::Breaker(Breaker::FirstOf(nodes)) => {
                let nodes: Vec<String> = nodes.iter().map(ToString::to_string).collect();
                write!(f, "auto_tie_breaker with the first of {}", nodes.join(", "))
            }
        }
    }
}

/// How the tie-breaker is chosen among the voters of the previous view.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Breaker {
    /// The lowest id.
    Lowest,
    /// The highest id.
    Highest,
    /// The first node of this list that is such a voter. The list is never empty.
    FirstOf(Vec<NodeId>),
}

impl Breaker {
    pub(crate) fn choose(&self, voters: impl Iterator<Item = NodeId> + Clone) -> Option<NodeId> {
        match self {
            Self::Lowest => voters.min(),
            Self::Highest => voters.max(),
            Self::FirstOf(nodes) => {
                let mut nodes = nodes.iter().copied();
                nodes.find(|node| voters.clone().any(|voter| voter == *node))
            }
        }
    }
}
