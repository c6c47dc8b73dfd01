// SPDX-License-Identifier: GPL-2.0-only
//! The quorum rules for deciding a view and for acting: the only place where votes allow either.
//! Elsewhere they are added up to refuse a file, to spare a member (`verdict.rs`) or to foretell.
//!
//! # The rule
//! Which view follows view V is one decision. A ballot about it decides when all whom it asked have
//! promised and accepted, and one of these holds ([`Ground`]):
//!
//! a. **Majority**: they have more than half of the expected votes.
//! b. **Fencing** (two nodes vote): they have exactly half; those of them that vote are in V, in
//!    the incarnation that V names; and the other voting member of V left cleanly, or is confirmed
//!    fenced in exactly the incarnation and boot that V names (`tie.rs` says what *confirmed* is).
//! c. **Tie-breaker**: they have exactly half, in the incarnations that V names, and among them is
//!    the one node that V's voting members make the breaker.
//!
//! Without any of them, members may only shed those that left cleanly; the view that follows may
//! not act. The value of a ballot says what became of each member of V, so everybody who accepts or
//! installs it checks the same rule from the value alone ([`Core::is_legal_value`]).
//!
//! # Why two decisions about V are the same one
//! Two ballots that share a node which remembers are made equal by Paxos: it tells the later one
//! what it has accepted.
//!
//! - *a and a* share a node by their numbers. One that began a new incarnation between them has
//!   forgotten, but not the number of the view it accepted: `Core::doubt`.
//! - *a and b*. Only two nodes vote, so (a) has both. If (a) is first, the node of (b) was asked
//!   then, is the same incarnation still, and remembers. If (b) is first, the other one's
//!   incarnation of V is over; (a) has a later one and the node of (b), which remembers, or has
//!   forgotten and doubts.
//! - *b and b*, one for each node. Each accepted after the other's incarnation had ended, and so
//!   each would have ended before the other: that cannot be. Where one goes on because the other
//!   left cleanly, the other does not ask for any fencing, whether it knows already that its leave
//!   is agreed or not.
//! - *a and c* share a node by their numbers, *c and c* the breaker: the members of V make it, and
//!   V is one view. Nodes of (c) are the incarnations that V names, so they remember.
//!
//! A view without any of the three can stand beside one with: who hears that all others left makes
//! it, while these, who do not hear that it knows, may need another view to get their leave agreed.
//! It may not act, and what follows it needs (a) again.
//!
//! A dead node's votes are never added to what a part of a cluster hears. With n1 of three fenced,
//! n2 and n3 would both count it after a cut, and both go on. Fencing completes a tie of two
//! voters, and there is no third.
//!
//! # At the beginning
//! Without a view to follow only (a) decides, so that nodes which start apart do not found two
//! clusters. One exception: of two voting nodes one begins alone when an operator has the other one
//! fenced, or says that it is off, after this incarnation began.
//!
//! # Other nodes or votes
//! Another count comes with a view W that has the members of the one before, V (`recount.rs`).
//! Which view follows V is decided by the old count, whatever that view brings; which one follows
//! W, by the new count. So every decision is by one count, and what is said above holds for it.
//! Between the two counts stand four conditions ([`Core::may_recount`]):
//!
//! 1. *All members of V are in the new file, and all nodes that have to be fenced*: nobody is
//!    forgotten who may hold something.
//! 2. *They have a majority by the old one*, and each remembers the new one before it agrees. So
//!    nobody ever founds a cluster with the old file again, however long it was away.
//! 3. *Votes enough to act by the old count, and votes enough to decide by the new one, always have
//!    a node in common* (`always_meet`). Members come to W one after the other: while some act in
//!    V, others cannot decide on what follows W without them. And new nodes that have the file
//!    before all agreed cannot found a cluster with it. Of an odd count, one vote can change at a
//!    time.
//! 4. *They can act by the new count*, or the change would stop the cluster.
//!
//! With two voters by the new count, one of them decides alone when the other one is fenced (b).
//! Then all that are left in V have fewer votes than they need by the old count: those two had the
//! others.
//!
//! # Votes of nodes that are away
//! They can be left out of the count until the nodes are back (`absent.rs`), so that the others
//! need fewer. That is a change of votes like all others, and a node that was away knows only the
//! count of before. It never goes on with that one beside the others:
//!
//! - Whoever went over from a count to the next had a majority by it, and remembers the next one
//!   (2.). So those that know no later one have no majority by theirs, however many steps followed.
//! - The cluster may return to a count of before. Then who knows it counts as its members do, and
//!   to leave it takes a majority by it once more. Members that remember it while the view that
//!   brings it is not decided yet may lose their power, and meet some that were away: together they
//!   have no majority by it while others can act by the present one (3.).
//! - Who hears one with a later count, in a view or not, is given that file, and founds nothing
//!   with it before a view has taken it in. By that file it has no votes while it is absent.
//! - A machine that lost its disk remembers nothing, and may be given the file of a node that was
//!   away: that is one vote more for the old count, and may make a majority. With `wait_for_all` a
//!   cluster begins only with all that vote, and those who went on are among them. So the file
//!   implies it where votes go by themselves (`last_man_standing`). Where an operator has a node
//!   leave so, a machine that is replaced needs the present file.
//!
//! A lost node counts until it has left or is fenced: those who know that it must be are not to
//! become fewer before. When two are left to vote, (b) decides between them. A view that goes on by
//! (b) has no majority, so no vote goes or comes back then: the last one acts, and all depend on it
//! until the other one is back, which still knows that the two of them decide.
//!
//! # Who may act
//! A member of a view may act while it hears a majority; where the view itself has none, by (b) and
//! (c), while it hears all members that vote. Whoever is lost calls for the next decision. A node
//! that went on by (b) and hears the fenced boot stops until that is fenced once more (`tie.rs`).

use std::collections::BTreeSet;

use super::Core;
use super::Standing;
use crate::Breaker;
use crate::Config;
use crate::Instant;
use crate::Member;
use crate::NodeId;
use crate::Ties;
use crate::ViewId;
use crate::wire::Fate;
use crate::wire::NUMBER_JUMP;
use crate::wire::Value;

/// The ground on which a view is legal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ground {
    /// Its members have a majority.
    Majority,
    /// They have half, and the other voting node left or was fenced.
    Fencing,
    /// They have half, and the tie-breaker.
    Breaker,
    /// They are what is left of the view before after clean leaves. They may not act.
    Leaves,
}

impl Ground {
    /// Whether the members may act.
    pub(super) fn is_quorate(self) -> bool {
        match self {
            Self::Majority | Self::Fencing | Self::Breaker => true,
            Self::Leaves => false,
        }
    }
}

/// The parts of a view that the quorum rule examines.
#[derive(Debug, Clone, Copy)]
struct Proposal<'a> {
    /// Whether there is a view that it follows.
    follows: bool,
    /// Its members, and whether they join in it.
    members: &'a [(Member, bool)],
    /// The members of the previous view that are not in this view.
    departed: &'a [(Member, Fate)],
}

impl Config {
    /// Votes of a majority.
    #[must_use]
    pub fn quorum(&self) -> u32 {
        self.expected_votes / 2 + 1
    }

    /// The same where nobody goes on with half of the votes.
    pub(super) fn without_ties(&self) -> Self {
        let ties = Ties::Nobody;
        Self {
            ties,
            ..self.clone()
        }
    }

    /// Votes of these nodes together.
    pub(super) fn votes(&self, nodes: impl Iterator<Item = NodeId>) -> u32 {
        let nodes = nodes.filter_map(|node| self.nodes.get(&node));
        nodes.map(|node| node.votes).sum()
    }

    /// Whether these nodes are a majority of the cluster: any two of them share a node.
    pub(super) fn is_majority(&self, nodes: impl Iterator<Item = NodeId>) -> bool {
        self.votes(nodes) >= self.quorum()
    }

    /// Whether a node has a vote.
    pub(super) fn is_voter(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|node| node.votes > 0)
    }

    /// Nodes with votes.
    pub(super) fn voters(&self) -> impl Iterator<Item = NodeId> {
        let nodes = self.nodes.iter().filter(|(_, node)| node.votes > 0);
        nodes.map(|(node, _)| *node)
    }

    /// The rule at the head of this file. `waives`: nodes that were never seen are not waited for.
    fn ground(&self, proposal: &Proposal<'_>, waives: bool) -> Option<Ground> {
        let members = || proposal.members.iter().map(|(member, _)| member.node);
        if self.is_majority(members()) {
            let has_all = self
                .voters()
                .all(|voter| members().any(|node| node == voter));
            let begins = !self.wait_for_all || waives || has_all;
            return (proposal.follows || begins).then_some(Ground::Majority);
        }
        let votes = self.votes(members());
        let by_tie = match &self.ties {
            Ties::Nobody => None,
            Ties::Fencing => self.is_alone(proposal).then_some(Ground::Fencing),
            Ties::Breaker(breaker) => self
                .has_breaker(proposal, breaker)
                .then_some(Ground::Breaker),
        };
        if let Some(ground) = by_tie.filter(|_| votes > 0 && votes * 2 == self.expected_votes) {
            return Some(ground);
        }
        let mut departed = proposal.departed.iter();
        let only_left = departed.all(|(_, fate)| *fate == Fate::Left);
        (proposal.follows && only_left && !proposal.members.is_empty()).then_some(Ground::Leaves)
    }

    /// Whether those that vote come from the view before, in the same incarnations.
    fn come_from_before(&self, proposal: &Proposal<'_>) -> bool {
        let mut members = proposal.members.iter();
        members.all(|(member, joins)| !joins || !self.is_voter(member.node))
    }

    /// Whether nobody else can decide: (b) of the rule, or its exception at the beginning.
    fn is_alone(&self, proposal: &Proposal<'_>) -> bool {
        let is_over = |fate: &Fate| match fate {
            Fate::Left | Fate::Fenced(_) => true,
            Fate::Failed => false,
        };
        if proposal.follows {
            let mut departed = proposal.departed.iter();
            return self.come_from_before(proposal)
                && departed.all(|(member, fate)| !self.is_voter(member.node) || is_over(fate));
        }
        self.voters().all(|voter| {
            let is_member = |(member, _): &(Member, bool)| member.node == voter;
            let is_fenced = |(member, fate): &(Member, Fate)| {
                member.node == voter && matches!(fate, Fate::Fenced(_))
            };
            proposal.members.iter().any(is_member) || proposal.departed.iter().any(is_fenced)
        })
    }

    /// Whether the tie-breaker of the view before is among the members.
    fn has_breaker(&self, proposal: &Proposal<'_>, breaker: &Breaker) -> bool {
        let stayed = proposal.members.iter().filter(|(_, joins)| !joins);
        let stayed = stayed.map(|(member, _)| member.node);
        let gone = proposal.departed.iter().map(|(member, _)| member.node);
        let before: BTreeSet<NodeId> = stayed
            .clone()
            .chain(gone)
            .filter(|node| self.is_voter(*node))
            .collect();
        let breaker = match breaker {
            Breaker::Lowest => before.first(),
            Breaker::Highest => before.last(),
            Breaker::FirstOf(nodes) => nodes.iter().find(|node| before.contains(node)),
        };
        let Some(breaker) = breaker else {
            return false;
        };
        proposal.follows
            && self.come_from_before(proposal)
            && stayed.into_iter().any(|node| node == *breaker)
    }
}

/// Whether any votes by which one can act or decide with a configuration, and any by which one can
/// decide with the next, have a node in common: two sets without one have at most the larger votes
/// of each node together.
fn always_meet(old: &Config, new: &Config) -> bool {
    let nodes: BTreeSet<NodeId> = old.nodes.keys().chain(new.nodes.keys()).copied().collect();
    let votes = |config: &Config, node| config.votes([node].into_iter());
    let all = nodes.into_iter();
    let all: u32 = all.map(|node| votes(old, node).max(votes(new, node))).sum();
    let decides = match &new.ties {
        Ties::Breaker(_) => new.expected_votes.div_ceil(2),
        // The other one of two voters is dead then.
        Ties::Fencing | Ties::Nobody => new.quorum(),
    };
    old.quorum() + decides > all
}

impl Core {
    /// Whether the members can go over to other nodes or votes: the rule and its reasons are at the
    /// head of this file. Answers the view they do it from.
    ///
    /// # Errors
    /// Why not, for the operator.
    pub(super) fn may_recount(&self, new: &Config) -> Result<ViewId, String> {
        let installed = self
            .view
            .as_ref()
            .ok_or("this node is not a cluster member")?;
        let members: Vec<_> = installed
            .value
            .members
            .iter()
            .map(|m| (m.0, false))
            .collect();
        let ids = || members.iter().map(|(member, _)| member.node);
        if let Some(node) = ids().find(|node| !new.nodes.contains_key(node)) {
            let name = self.config.name(node);
            return Err(format!(
                "cannot remove {name} while it is a member: stop cmand on {name} first"
            ));
        }
        let present = self.config.nodes.keys();
        for node in present.filter(|node| !new.nodes.contains_key(node)) {
            let why = format!(
                "removing {} would remove its fence methods",
                self.config.name(*node)
            );
            self.may_drop(*node, &why)?;
        }
        if !self.config.is_majority(ids()) {
            return Err(format!(
                "changing nodes or votes needs {} of the {} votes, but the members have {}: start \
                 the other nodes first. To replace a node that is permanently lost, reuse its id \
                 and name",
                self.config.quorum(),
                self.config.expected_votes,
                self.config.votes(ids())
            ));
        }
        if !always_meet(&self.config, new) {
            let text = match &new.ties {
                Ties::Breaker(_) if always_meet(&self.config, &new.without_ties()) => {
                    "with auto_tie_breaker, two partitions could both be quorate during this \
                     change: push it without auto_tie_breaker first, then enable auto_tie_breaker \
                     in a second push"
                }
                Ties::Nobody | Ties::Fencing | Ties::Breaker(_) => {
                    "too many votes change at once, so two partitions could both be quorate during \
                     the change. Push it in steps of one vote, for example by adding or removing \
                     one node at a time"
                }
            };
            return Err(text.to_owned());
        }
        let proposal = Proposal {
            follows: true,
            members: &members,
            departed: &[],
        };
        let ground = new.ground(&proposal, false);
        if !ground.is_some_and(Ground::is_quorate) {
            return Err(format!(
                "the members would have {} votes, but quorum would be {}: start more nodes first",
                new.votes(ids()),
                new.quorum()
            ));
        }
        Ok(installed.value.id)
    }

    /// The ground on which a view of these members is legal now, if any. `leaving`: members of the
    /// present view whose clean leave is agreed.
    pub(super) fn ground(&self, members: &[Member], leaving: &BTreeSet<NodeId>) -> Option<Ground> {
        let departed = self.fates(members, leaving);
        let members: Vec<_> = members.iter().map(|m| (*m, self.joins(m))).collect();
        let proposal = Proposal {
            follows: self.view.is_some(),
            members: &members,
            departed: &departed,
        };
        self.config.ground(&proposal, self.waives)
    }

    /// Whether a member of the next view is not one of the present view.
    pub(super) fn joins(&self, member: &Member) -> bool {
        let installed = self.view.as_ref();
        installed.is_none_or(|view| !view.value.has(member.node, member.incarnation))
    }

    /// The fates of the members of the present view that are not in `stay`. For the first view, the
    /// fate of a node that is not waited for, because it was fenced.
    pub(super) fn fates(&self, stay: &[Member], leaving: &BTreeSet<NodeId>) -> Vec<(Member, Fate)> {
        let Some(installed) = &self.view else {
            let fenced = self.fenced_before_the_first_view();
            let fenced = fenced.filter(|(gone, _)| stay.iter().all(|m| m.node != gone.node));
            return fenced.into_iter().collect();
        };
        let gone = installed.value.members.iter().map(|(member, _)| member);
        let gone = gone.filter(|member| !stay.contains(member));
        gone.map(|member| {
            let fate = if leaving.contains(&member.node) {
                Fate::Left
            } else {
                self.fencing_of(member).map_or(Fate::Failed, Fate::Fenced)
            };
            (*member, fate)
        })
        .collect()
    }

    /// Rule 2 at the top of the crate, from what the value itself says, and from the view it
    /// follows where that is this node's.
    pub(super) fn is_legal_value(&self, value: &Value) -> bool {
        let proposal = Proposal {
            follows: value.base.is_some(),
            members: &value.members,
            departed: &value.departed,
        };
        let mut ground = self.config.ground(&proposal, self.waives);
        if value.takes.is_some() {
            let by_new = self.recount_of(value);
            let by_new = by_new.and_then(|new| new.config.ground(&proposal, false));
            // An incarnation that began later does not know the new count. The node that accepted
            // the value first has checked it, and nothing else may follow that view now.
            let is_in = value.has(self.config.node, self.config.incarnation);
            let is_later = self.view.is_none() && !is_in;
            let is_good = is_later || by_new.is_some_and(Ground::is_quorate);
            ground = ground.filter(|old| *old == Ground::Majority && is_good);
        }
        let is_next = value.id.number <= self.floor.saturating_add(NUMBER_JUMP);
        ground.is_some_and(|ground| ground.is_quorate() == value.quorate)
            && is_next
            && self.accounts_for_all(value)
    }

    /// Asserts rule 2 at the top of the crate in other words than [`Config::ground`] has: before
    /// this node proposes a value of its own, and before it installs one that it has found legal.
    pub(super) fn assert_legal(&self, value: &Value) {
        let members = value.members.iter().map(|(member, _)| member.node);
        let twice = u64::from(self.config.votes(members)) * 2;
        let expected = u64::from(self.config.expected_votes);
        if value.quorate {
            let is_tie = twice == expected && self.config.ties != Ties::Nobody;
            assert!(
                twice > expected || is_tie,
                "a quorate view has a majority, or half and a rule for ties: {value:?}"
            );
        } else {
            let only_left = value.departed.iter().all(|(_, fate)| *fate == Fate::Left);
            assert!(
                twice <= expected && value.base.is_some() && only_left,
                "a view without quorum is its predecessor after clean leaves: {value:?}"
            );
        }
    }

    /// Asserts the rule of who may act, before clients are told that this node may.
    pub(super) fn assert_may_act(&self, now: Instant) {
        let view = self.view.as_ref();
        assert!(
            view.is_some_and(|installed| installed.value.quorate),
            "a node acts only in a quorate view"
        );
        assert!(
            u64::from(self.votes_heard(now)) * 2 >= u64::from(self.config.expected_votes),
            "a node that acts hears at least half of the votes"
        );
    }

    /// Whether a successor of this node's view says of each of its members what became of it.
    fn accounts_for_all(&self, value: &Value) -> bool {
        let base = self.view.as_ref().map(|installed| &installed.value);
        let base = base.filter(|base| value.base == Some(base.id));
        let members = base.into_iter().flat_map(|base| &base.members);
        members.into_iter().all(|(member, _)| {
            value.has(member.node, member.incarnation)
                || value.departed.iter().any(|(gone, _)| gone == member)
        })
    }

    /// Whether a configured node counts now: this one, or a member of its view
    /// that is heard and did not go on to another view; without a view anybody
    /// who is heard.
    pub(super) fn counts(&self, node: NodeId, now: Instant) -> bool {
        let Some(peer) = self.peers.get(&node) else {
            return true;
        };
        let Some((remote, beat)) = peer.heard(now, self.config.detection_ms) else {
            return false;
        };
        self.view.as_ref().is_none_or(|view| {
            let number = beat.view.map_or(0, |theirs| theirs.number);
            view.value.has(node, remote.incarnation) && number <= view.value.id.number
        })
    }

    pub(super) fn votes_heard(&self, now: Instant) -> u32 {
        let nodes = self.config.nodes.keys().copied();
        self.config
            .votes(nodes.filter(|node| self.counts(*node, now)))
    }

    /// Votes that must be heard for this node to act.
    pub(super) fn votes_needed(&self) -> u32 {
        let value = self.view.as_ref().map(|installed| &installed.value);
        let value = value.filter(|value| value.quorate);
        let all = value.map(|value| {
            let members = value.members.iter().map(|(member, _)| member.node);
            self.config.votes(members)
        });
        // By a tie the view itself has no majority: then all its votes.
        all.map_or(self.config.quorum(), |all| all.min(self.config.quorum()))
    }

    /// Whether this node may act for the cluster now.
    #[must_use]
    pub fn is_quorate(&self, now: Instant) -> bool {
        self.acts(now) && self.conflict().is_none() && self.falsely_fenced().is_none()
    }

    /// Whether this node has the votes to act, by its own file.
    pub(super) fn acts(&self, now: Instant) -> bool {
        let acts = match self.standing {
            Standing::Member | Standing::Leaving | Standing::Going { .. } => true,
            Standing::Joining | Standing::Left | Standing::Expelled | Standing::Refused => false,
        };
        acts && self.view.is_some() && self.votes_heard(now) >= self.votes_needed()
    }

    /// An operator says that a cluster may begin without nodes that were never seen.
    pub fn waive(&mut self, now: Instant, fx: &mut dyn crate::Sink) {
        self.waives = true;
        self.changed = true;
        self.settle(now, fx);
    }
}
