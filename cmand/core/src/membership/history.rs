// SPDX-License-Identifier: GPL-2.0-only
//! Evidence about the cluster's past, for the rules of [`super::lost_state`] and for status.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use crate::Departure;
use crate::Incarnation;
use crate::Member;
use crate::NodeId;
use crate::View;
use crate::open_vote::OpenVote;
use crate::wire::Value;

/// What a joining node has said about its earlier votes, in its last promise.
#[derive(Debug)]
pub(super) struct Votes {
    pub(super) floor: u64,
    pub(super) open: Option<OpenVote>,
}

/// What this node has learned about the history of the cluster, other than from heartbeats.
#[derive(Debug, Default)]
pub(super) struct History {
    /// The incarnations that promised with a floor of 0. Their heartbeats may have been missed.
    blank: BTreeMap<NodeId, Incarnation>,
    /// The joining incarnations that have promised.
    votes: BTreeMap<NodeId, (Incarnation, Votes)>,
    /// The nodes that this incarnation saw leave cleanly, and that have not joined since.
    left: BTreeSet<NodeId>,
    /// The number of the last quorate view.
    quorate: u64,
    /// The number of the last view that included each node.
    seen: BTreeMap<NodeId, u64>,
    /// The number of the last view that the witness has granted, once it has answered.
    pub(super) witnessed: Option<u64>,
}

impl History {
    pub(super) fn note_votes(&mut self, member: Member, votes: Votes) {
        let (node, incarnation) = (member.node, member.incarnation);

        if votes.floor == 0 {
            self.blank.insert(node, incarnation);
        }
        self.votes.insert(node, (incarnation, votes));
    }

    fn votes(&self, member: &Member) -> Option<&Votes> {
        let (incarnation, votes) = self.votes.get(&member.node)?;
        (*incarnation == member.incarnation).then_some(votes)
    }

    pub(super) fn has_shown_blank(&self, member: &Member) -> bool {
        self.blank.get(&member.node) == Some(&member.incarnation)
    }

    /// The number of an unknown view that a node has installed. Without an open vote, a promise
    /// looks the same.
    pub(super) fn later_view(&self, member: &Member) -> Option<u64> {
        let Votes { floor, open } = self.votes(member)?;
        let settled = open.as_ref().map_or(*floor, |it| it.settled);
        (settled > self.known_to(member.node)).then_some(settled)
    }

    /// Whether a node may have helped to decide an unknown view without any of these members.
    pub(super) fn is_ahead(&self, member: &Member, stays: impl Fn(&NodeId) -> bool) -> bool {
        let known = self.known_to(member.node);
        let is_remembered = |it: &OpenVote| it.since <= known && it.nodes.iter().any(&stays);
        let is_unseen =
            |it: &Votes| it.floor > known && !it.open.as_ref().is_some_and(is_remembered);
        self.later_view(member).is_some() || self.votes(member).is_some_and(is_unseen)
    }

    pub(super) fn note_departures(&mut self, me: NodeId, view: &View) {
        if view.joined.contains(&me) {
            self.left.clear();
        }
        self.seen
            .extend(view.members.iter().map(|it| (it.node, view.number)));
        let left = view.departed.iter().filter(|it| it.why == Departure::Left);
        self.left.extend(left.map(|it| it.member.node));
        self.left.retain(|node| view.member(*node).is_none());
    }

    pub(super) fn has_left(&self, node: NodeId) -> bool {
        self.left.contains(&node)
    }

    /// A node that has voted on a higher number may have been in a second cluster. Inquorate views
    /// without the node do not count, because that cluster can reuse their numbers.
    fn known_to(&self, node: NodeId) -> u64 {
        self.seen
            .get(&node)
            .map_or(self.quorate, |it| self.quorate.max(*it))
    }

    pub(super) fn note_quorate(&mut self, view: &Value) {
        self.quorate = view.id.number;
        self.blank.retain(|node, it| !view.has(*node, *it));
    }
}
