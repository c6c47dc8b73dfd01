// SPDX-License-Identifier: GPL-2.0-only
//! This daemon's membership of the domain: it follows the total order, and keeps the [`Replica`].
//!
//! A joining daemon gets the state by a state transfer. In a new domain, all initial members send
//! their saved state, and nothing is known until the last one has. A later member sends the entries
//! that the domain lacks, or an empty list if the domain waits for it (`unheard.rs`).

use std::mem::take;
use std::sync::Arc;

use group_transfer::Begin;
use group_transfer::Hearing;
use group_transfer::Mark;
use group_transfer::Part;
use group_transfer::Transfer;
use group_transfer::Turn;

use super::change::Change;
use super::change::Ordered;
use super::config::Config;
use super::effect::Effect;
use super::replica::Applied;
use super::replica::Context;
use super::replica::Replica;
use super::unheard::Unheard;
use crate::Departure;
use crate::GroupView;
use crate::Instant;
use crate::Member;
use crate::NodeId;
use crate::View;
use crate::snapshot::Contents;
use crate::victim::Place;
use crate::wire::Message;

#[derive(Debug)]
pub(super) struct Membership {
    pub(super) config: Config,
    pub(super) is_quorate: bool,
    view: Option<Arc<View>>,
    transfer: Transfer<Ordered, Contents>,
    replica: Replica,
    /// The position of the last delivered change.
    position: Place,
    /// This daemon's state of earlier domains, until it is sent.
    saved: Contents,
    /// The saved state is sent, and not yet delivered.
    is_recalling: bool,
    unheard: Unheard,
    /// [`Effect::Known`] was emitted for this replica.
    is_announced: bool,
}

impl Membership {
    pub(super) fn new(config: Config) -> Self {
        Self {
            transfer: Transfer::new(config.node, config.limits),
            config,
            is_quorate: false,
            view: None,
            replica: Replica::default(),
            position: Place::default(),
            saved: Contents::default(),
            is_recalling: false,
            unheard: Unheard::default(),
            is_announced: false,
        }
    }

    pub(super) fn set_saved(&mut self, saved: Contents) {
        self.saved = saved;
    }

    pub(super) fn replica(&self) -> &Replica {
        &self.replica
    }

    pub(super) fn view(&self) -> Option<&View> {
        self.view.as_deref()
    }

    /// A member of the cluster view.
    pub(super) fn member(&self, node: NodeId) -> Option<&Member> {
        self.view()?.member(node)
    }

    /// The members of the domain.
    pub(super) fn daemons(&self) -> &[NodeId] {
        self.transfer.members()
    }

    /// The daemons in the order in which they fence: those that have the state, victims last.
    pub(super) fn succession(&self) -> impl Iterator<Item = NodeId> {
        let is_victim = |node: &NodeId| self.replica.is_victim(*node);
        let healthy = self.transfer.knowing().filter(move |node| !is_victim(node));
        healthy.chain(self.transfer.knowing().filter(is_victim))
    }

    pub(super) fn has_replica(&self) -> bool {
        self.transfer.is_known()
    }

    /// Whether the replica includes the saved state of the initial members and of this daemon.
    pub(super) fn is_known(&self) -> bool {
        self.has_replica() && !self.replica.awaits_saved_state() && !self.is_recalling
    }

    /// Whether no cluster member's saved state is awaited either.
    pub(super) fn is_complete(&self) -> bool {
        self.is_known() && self.unheard.nodes().is_empty()
    }

    pub(super) fn may_fence(&self) -> bool {
        self.is_quorate && self.is_known()
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        self.unheard.timeout()
    }

    pub(super) fn poll(&mut self, now: Instant, fx: &mut Vec<Effect>) {
        if self.is_known() && !self.is_announced {
            self.is_announced = true;
            fx.extend([Effect::Known, Effect::Changed]);
        }
        if let Some(nodes) = self.unheard.expire(now) {
            fx.extend([Effect::Unheard { nodes }, Effect::Changed]);
        }
    }

    pub(super) fn handle_group(&mut self, now: Instant, group: &GroupView, out: &mut Vec<Applied>) {
        (self.position.group_view, self.position.count) = (group.number, 0);
        let turn = self.transfer.handle_group(group);
        self.replica.note_members(&group.members);
        self.take_turn(now, turn, out);
        let left = group.departed.iter().filter(|it| it.1 == Departure::Left);
        let left = Vec::from_iter(left.map(|(node, _)| *node));
        if !left.is_empty() {
            self.deliver(now, Change::Left(left), out);
        }
    }

    pub(super) fn handle_ask(&mut self, now: Instant, from: NodeId, out: &mut Vec<Applied>) {
        let turn = self.transfer.handle_ask(from);
        self.take_turn(now, turn, out);
    }

    pub(super) fn handle_part(
        &mut self,
        now: Instant,
        from: NodeId,
        part: Part<Contents>,
        out: &mut Vec<Applied>,
    ) {
        let weight = part.content.weight();
        if let Some(begin) = self.transfer.take(from, part, weight) {
            self.install(now, begin, out);
        }
    }

    /// Applies the next change of the total order, or buffers it until the state arrives.
    pub(super) fn deliver(&mut self, now: Instant, change: Change, out: &mut Vec<Applied>) {
        if let Change::View(view) = &change {
            // cmand reports regained quorum in a separate event.
            self.is_quorate &= view.quorate;
            self.view = Some(Arc::new(view.clone()));
            self.position.view = view.number;
        }
        self.position.count = self.position.count.saturating_add(1);
        let (place, view, weight) = (self.position, self.view.clone(), change.weight());
        match self.transfer.hear(
            Ordered {
                place,
                view,
                change,
            },
            weight,
        ) {
            Hearing::Apply(ordered) => self.apply(now, ordered, out),
            Hearing::GaveUp { heard, bytes } => {
                out.push(Effect::GaveUp { heard, bytes }.into());
                out.push(Effect::Send(Message::Ask {}).into());
            }
            Hearing::Kept | Hearing::Missed => {}
        }
    }

    fn apply(&mut self, now: Instant, ordered: Ordered, out: &mut Vec<Applied>) {
        assert!(self.has_replica(), "a change needs the domain's state");
        if let Change::View(view) = &ordered.change {
            self.unheard.note_view(view);
        } else if let Change::Recall { from, is_last, .. } = ordered.change
            && is_last
        {
            self.unheard.note_recalled(from);
            self.is_recalling &= from != self.config.node;
        }
        let mut cx = Context {
            now,
            config: &self.config,
            place: ordered.place,
            view: ordered.view.as_deref(),
            out,
        };
        self.replica.apply(&mut cx, ordered.change);
    }

    fn context<'a>(&'a self, now: Instant, out: &'a mut Vec<Applied>) -> Context<'a> {
        Context {
            now,
            config: &self.config,
            place: self.position,
            view: self.view(),
            out,
        }
    }

    fn take_turn(&mut self, now: Instant, turn: Turn<Ordered, Contents>, out: &mut Vec<Applied>) {
        if let Some(begin) = turn.begin {
            self.install(now, begin, out);
        }
        if let Some(as_of) = turn.offer {
            self.send_snapshot(as_of, out);
        }
    }

    fn send_snapshot(&mut self, as_of: Mark, out: &mut Vec<Applied>) {
        assert!(self.has_replica(), "a snapshot needs the domain's state");
        let snapshot = Contents {
            unheard: self.unheard.nodes().iter().copied().collect(),
            ..self.replica.snapshot()
        };
        let weighed = snapshot.cut().into_iter().map(|part| {
            let weight = part.weight();
            (part, weight)
        });
        let send = |part| Applied::from(Effect::Send(Message::of_part(part)));
        match self.transfer.cut(as_of, weighed.collect()) {
            Ok(parts) => out.extend(parts.into_iter().map(send)),
            Err(large) => out.push(Effect::Unsent(large).into()),
        }
    }

    /// Replaces the replica, and applies the buffered changes.
    fn install(&mut self, now: Instant, begin: Begin<Ordered, Contents>, out: &mut Vec<Applied>) {
        let previous = self.replica.persistent();
        if !previous.victims.is_empty() || !previous.history.is_empty() {
            self.saved = previous;
        }
        out.push(Applied::Replaced);
        let is_new = matches!(begin, Begin::Founded { .. });
        let buffered = match begin {
            Begin::Founded { heard } => {
                let members = self.view.iter().flat_map(|view| &view.members);
                self.unheard = Unheard::new(now, self.config.recall_ms, members.map(|it| it.node));
                let awaited = self.transfer.knowing().collect();
                self.replica = Replica::bootstrap(&mut self.context(now, out), awaited);
                heard
            }
            Begin::Adopted { parts, heard } => {
                let unheard = parts.iter().flat_map(|part| part.unheard.iter().copied());
                self.unheard = Unheard::new(now, self.config.recall_ms, unheard);
                self.replica = Replica::from_snapshot(&mut self.context(now, out), parts);
                self.replica.note_members(self.transfer.members());
                heard
            }
        };
        self.is_announced = false;
        for ordered in buffered {
            self.apply(now, ordered, out);
        }
        self.send_saved(now, is_new, out);
        out.push(Effect::Changed.into());
    }

    fn send_saved(&mut self, now: Instant, is_new: bool, out: &mut Vec<Applied>) {
        let mut saved = take(&mut self.saved);
        // View numbers start again if a majority loses `cmand.view`. A record from before that must
        // not outrank the records that follow it.
        for (_, record) in &mut saved.history {
            if record.place > self.position {
                record.place = Place::default();
            }
        }
        if !is_new {
            self.replica
                .retain_news(&self.context(now, out), &mut saved);
            if saved.is_empty() && !self.unheard.nodes().contains(&self.config.node) {
                return;
            }
        }
        self.is_recalling = true;
        let mut parts = saved.cut().into_iter().peekable();
        while let Some(content) = parts.next() {
            let is_last = parts.peek().is_none();
            out.push(Effect::Send(Message::Recall { content, is_last }).into());
        }
    }
}
