// SPDX-License-Identifier: GPL-2.0-only
//! The Paxos acceptor. A promise also freezes the total order, so that the flush is final.

use super::context::Context;
use super::lost_state::must_refuse;
use super::state::State;
use crate::Instant;
use crate::Member;
use crate::NodeId;
use crate::ViewId;
use crate::detector::Peers;
use crate::order::Order;
use crate::wire::Ballot;
use crate::wire::Entry;
use crate::wire::Message;
use crate::wire::NUMBER_JUMP;
use crate::wire::Value;

#[derive(Debug, Default)]
pub(super) struct Acceptor {
    promised: Ballot,
    /// The nodes of the promised ballot.
    acceptors: Vec<Member>,
    /// When the promised ballot last made progress.
    progress_at: Instant,
    /// The order is frozen for a successor that is not installed yet.
    is_blocked: bool,
    /// Accepted, and not known to be decided.
    pending: Option<(Ballot, Value)>,
    /// The accepted view with the highest number; the latest of several.
    highest: Option<ViewId>,
    /// The promise that waits for the disk: proposer and view number.
    withheld: Option<(NodeId, u64)>,
    /// The acknowledgement that waits for the disk: proposer, ballot and view number.
    owed: Option<(NodeId, Ballot, u64)>,
}

impl Acceptor {
    pub(super) fn promised(&self) -> Ballot {
        self.promised
    }

    pub(super) fn pending(&self) -> Option<&Value> {
        self.pending.as_ref().map(|(_, value)| value)
    }

    /// Whether this incarnation has accepted another view with at least this number.
    pub(super) fn has_passed(&self, view: ViewId) -> bool {
        self.highest
            .is_some_and(|it| it != view && it.number >= view.number)
    }

    /// Keeps a value that is known to be decided, or discards one that cannot be installed.
    pub(super) fn set_pending(&mut self, value: Option<Value>) {
        self.pending = value.map(|value| (self.promised, value));
    }

    /// The last progress of the ballot that blocks this node.
    pub(super) fn blocked_since(&self) -> Option<Instant> {
        self.is_blocked.then_some(self.progress_at)
    }

    /// The nodes of the ballot that blocks this node.
    pub(super) fn blocking(&self) -> Option<&[Member]> {
        self.is_blocked.then_some(&self.acceptors)
    }

    pub(super) fn note_progress(&mut self, now: Instant) {
        self.progress_at = now;
    }

    pub(super) fn note_installed(&mut self) {
        (self.is_blocked, self.pending, self.withheld) = (false, None, None);
    }

    pub(super) fn handle_propose(
        &mut self,
        state: &mut State,
        cx: &mut Context,
        from: NodeId,
        ballot: Ballot,
        base: Option<ViewId>,
        members: &[Member],
    ) {
        let (own, promised) = (state.view_id(), self.promised);
        if own.is_some() && own < base {
            // This node is behind, and has requested the missing view.
            return;
        }
        if own > base || ballot < promised || state.without_joiners(cx, members).is_some() {
            return cx.send(from, Message::Reject { ballot, promised });
        }
        let next = base.map_or(0, |base| base.number.saturating_add(1));
        if next > state.storage.floor().saturating_add(NUMBER_JUMP) {
            return;
        }
        (self.promised, self.progress_at) = (ballot, cx.peers.now);
        self.acceptors = members.to_vec();
        if let Some(order) = state.order_mut() {
            order.freeze();
            self.is_blocked = true;
        }
        state.storage.reserve(cx.peers.now, next, members, cx.out);
        self.withheld = (!state.storage.holds(next)).then_some((from, next));
        self.promise(state, cx, from);
    }

    fn promise(&mut self, state: &State, cx: &mut Context, to: NodeId) {
        if self.withheld.is_some() {
            return;
        }
        assert!(
            state.order().is_none_or(Order::is_frozen),
            "a node freezes its order before it promises"
        );
        self.progress_at = cx.peers.now;
        // A member reports what it has accepted instead.
        let open = state.storage.open_vote().filter(|_| state.view.is_none());
        let promise = Message::Promise {
            ballot: self.promised,
            base: state.view_id(),
            received: state.order().map_or(0, Order::received),
            floor: state.storage.floor(),
            pending: self.pending.clone(),
            open: open.cloned(),
        };
        cx.send(to, promise);
    }

    /// Takes an entry of the flush, and reports any progress to the proposer.
    pub(super) fn handle_fill(
        &mut self,
        state: &mut State,
        cx: &mut Context,
        from: NodeId,
        view: ViewId,
        entry: Entry,
    ) {
        if state.view_id() == Some(view)
            && let Some(order) = state.order_mut()
        {
            let before = order.received();
            order.take_fill(entry);
            if order.received() != before && self.is_blocked && from != cx.peers.config.node {
                self.promise(state, cx, NodeId(self.promised.proposer.0));
            }
        }
    }

    pub(super) fn handle_accept(
        &mut self,
        state: &mut State,
        cx: &mut Context,
        from: NodeId,
        ballot: Ballot,
        value: Value,
    ) {
        let (Peers { now, config, .. }, promised) = (cx.peers, self.promised);
        if state.view_id() == Some(value.id) {
            return cx.send(from, Message::Accepted { ballot });
        }
        if ballot != promised {
            return cx.send(from, Message::Reject { ballot, promised });
        }
        let is_next = state.view_id().is_none_or(|own| value.base == Some(own));
        let lacks_flush = value.has(config.node, config.incarnation)
            && state.order().is_some_and(|it| it.received() < value.flush);
        let refuses = must_refuse(state, cx.peers, &self.acceptors, &value);
        if !is_next || lacks_flush || refuses || !state.is_legal(config, &value) {
            return;
        }
        self.progress_at = now;
        state.storage.raise_floor(now, value.id.number, cx.out);
        if value.quorate && (value.takes.is_some() || !state.has_marked(config, value.nodes())) {
            state.storage.set_half(now, None, cx.out);
        }
        self.owed = Some((from, ballot, value.id.number));
        if self.highest.is_none_or(|it| it.number <= value.id.number) {
            self.highest = Some(value.id);
        }
        self.pending = Some((ballot, value));
        self.acknowledge(state, cx);
    }

    /// Sends the answers whose view number is on disk.
    pub(super) fn acknowledge(&mut self, state: &State, cx: &mut Context) {
        if let Some((to, _)) = self
            .withheld
            .take_if(|(_, view)| state.storage.holds(*view))
        {
            self.promise(state, cx, to);
        }
        if let Some((to, ballot, _)) = self.owed.take_if(|(.., view)| state.storage.holds(*view)) {
            cx.send(to, Message::Accepted { ballot });
        }
    }
}
