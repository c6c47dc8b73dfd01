// SPDX-License-Identifier: GPL-2.0-only
//! The quorum rule of one configuration. The crate documentation has the safety argument.

use std::collections::BTreeMap;

use crate::Ground;
use crate::NodeId;
use crate::Proposal;
use crate::Role;
use crate::Role::Failed;
use crate::Role::Fenced;
use crate::Role::Joins;
use crate::Role::Left;
use crate::Role::Stays;
use crate::Ties;

/// The smallest number of votes that is more than half of `expected_votes`.
#[must_use]
pub fn majority(expected_votes: u32) -> u32 {
    expected_votes / 2 + 1
}

/// The settings that determine quorum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rule {
    /// The votes of each node. Unlisted nodes have none.
    pub nodes: BTreeMap<NodeId, u32>,
    /// The votes of the whole cluster: at least the sum of `nodes`.
    pub expected_votes: u32,
    /// What resolves a tie.
    pub ties: Ties,
    /// The first view needs all voters, not only a majority.
    pub wait_for_all: bool,
}

impl Rule {
    /// The votes of a majority.
    #[must_use]
    pub fn quorum(&self) -> u32 {
        majority(self.expected_votes)
    }

    /// The total votes of these distinct nodes.
    pub fn votes(&self, nodes: impl IntoIterator<Item = NodeId>) -> u32 {
        let nodes = nodes.into_iter();
        nodes.filter_map(|node| self.nodes.get(&node)).sum()
    }

    /// Whether these distinct nodes have a majority.
    pub fn is_majority(&self, nodes: impl IntoIterator<Item = NodeId>) -> bool {
        self.votes(nodes) >= self.quorum()
    }

    /// Whether these distinct nodes have at least half of the votes, as every quorate view has.
    pub fn has_half(&self, nodes: impl IntoIterator<Item = NodeId>) -> bool {
        self.votes(nodes) >= self.half()
    }

    fn half(&self) -> u32 {
        self.expected_votes.div_ceil(2)
    }

    /// Whether a node has votes.
    #[must_use]
    pub fn is_voter(&self, node: NodeId) -> bool {
        self.votes([node]) > 0
    }

    /// The nodes that have votes, by ascending id.
    pub fn voters(&self) -> impl Iterator<Item = NodeId> {
        let nodes = self.nodes.iter().filter(|(_, votes)| **votes > 0);
        nodes.map(|(node, _)| *node)
    }

    /// The votes that a member must reach to act in a quorate view with these members.
    pub fn votes_to_act(&self, members: impl IntoIterator<Item = NodeId>) -> u32 {
        self.votes(members).min(self.quorum())
    }

    /// Why the proposed view is legal, or `None` if it is not.
    #[must_use]
    pub fn decide(&self, proposal: &Proposal) -> Option<Ground> {
        let members = || proposal.with(&[Stays, Joins]);
        let votes = self.votes(members());
        if votes >= self.quorum() {
            let waits = proposal.is_first && self.wait_for_all && !proposal.skips_wait;
            let is_complete = !waits || self.all_voters(proposal, &[Stays, Joins]);
            return is_complete.then_some(Ground::Majority);
        }
        let is_tie = votes > 0 && votes == self.half();
        if is_tie
            && (proposal.is_first || proposal.follows_quorate)
            && let Some(ground) = self.resolve_tie(proposal)
        {
            return Some(ground);
        }
        if proposal.resumes && self.may_resume(proposal) {
            return Some(Ground::Resumed);
        }
        let only_leaves = proposal.with(&[Fenced, Failed]).next().is_none();
        (!proposal.is_first && only_leaves && members().next().is_some()).then_some(Ground::Leaves)
    }

    /// Whether these distinct nodes are a half that can regain quorum after restarts. One of two
    /// voters cannot, because an operator may have started the other one alone.
    pub fn is_site(&self, nodes: impl IntoIterator<Item = NodeId>) -> bool {
        self.is_chosen_half(nodes) && self.voters().count() > 2
    }

    /// Whether these distinct nodes are a half that a witness or a tie-breaker can choose.
    pub fn is_chosen_half(&self, nodes: impl IntoIterator<Item = NodeId>) -> bool {
        matches!(self.ties, Ties::Witness(_) | Ties::Breaker(_))
            && self.expected_votes.is_multiple_of(2)
            && self.votes(nodes) == self.half()
    }

    fn may_resume(&self, proposal: &Proposal) -> bool {
        let has_voter = |role| proposal.with(&[role]).any(|node| self.is_voter(node));
        // While the whole half was down, an operator may have removed it from the others' rule.
        let is_continuous = has_voter(Stays) || proposal.is_first && proposal.skips_wait;
        self.is_chosen_half(proposal.with(&[Stays, Joins])) && has_voter(Joins) && is_continuous
    }

    fn resolve_tie(&self, proposal: &Proposal) -> Option<Ground> {
        let voters = |roles| proposal.with(roles).filter(|node| self.is_voter(*node));
        let no_voter = |roles| voters(roles).next().is_none();
        match (&self.ties, proposal.is_first) {
            (Ties::Nobody, _) | (Ties::Breaker(_), true) => None,
            (Ties::Witness(_), true) if self.voters().count() != 2 => None,
            (Ties::Fencing | Ties::Witness(_), true) => self
                .all_voters(proposal, &[Stays, Joins, Fenced])
                .then_some(Ground::Fencing),
            (Ties::Fencing, false) => no_voter(&[Joins, Failed]).then_some(Ground::Fencing),
            (Ties::Breaker(breaker), false) => {
                let breaker = breaker.choose(voters(&[Stays, Left, Fenced, Failed]))?;
                let stays = proposal.nodes.contains(&(breaker, Stays));
                (stays && no_voter(&[Joins])).then_some(Ground::Breaker)
            }
            (Ties::Witness(_), false) => {
                // A fenced voter may have asked the witness before it was fenced.
                let ground = if self.has_half(voters(&[Fenced, Failed])) {
                    Ground::Witness
                } else {
                    Ground::Unopposed
                };
                no_voter(&[Joins]).then_some(ground)
            }
        }
    }

    /// Whether these distinct nodes intersect every set that can decide a first view by a majority,
    /// or the successor of a view with the members `base`. If none of them has voted on a later
    /// view, no such view exists.
    #[must_use]
    pub fn is_conclusive(&self, nodes: &[NodeId], base: &[NodeId]) -> bool {
        let others = self.voters().filter(|node| !nodes.contains(node));
        let others = others.map(|node| (node, if base.contains(&node) { Stays } else { Joins }));
        let fenced = base.iter().filter(|node| nodes.contains(node));
        let rival = Proposal {
            resumes: !fenced.clone().any(|node| self.is_voter(*node)),
            ..Proposal::successor(others.chain(fenced.map(|node| (*node, Fenced))))
        };
        !self.decide(&rival).is_some_and(Ground::is_quorate)
    }

    /// Whether every configured voter has one of these roles.
    fn all_voters(&self, proposal: &Proposal, roles: &[Role]) -> bool {
        let mut voters = self.voters();
        voters.all(|voter| proposal.with(roles).any(|node| node == voter))
    }

    /// Checks that every majority by this rule intersects every set that can decide by `new`.
    /// The check is conservative: it may reject a safe change of weighted votes.
    ///
    /// # Errors
    /// [`ChangeError::TooManyVotes`], [`ChangeError::TieBreaker`] or [`ChangeError::Witness`].
    pub fn overlaps(&self, new: &Self) -> Result<(), ChangeError> {
        // Two disjoint sets together have at most the larger of each node's two vote counts.
        let gains = new.nodes.iter();
        let gains = gains.map(|(node, votes)| votes.saturating_sub(self.votes([*node])));
        let total = self.nodes.values().copied().chain(gains).sum();
        let to_decide = match new.ties {
            Ties::Breaker(_) | Ties::Witness(_) => new.half(),
            // A fenced voter cannot be part of an old majority either.
            Ties::Fencing | Ties::Nobody => new.quorum(),
        };
        if self.quorum() + to_decide > total {
            Ok(())
        } else if self.quorum() + new.quorum() <= total {
            Err(ChangeError::TooManyVotes)
        } else if matches!(new.ties, Ties::Witness(_)) {
            Err(ChangeError::Witness)
        } else {
            Err(ChangeError::TieBreaker)
        }
    }

    /// Whether `new` only takes votes from other nodes, and so gives the members a majority.
    fn only_drops_votes(&self, new: &Self, members: &[NodeId]) -> bool {
        members
            .iter()
            .all(|it| new.votes([*it]) == self.votes([*it]))
            && new
                .nodes
                .iter()
                .all(|(node, votes)| *votes <= self.votes([*node]))
            && new.is_majority(members.iter().copied())
    }

    /// Checks that a quorate view with these members can switch from this rule to `new`.
    ///
    /// # Errors
    /// The first condition that does not hold.
    pub fn check_change(&self, new: &Self, members: &[NodeId]) -> Result<(), ChangeError> {
        let members = || members.iter().copied();
        if self.is_chosen_half(members()) && self.only_drops_votes(new, &Vec::from_iter(members()))
        {
            return Ok(());
        }
        if !self.is_majority(members()) {
            return Err(ChangeError::NoMajority {
                votes: self.votes(members()),
                expected_votes: self.expected_votes,
            });
        }
        self.overlaps(new)?;
        new.check_quorate(&Vec::from_iter(members()))
    }

    /// Checks that a view with these members stays quorate under this rule.
    ///
    /// # Errors
    /// [`ChangeError::LosesQuorum`].
    pub fn check_quorate(&self, members: &[NodeId]) -> Result<(), ChangeError> {
        let proposal = Proposal::successor(members.iter().map(|node| (*node, Stays)));
        if !self.decide(&proposal).is_some_and(Ground::is_quorate) {
            return Err(ChangeError::LosesQuorum {
                votes: self.votes(members.iter().copied()),
                quorum: self.quorum(),
            });
        }
        Ok(())
    }
}

/// Why a running cluster cannot switch to a new rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChangeError {
    /// The members have no majority by the old rule.
    NoMajority {
        /// Their votes by the old rule.
        votes: u32,
        /// The old expected votes.
        expected_votes: u32,
    },
    /// An old and a new majority could be disjoint.
    TooManyVotes,
    /// An old majority and a new half with the tie-breaker could be disjoint.
    TieBreaker,
    /// An old majority and a new half with the witness could be disjoint.
    Witness,
    /// The members would be inquorate by the new rule.
    LosesQuorum {
        /// Their votes by the new rule.
        votes: u32,
        /// The new quorum.
        quorum: u32,
    },
}

impl std::fmt::Display for ChangeError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::NoMajority {
                votes,
                expected_votes,
            } => write!(
                f,
                "changing nodes or votes needs {} of the {expected_votes} votes, but the members \
                 have {votes}: start the other nodes first. To replace a node that is permanently \
                 lost, reuse its id and name",
                majority(*expected_votes)
            ),
            Self::TooManyVotes => f.write_str(
                "too many votes change at once, so two partitions could both be quorate during \
                 the change. Push it in steps of one vote, for example by adding or removing one \
                 node at a time",
            ),
            Self::TieBreaker => f.write_str(
                "with auto_tie_breaker, two partitions could both be quorate during this change: \
                 push it without auto_tie_breaker first, then enable auto_tie_breaker in a second \
                 push",
            ),
            Self::Witness => f.write_str(
                "with a witness, two partitions could both be quorate during this change: push it \
                 without the witness first, then add the witness in a second push",
            ),
            Self::LosesQuorum { votes, quorum } => write!(
                f,
                "the members would have {votes} votes, but quorum would be {quorum}: start more \
                 nodes first"
            ),
        }
    }
}

impl std::error::Error for ChangeError {}
