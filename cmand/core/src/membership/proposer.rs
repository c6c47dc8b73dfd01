// SPDX-License-Identifier: GPL-2.0-only
//! The Paxos proposer: when to start, repeat and abandon a ballot.

use std::collections::BTreeMap;
use std::mem::take;

use super::acceptor::Acceptor;
use super::ballot::Attempt;
use super::ballot::Promise;
use super::context::Context;
use super::in_doubt;
use super::plan::Plan;
use super::state::State;
use crate::Event;
use crate::Instant;
use crate::Member;
use crate::NodeId;
use crate::ViewId;
use crate::detector::Peers;
use crate::env::Output;
use crate::event::NodeList;
use crate::wire::Ballot;
use crate::wire::Disk;
use crate::wire::Message;
use crate::wire::NUMBER_JUMP;
use crate::wire::NodeIdOrNone;

#[derive(Debug, Default)]
pub(super) struct Proposer {
    attempt: Option<Attempt>,
    /// The end of the back-off after a failed ballot.
    not_before: Instant,
    /// The members that would be proposed, and since when they have been the same.
    settling: Option<(Vec<Member>, Instant)>,
    /// The last new value that this node has proposed, if it has not committed it. Only a proposer
    /// can learn its ballot's result, so that ballot decided nothing. To adopt the value would
    /// admit a node that has stopped during its join, and get it fenced.
    uncommitted: Option<(Ballot, ViewId)>,
    /// A ballot has lost a joining node. The members are blocked until they repeat their view.
    has_lost_joiner: bool,
    /// The highest round seen.
    round: u64,
    /// The nodes that did not answer a proposal, and until when they are left out.
    avoided: BTreeMap<NodeId, Instant>,
    random: u64,
}

impl Proposer {
    pub(super) fn new(random: u64) -> Self {
        Self {
            random,
            ..Self::default()
        }
    }

    /// The proposer for the next view or incarnation.
    pub(super) fn successor(&mut self) -> Self {
        Self {
            round: self.round,
            avoided: take(&mut self.avoided),
            ..Self::new(self.random)
        }
    }

    pub(super) fn round(&self) -> u64 {
        self.round
    }

    pub(super) fn is_busy(&self) -> bool {
        self.attempt.is_some() || self.settling.is_some()
    }

    /// Records another node's round. Returns `false` if it is implausibly far ahead.
    pub(super) fn observe_round(&mut self, round: u64, out: &mut Output) -> bool {
        if round > self.round.saturating_add(NUMBER_JUMP) {
            out.count(&Event::RoundImplausible);
            return false;
        }
        self.round = self.round.max(round);
        true
    }

    pub(super) fn resume(&mut self, now: Instant) {
        self.settling = None;
        self.attempt.iter_mut().for_each(|it| it.progress_at = now);
    }

    /// Starts a ballot once the plan has been stable for long enough, and has any grant it needs.
    pub(super) fn consider(&mut self, state: &mut State, acceptor: &Acceptor, cx: &mut Context) {
        if self.attempt.is_some() {
            return;
        }
        let now = cx.peers.now;
        let Some(Plan { members, wait_ms }) = self.wanted(state, acceptor, cx) else {
            self.settling = None;
            return state.petitioner.retain(None, cx.out);
        };
        let petition = state.petition(cx.peers.config, &members);
        let serving = state.serving(cx.peers);
        let (disk, petitioner) = (state.disk_test(cx.peers, &members), &mut state.petitioner);
        petitioner.retain(petition.as_ref(), cx.out);
        self.settling
            .take_if(|(old, _)| wait_ms > 0 && *old != members);
        let (_, since) = self.settling.get_or_insert_with(|| (members.clone(), now));
        // The loss of quorum lengthens the wait, which must not hold up a petition under way.
        if (now.since(*since) >= wait_ms || petitioner.is_open())
            && petition
                .is_none_or(|it| petitioner.pursue(cx.peers.env(), &it, disk, &serving, cx.out))
            && now >= self.not_before
        {
            self.begin(state, acceptor, cx, members);
        }
    }

    /// The view that this node should propose, if a new one is needed.
    fn wanted(&self, state: &State, acceptor: &Acceptor, cx: &Context) -> Option<Plan> {
        let mut plan = Plan::new(state, cx.peers, &self.avoided)?;
        let current = Vec::from_iter(state.members());
        let is_recount = state.due_recount(&current).is_some();
        if is_recount && current.iter().all(|old| plan.members.contains(old)) {
            // Joining nodes enter in the view after this one.
            plan.members.clone_from(&current);
        }
        if let Some(rest) = state.without_joiners(cx, &plan.members) {
            plan.members = rest;
        }
        let is_due = is_recount
            || self.has_lost_joiner
            || state.is_vouched_for
            || state.petitioner.is_view_spent();
        let (staying, dropped): (Vec<_>, Vec<_>) =
            current.iter().partition(|old| plan.members.contains(old));
        if plan.members == current && !is_due && !is_stuck(state, acceptor, cx.peers)
            || state.postpones(cx.peers, &staying, &dropped)
            || state.abstains(cx.peers.config, &plan.members)
        {
            return None;
        }
        plan.wait_ms = plan.wait_ms.max(settle_ms(state, cx.peers, &plan.members));
        Some(plan)
    }

    pub(super) fn begin(
        &mut self,
        state: &State,
        acceptor: &Acceptor,
        cx: &mut Context,
        targets: Vec<Member>,
    ) {
        let round = self.round.max(acceptor.promised().round) + 1;
        let members = NodeList(targets.iter().map(|member| member.node).collect());
        cx.out.report(Event::Proposing { round, members });
        let proposer = NodeIdOrNone(cx.peers.config.node.0);
        let ballot = Ballot { round, proposer };
        (self.round, self.settling) = (round, None);
        let attempt = Attempt::new(cx.peers.now, ballot, state.view_id(), targets);
        self.attempt.insert(attempt).ask(cx);
    }

    fn end(&mut self, not_before: Instant) {
        let undecided = self.attempt.take().and_then(|it| it.undecided());
        (self.uncommitted, self.not_before) = (undecided.or(self.uncommitted), not_before);
    }

    /// Repeats the requests, or abandons the ballot if a target is unreachable or does not answer.
    pub(super) fn retry(&mut self, state: &State, cx: &mut Context) {
        let peers @ Peers { now, config, .. } = cx.peers;
        let Some(attempt) = self.attempt.as_mut() else {
            return;
        };
        let mut awaited = attempt.awaited();
        let is_writing = |node: &NodeId| state.disk_of(peers, *node) == Disk::Writing;
        if awaited.iter().any(is_writing) {
            attempt.progress_at = now;
        }
        let is_lost = |target: &&Member| {
            config.is_peer(target.node) && peers.beat_of(target.node, target.incarnation).is_none()
        };
        let lost = Vec::from_iter(attempt.targets.iter().filter(is_lost));
        self.has_lost_joiner |= state.view.is_some()
            && lost
                .iter()
                .any(|target| !state.is_member(target.node, target.incarnation));
        if lost.is_empty() {
            if now.since(attempt.progress_at) < config.round_ms() {
                attempt.ask(cx);
                return self.advance(state, cx);
            }
            // A node that loses packets with several peers is more likely at fault than they are.
            let lossy = Vec::from_iter(peers.lossy());
            awaited
                .retain(|node| *node != config.node && (lossy.len() < 2 || !lossy.contains(node)));
            let until = now.after(config.detection_ms * 2);
            for node in awaited {
                cx.out.report(Event::ProposalUnanswered { node });
                self.avoided.insert(node, until);
            }
        }
        self.end(now);
    }

    /// The incarnation of a node that this ballot has asked, if the ballot is still running.
    pub(super) fn target(&self, ballot: Ballot, node: NodeId) -> Option<Member> {
        let attempt = self.attempt.as_ref().filter(|it| it.ballot == ballot)?;
        attempt.targets.iter().copied().find(|it| it.node == node)
    }

    fn attempt(&mut self, ballot: Ballot) -> Option<&mut Attempt> {
        self.attempt.as_mut().filter(|it| it.ballot == ballot)
    }

    pub(super) fn handle_promise(
        &mut self,
        state: &State,
        cx: &mut Context,
        from: NodeId,
        ballot: Ballot,
        mut promise: Promise,
    ) {
        promise
            .pending
            .take_if(|(ballot, value)| self.uncommitted == Some((*ballot, value.id)));
        if let Some(attempt) = self.attempt(ballot)
            && attempt.note_promise(state, cx.peers.env(), from, promise)
        {
            self.advance(state, cx);
        }
    }

    /// Once all targets have promised, runs the flush and then starts the second phase.
    fn advance(&mut self, state: &State, cx: &mut Context) {
        let Some(attempt) = self.attempt.as_mut().filter(|it| it.is_flushing()) else {
            return;
        };

        // A promise may have put its sender in doubt.
        if in_doubt::needs_nodes_in_doubt(state, cx.peers, &attempt.targets)
            || attempt.fill(state, cx) && !attempt.propose_value(state, cx, draw(&mut self.random))
        {
            self.end(cx.peers.now.after(cx.peers.config.short_interval_ms()));
        }
    }

    /// Commits and returns the view once all targets have accepted it.
    pub(super) fn handle_accepted(
        &mut self,
        cx: &mut Context,
        from: NodeId,
        ballot: Ballot,
    ) -> Option<ViewId> {
        let (attempt, me) = (self.attempt(ballot)?, cx.peers.config.node);
        let id = attempt.note_accepted(from)?;
        for target in attempt.targets.iter().filter(|target| target.node != me) {
            cx.send(target.node, Message::Commit { id });
        }
        self.end(cx.peers.now);
        Some(id)
    }

    /// Backs off for a random time, after which a higher round is used.
    pub(super) fn handle_reject(&mut self, cx: &mut Context, ballot: Ballot, promised: Ballot) {
        if self.observe_round(promised.round, cx.out) && self.attempt(ballot).is_some() {
            let (round, interval_ms) = (ballot.round, cx.peers.config.short_interval_ms());
            cx.out.report(Event::ProposalRejected { round });
            let back_off_ms = interval_ms + draw(&mut self.random) % (2 * interval_ms);
            self.end(cx.peers.now.after(back_off_ms));
        }
    }
}

/// Whether an abandoned ballot blocks any member. Only a new view unfreezes the order.
fn is_stuck(state: &State, acceptor: &Acceptor, peers: Peers) -> bool {
    let members = peers.reachable().filter(|it| it.1.view == state.view_id());
    let others = members.filter_map(|(member, _)| peers.record(member.node)?.blocked_since());
    let mut blocked = others.chain(acceptor.blocked_since());
    blocked.any(|since| peers.now.since(since) >= peers.config.round_ms())
}

/// How long a set of members must be stable before it is proposed.
fn settle_ms(state: &State, peers: Peers, next: &[Member]) -> u64 {
    let config = peers.config;
    let dropped = || state.members().filter(|old| !next.contains(old));
    // A network outage of about the detection time ends just in time for some nodes only.
    let is_after_outage = || next.iter().any(|it| peers.was_late(it.node));
    // A partition heals link by link, and the first nodes to meet must not evict the others. After
    // a local pause, a peer that kept running briefly reports all paused nodes as unreachable.
    let may_return = |old: Member| {
        is_after_outage()
            || !state.announced.has_stable_quorum(peers.env())
            || peers.has_just_resumed() && peers.is_reachable(old.node)
    };
    // A node that runs in a new incarnation never returns in its old one.
    let has_ended = |old: Member| {
        let reachable = peers.get(old.node);
        state.is_gone(peers, &old)
            || peers.is_off(old.node)
            || reachable.is_some_and(|(new, _)| new != old.incarnation)
    };
    // Nodes that fail together time out one by one, so a late member may be the next.
    let is_late = |member: &Member| {
        let silent_ms = peers.silent_ms(member.node).unwrap_or(u64::MAX);
        config.is_peer(member.node) && silent_ms >= config.short_interval_ms() * 3
    };
    if dropped().next().is_none() && next.len() > state.members().count() {
        // A bootstrap also waits for the nodes of a running cluster that its file does not list.
        let is_complete = state.view.is_some() && next.len() == config.nodes.len();
        if is_complete { 0 } else { config.settle_ms() }
    } else if dropped().any(|old| !has_ended(old) && may_return(old)) {
        config.detection_ms
    } else if next.iter().any(is_late) {
        config.late_ms()
    } else {
        0
    }
}

/// The next random number (splitmix64), for view tags and back-off but never for keys.
fn draw(state: &mut u64) -> u64 {
    *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mut mixed = *state;
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}
