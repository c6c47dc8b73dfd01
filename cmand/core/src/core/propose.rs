// SPDX-License-Identifier: GPL-2.0-only
//! The proposer's side of a ballot.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use super::Core;
use super::log;
use super::plan::Plan;
use super::quorum::Ground;
use crate::Instant;
use crate::Level;
use crate::Member;
use crate::NodeId;
use crate::Sink;
use crate::ViewId;
use crate::order::last_fetched;
use crate::wire::Ballot;
use crate::wire::Disk;
use crate::wire::Message;
use crate::wire::NUMBER_JUMP;
use crate::wire::NodeIdOrNone;
use crate::wire::Value;

/// A node that begins a cluster alone leaves out so many numbers of views: the other one may have
/// gone on alone before, and had views that this one never heard of.
const UNHEARD_VIEWS: u64 = 1000;

/// The state of this node as a proposer of views.
#[derive(Debug)]
pub(super) enum Proposer {
    /// Nothing; not before this time after somebody else was first.
    Idle {
        /// When it may try again.
        not_before: Instant,
    },
    /// Waiting until all have promised, and have the same messages of the base.
    Asking(Attempt),
    /// Waiting until all have accepted.
    Accepting(Attempt, Value, BTreeSet<NodeId>),
}

/// One ballot of this node.
#[derive(Debug)]
pub(super) struct Attempt {
    ballot: Ballot,
    base: Option<ViewId>,
    targets: Vec<Member>,
    promises: BTreeMap<NodeId, Promise>,
    /// Up to which place each target was sent what it lacks, or this node has asked for it. Every
    /// entry is answered by a promise, which must not bring the following ones again.
    filled: BTreeMap<NodeId, u64>,
    started: Instant,
}

#[derive(Debug)]
struct Promise {
    base: Option<ViewId>,
    received: u64,
    floor: u64,
    pending: Option<(Ballot, Value)>,
}

impl Proposer {
    pub(super) fn is_active(&self) -> bool {
        match self {
            Self::Idle { .. } => false,
            Self::Asking(_) | Self::Accepting(..) => true,
        }
    }

    /// The targets whose answer is outstanding.
    fn awaited(&self) -> Vec<NodeId> {
        match self {
            Self::Idle { .. } => Vec::new(),
            Self::Asking(attempt) => attempt.unready(),
            Self::Accepting(attempt, _, accepted) => {
                attempt.missing(|node| accepted.contains(&node))
            }
        }
    }

    /// Everybody has the whole time again to answer.
    pub(super) fn begin_again(&mut self, now: Instant) {
        match self {
            Self::Idle { .. } => {}
            Self::Asking(attempt) | Self::Accepting(attempt, ..) => attempt.started = now,
        }
    }

    fn attempt(&self) -> Option<&Attempt> {
        match self {
            Self::Idle { .. } => None,
            Self::Asking(attempt) | Self::Accepting(attempt, ..) => Some(attempt),
        }
    }
}

impl Core {
    /// Proposes a view if there should be another one and this node should
    /// propose it.
    pub(super) fn consider(&mut self, now: Instant, fx: &mut dyn Sink) {
        let not_before = match &self.proposer {
            Proposer::Idle { not_before } => *not_before,
            Proposer::Asking(_) | Proposer::Accepting(..) => return,
        };
        if self.standing.is_end() {
            return;
        }
        #[cfg(test)]
        {
            self.plans += 1;
        }
        let Some(Plan {
            mut members,
            wait_ms,
        }) = self.plan(now)
        else {
            self.settling = None;
            return;
        };
        let present = self.view.as_ref().map(|view| view.value.members.as_slice());
        let present: Vec<Member> = present.unwrap_or_default().iter().map(|m| m.0).collect();
        let is_due = self.due_recount(&present).is_some();
        if is_due && present.iter().all(|old| members.contains(old)) {
            // Joining nodes enter in the view after this one.
            members.clone_from(&present);
        }
        if let Some(stayers) = self.without_joiners(now, &members) {
            members = stayers;
        }
        if present == members && !is_due && !self.is_stuck(now) {
            self.settling = None;
            return;
        }
        let grows = present.iter().all(|old| members.contains(old)) && present != members;
        let settle_ms = if grows {
            self.config.settle_ms()
        } else if self
            .left_behind(&members)
            .any(|node| self.is_meeting_again(now, node))
        {
            self.config.detection_ms
        } else if self.somebody_is_late(now, &members) {
            self.config.late_ms()
        } else {
            0
        };
        let settle_ms = settle_ms.max(wait_ms);
        if settle_ms > 0 && !self.has_settled(now, &members, settle_ms) {
            return;
        }
        if now >= not_before {
            self.settling = None;
            self.begin(now, members, fx);
        } else {
            // Looked at again soon.
            self.settling.get_or_insert((members, now));
        }
    }

    /// Somebody promised a ballot that nobody follows up.
    fn is_stuck(&self, now: Instant) -> bool {
        let limit = self.config.round_ms();
        let own = self.acceptor.blocked && now.since(self.acceptor.promised_at) >= limit;
        let present = self.view_id();
        own || self.peers.values().any(|peer| {
            let heard = peer.heard(now, self.config.detection_ms);
            heard.is_some_and(|(remote, beat)| {
                let since = remote.blocked_since.filter(|_| beat.view == present);
                since.is_some_and(|since| now.since(since) >= limit)
            })
        })
    }

    /// Nodes that go together fall silent one after the other: where one that
    /// should stay is late too, it is about to be heard or to be suspected.
    fn somebody_is_late(&self, now: Instant, members: &[Member]) -> bool {
        let late_ms = self.config.short_interval_ms() * 3;
        members.iter().any(|member| {
            let peer = self.peers.get(&member.node);
            peer.is_some_and(|peer| peer.silent_ms(now).is_none_or(|silent| silent >= late_ms))
        })
    }

    /// A cut heals link by link: who is heard first does not leave the others behind. They get
    /// as long to be heard, by this node and by each other, as anybody gets to be called silent.
    fn is_newly_quorate(&self, now: Instant) -> bool {
        self.told_quorate != Some(true) || now.since(self.quorate_at) < self.config.detection_ms
    }

    /// Whether nodes may be hearing each other again one by one: after a cut, or after a pause of
    /// this node. A node that ran through the pause proves itself at once, but says for a moment
    /// that it hears nobody who paused.
    fn is_meeting_again(&self, now: Instant, node: NodeId) -> bool {
        let detection_ms = self.config.detection_ms;
        let has_paused = self
            .resumed_at
            .is_some_and(|at| now.since(at) < detection_ms);
        let heard = self
            .peers
            .get(&node)
            .and_then(|peer| peer.heard(now, detection_ms));
        self.is_newly_quorate(now) || has_paused && heard.is_some()
    }

    /// The members of the present view that are not in this set, and neither asked to leave, nor
    /// ended, nor were fenced.
    fn left_behind(&self, members: &[Member]) -> impl Iterator<Item = NodeId> {
        self.view.iter().flat_map(move |installed| {
            installed.value.members.iter().filter_map(move |(old, _)| {
                let is_over = installed.leaving.contains(&old.node) || self.has_ended(old.node);
                let is_left = !members.contains(old) && !is_over && self.fencing_of(old).is_none();
                is_left.then_some(old.node)
            })
        })
    }

    fn has_settled(&mut self, now: Instant, members: &[Member], settle_ms: u64) -> bool {
        match &self.settling {
            Some((set, since)) if set == members => now.since(*since) >= settle_ms,
            Some(_) | None => {
                self.settling = Some((members.to_vec(), now));
                false
            }
        }
    }

    pub(super) fn begin(&mut self, now: Instant, targets: Vec<Member>, fx: &mut dyn Sink) {
        self.round = self.round.max(self.acceptor.promised.round) + 1;
        let ballot = Ballot {
            round: self.round,
            proposer: NodeIdOrNone(self.config.node.0),
        };
        let ids: Vec<String> = targets.iter().map(|m| m.node.to_string()).collect();
        let text = format!(
            "proposing: round={} members={}",
            ballot.round,
            ids.join(",")
        );
        log(fx, Level::Debug, text);
        self.proposer = Proposer::Asking(Attempt {
            ballot,
            base: self.view_id(),
            targets,
            promises: BTreeMap::new(),
            filled: BTreeMap::new(),
            started: now,
        });
        self.ask_again(fx);
    }

    /// Sends the present question to all that have not answered it.
    fn ask_again(&mut self, fx: &mut dyn Sink) {
        let (missing, message) = match &self.proposer {
            Proposer::Idle { .. } => return,
            Proposer::Asking(attempt) => (
                attempt.unready(),
                Message::Propose {
                    ballot: attempt.ballot,
                    base: attempt.base,
                    members: attempt.targets.clone(),
                },
            ),
            Proposer::Accepting(attempt, value, accepted) => (
                attempt.missing(|node| accepted.contains(&node)),
                Message::Accept {
                    ballot: attempt.ballot,
                    value: value.clone(),
                },
            ),
        };
        for node in missing {
            self.post(node, &message, fx);
        }
    }

    /// Asks again, or gives up on who does not answer.
    pub(super) fn look_after_proposal(&mut self, now: Instant, fx: &mut dyn Sink) {
        let silent = self.proposer.awaited();
        let waits_for = |disk| silent.iter().any(|node| self.disk_of(now, *node) == disk);
        if matches!(self.proposer, Proposer::Accepting(..)) && waits_for(Disk::Writing) {
            self.proposer.begin_again(now);
        }
        let Some(attempt) = self.proposer.attempt() else {
            return;
        };
        let detection_ms = self.config.detection_ms;
        let lost = attempt.targets.iter().any(|target| {
            let peer = self.peers.get(&target.node);
            peer.is_some_and(|peer| {
                let incarnation = peer
                    .heard(now, detection_ms)
                    .map(|(remote, _)| remote.incarnation);
                incarnation != Some(target.incarnation)
            })
        });
        if lost {
            return self.give_up(now);
        }
        if now.since(attempt.started) < self.config.round_ms() {
            self.ask_again(fx);
            if let Proposer::Asking(attempt) = &mut self.proposer {
                attempt.filled.clear();
            }
            return self.even_out(now, fx);
        }
        // A node that loses packets with several peers is more likely at fault than they are.
        let lossy: Vec<NodeId> = self.lossy_peers(now).collect();
        let is_excused = |node: &NodeId| lossy.len() >= 2 && lossy.contains(node);
        let me = self.config.node;
        let until = now.after(self.config.detection_ms * 2);
        for node in silent
            .into_iter()
            .filter(|node| *node != me && !is_excused(node))
        {
            let text =
                format!("node did not answer a view proposal; retrying without it: node={node}");
            log(fx, Level::Warn, text);
            self.avoided.insert(node, until);
        }
        self.give_up(now);
    }

    fn give_up(&mut self, now: Instant) {
        self.proposer = Proposer::Idle { not_before: now };
    }

    #[expect(clippy::too_many_arguments, reason = "the fields of one message")]
    pub(super) fn handle_promise(
        &mut self,
        now: Instant,
        from: NodeId,
        ballot: Ballot,
        base: Option<ViewId>,
        received: u64,
        floor: u64,
        pending: Option<(Ballot, Value)>,
        fx: &mut dyn Sink,
    ) {
        let Proposer::Asking(attempt) = &mut self.proposer else {
            return;
        };
        let is_target = attempt.targets.iter().any(|target| target.node == from);
        if attempt.ballot != ballot || !is_target {
            return;
        }
        let promise = Promise {
            base,
            received,
            floor,
            pending: pending.filter(|(_, value)| value.base == attempt.base),
        };
        let before = attempt.promises.insert(from, promise);
        if before.is_some_and(|before| before.received < received) {
            // It is catching up, which may take long where packets are lost.
            attempt.started = now;
        }
        self.even_out(now, fx);
    }

    /// When all have promised: sees that all members of the base have the same
    /// messages of it, then asks to accept.
    fn even_out(&mut self, now: Instant, fx: &mut dyn Sink) {
        let Proposer::Asking(attempt) = &self.proposer else {
            return;
        };
        if attempt.promises.len() < attempt.targets.len() {
            return;
        }
        if let Some(text) = self.doubt(attempt) {
            return self.outvoted(now, &text, fx);
        }
        let flush = attempt.flush();
        let uneven = attempt.uneven();
        if uneven.is_empty() {
            return self.ask_to_accept(now, flush, fx);
        }
        let Some(installed) = &self.view else {
            return;
        };
        let (view, have) = (installed.value.id, installed.order.received());
        let (mut out, mut filled) = (Vec::new(), attempt.filled.clone());
        let mut is_due = |node, received: u64, last| {
            let filled = filled.entry(node).or_default();
            let is_due = received >= *filled;
            if is_due {
                *filled = last_fetched(received + 1, last);
            }
            is_due
        };
        let me = self.config.node;
        if uneven.contains_key(&me) && have < flush && is_due(me, have, flush) {
            let mut holders = attempt.promises.iter();
            let holder = holders.find(|(_, promise)| promise.received >= flush);
            out.extend(holder.map(|(node, _)| {
                let (first, last) = (have + 1, flush);
                (*node, Message::Fetch { view, first, last })
            }));
        }
        let last = flush.min(have);
        for (node, received) in uneven {
            if node != me && is_due(node, received, last) {
                let entries = installed.order.entries(received + 1, last).into_iter();
                out.extend(entries.map(|entry| (node, Message::Fill { view, entry })));
            }
        }
        if let Proposer::Asking(attempt) = &mut self.proposer {
            attempt.filled = filled;
        }
        self.post_all(out, fx);
    }

    /// Whether the base may have a successor that this node does not know. Where
    /// members of the base have no majority, a majority without them may have
    /// decided one: a node of it that started again still knows its number.
    fn doubt(&self, attempt: &Attempt) -> Option<String> {
        let base = attempt.base?;
        let stayers = attempt
            .promises
            .iter()
            .filter(|(_, promise)| promise.base.is_some());
        let has_majority = self.config.is_majority(stayers.map(|(node, _)| *node));
        let witness = |(_, promise): &(&NodeId, &Promise)| {
            promise.base.is_none() && promise.floor > base.number
        };
        let (node, promise) = attempt.promises.iter().find(witness)?;
        (!has_majority).then(|| {
            format!(
                "{} was in view {} before it restarted, but this node is still in view {}",
                self.config.name(*node),
                promise.floor,
                base.number
            )
        })
    }

    fn ask_to_accept(&mut self, now: Instant, flush: u64, fx: &mut dyn Sink) {
        let tag = self.draw();
        let idle = Proposer::Idle { not_before: now };
        let Proposer::Asking(attempt) = std::mem::replace(&mut self.proposer, idle) else {
            return;
        };
        let value = match attempt.pending() {
            // The pending value may have been decided, so no other value is allowed.
            Some(value) => value.clone(),
            None => {
                let value = self.new_value(&attempt, flush, tag);
                if !self.is_legal_value(&value) {
                    // The ground for the view has gone since the proposal: a fenced node was heard.
                    let not_before = now.after(self.config.short_interval_ms());
                    self.proposer = Proposer::Idle { not_before };
                    return;
                }
                self.assert_legal(&value);
                value
            }
        };
        self.proposer = Proposer::Accepting(attempt, value, BTreeSet::new());
        self.ask_again(fx);
    }

    fn new_value(&self, attempt: &Attempt, flush: u64, tag: u64) -> Value {
        let base = attempt.base.map_or(0, |base| base.number).max(self.floor);
        // A floor that is farther ahead was made up; no node would accept a view based on it.
        let floors = attempt.promises.values().map(|promise| promise.floor);
        let floors = floors.filter(|floor| *floor < base.saturating_add(NUMBER_JUMP));
        let highest = base.max(floors.max().unwrap_or(0));
        let (groups, leaving) = self.at_the_end(flush);
        let members = attempt.targets.iter();
        let ground = self.ground(&attempt.targets, &leaving);
        let begins_alone = attempt.base.is_none() && ground == Some(Ground::Fencing);
        let number = highest + if begins_alone { UNHEARD_VIEWS } else { 1 };
        Value {
            id: ViewId { number, tag },
            base: attempt.base,
            flush,
            quorate: ground.is_some_and(Ground::is_quorate),
            takes: self.due_recount(&attempt.targets),
            members: members.map(|m| (*m, self.joins(m))).collect(),
            departed: self.fates(&attempt.targets, &leaving),
            groups,
        }
    }

    /// The group table at the end of the present view, and whose clean leave is agreed then.
    pub(super) fn at_the_end(&self, flush: u64) -> (Vec<u8>, BTreeSet<NodeId>) {
        let Some(installed) = &self.view else {
            return (crate::groups::Groups::default().encode(), BTreeSet::new());
        };
        let mut groups = installed.groups.clone();
        let mut leaving = installed.leaving.clone();
        for (sender, bytes) in installed.order.preview(flush) {
            super::local::apply(&mut groups, &mut leaving, sender, &bytes);
        }
        (groups.encode(), leaving)
    }

    pub(super) fn handle_accepted(
        &mut self,
        now: Instant,
        from: NodeId,
        ballot: Ballot,
        fx: &mut dyn Sink,
    ) {
        let Proposer::Accepting(attempt, value, accepted) = &mut self.proposer else {
            return;
        };
        if attempt.ballot != ballot {
            return;
        }
        accepted.insert(from);
        if attempt
            .targets
            .iter()
            .any(|target| !accepted.contains(&target.node))
        {
            return;
        }
        let id = value.id;
        let targets: Vec<NodeId> = attempt.targets.iter().map(|target| target.node).collect();
        self.give_up(now);
        let me = self.config.node;
        for node in targets.into_iter().filter(|node| *node != me) {
            self.post(node, &Message::Commit { id }, fx);
        }
        self.handle_decided(now, me, id, fx);
    }

    /// Somebody promised another ballot: try again later with a larger one.
    pub(super) fn handle_reject(
        &mut self,
        now: Instant,
        ballot: Ballot,
        promised: Ballot,
        fx: &mut dyn Sink,
    ) {
        if !self.take_round(promised.round) {
            return;
        }
        let mine = self
            .proposer
            .attempt()
            .is_some_and(|attempt| attempt.ballot == ballot);
        if mine {
            let text = format!("proposal rejected: round={}", ballot.round);
            log(fx, Level::Debug, text);
            let interval = self.config.short_interval_ms();
            let pause = interval + self.draw() % (2 * interval);
            self.proposer = Proposer::Idle {
                not_before: now.after(pause),
            };
        }
    }
}

impl Attempt {
    fn missing(&self, answered: impl Fn(NodeId) -> bool) -> Vec<NodeId> {
        let nodes = self.targets.iter().map(|target| target.node);
        nodes.filter(|node| !answered(*node)).collect()
    }

    /// The value that was accepted in the latest earlier ballot.
    fn pending(&self) -> Option<&Value> {
        let pending = self
            .promises
            .values()
            .filter_map(|promise| promise.pending.as_ref());
        let latest = pending.max_by_key(|(ballot, _)| *ballot);
        latest.map(|(_, value)| value)
    }

    /// Members of the base that stay and lack messages of it, and what they have.
    fn uneven(&self) -> BTreeMap<NodeId, u64> {
        let (flush, pending) = (self.flush(), self.pending());
        let promises = self.promises.iter();
        promises
            .filter(|(node, promise)| {
                let stays = pending.is_none_or(|value| value.member(**node).is_some());
                promise.base.is_some() && stays && promise.received < flush
            })
            .map(|(node, promise)| (*node, promise.received))
            .collect()
    }

    /// Targets without a promise, or with one that lacks messages. The promise that a node sends
    /// when it has caught up may be lost or overtaken, so both kinds are asked again.
    fn unready(&self) -> Vec<NodeId> {
        let uneven = self.uneven();
        self.missing(|node| self.promises.contains_key(&node) && !uneven.contains_key(&node))
    }

    /// The last message of the base that will be delivered in it.
    fn flush(&self) -> u64 {
        let members = self
            .promises
            .values()
            .filter(|promise| promise.base.is_some());
        let highest = members.map(|promise| promise.received).max().unwrap_or(0);
        self.pending().map_or(highest, |value| value.flush)
    }
}
