// SPDX-License-Identifier: GPL-2.0-only
//! The membership layer: agreement on views, quorum, and the total order within each view.
//!
//! [`State`] holds what this node knows, and answers all questions about quorum. The three Paxos
//! roles act on it, each with its own state. The layer reads the failure detector and queues
//! messages through a [`Context`]. A change that concerns other layers is returned as a
//! [`Transition`].

mod acceptor;
mod announced;
mod ballot;
mod barred;
mod clique;
mod context;
mod eviction;
mod evidence;
pub(crate) mod explain;
mod history;
mod in_doubt;
mod learner;
mod lost_state;
mod mismatch;
pub(crate) mod permissive;
mod plan;
mod preference;
mod proposer;
mod recount;
mod site;
mod state;
mod storage;
#[cfg(test)]
mod tests;
mod tie;
mod view;
mod window;
mod witness;

pub(crate) use context::Constraints;
pub(crate) use context::Context;
pub(crate) use context::Decided;
pub(crate) use context::Transition;
pub use evidence::DeadWire;
pub use state::Standing;
pub(crate) use state::State;
pub(crate) use view::Delivery;
pub use window::WINDOW_MS_MAX;
pub use window::WindowStatus;

use std::collections::BTreeMap;

use cmand_view::protocols;

use self::permissive::Stalemate;
use crate::BootId;
use crate::Config;
use crate::Effect;
use crate::Event;
use crate::Fencing;
use crate::Incarnation;
use crate::Instant;
use crate::Member;
use crate::NodeId;
use crate::RememberedConfig;
use crate::Tie;
use crate::Ties;
use crate::View;
use crate::ViewId;
use crate::detector::Peers;
use crate::effect::StateWrite;
use crate::endpoint::Origin;
use crate::env::ActiveConfig;
use crate::env::Env;
use crate::env::Output;
use crate::event::ViewSummary;
use crate::groups::Change;
use crate::order::Order;
use crate::wire::Ballot;
use crate::wire::HalfFields;
use crate::wire::Health;
use crate::wire::Heartbeat;
use crate::wire::LATER_FIELDS;
use crate::wire::Message;
use crate::wire::NUMBER_JUMP;
use crate::wire::Value;

use acceptor::Acceptor;
use ballot::Promise;
use barred::Barred;
use cmand_quorum::Ground;
use evidence::Evidence;
use history::Votes;
use learner::Learner;
use mismatch::Mismatches;
use proposer::Proposer;
use recount::Recount;
use view::Installed;
use witness::Petitioner;

#[derive(Debug)]
pub(crate) struct Membership {
    state: State,
    proposer: Proposer,
    acceptor: Acceptor,
    learner: Learner,
    stalemate: Stalemate,
}

impl Membership {
    pub(crate) fn new(env: Env) -> Self {
        Self {
            state: State::new(env),
            proposer: Proposer::new(env.config.seed),
            acceptor: Acceptor::default(),
            learner: Learner::default(),
            stalemate: Stalemate::default(),
        }
    }

    /// Starts a new local incarnation.
    pub(crate) fn restart(&mut self, env: Env, out: &mut Output) {
        self.state.announced.set_peers(BTreeMap::new(), out);
        self.state.petitioner.retain(None, out);
        self.state.window.close(out);
        *self = Self {
            state: self.state.successor(env),
            proposer: self.proposer.successor(),
            ..Self::new(env)
        };
    }

    pub(crate) fn state(&self) -> &State {
        &self.state
    }

    pub(crate) fn limit_protocol(&mut self, protocol: u16) {
        self.state.own_protocol = protocol.min(protocols::CMAND.max);
    }

    /// The successor that this node has accepted, and that may be decided.
    pub(crate) fn pending(&self) -> Option<&Value> {
        self.acceptor.pending()
    }

    fn is_pledged(&self) -> bool {
        self.acceptor.blocking().is_some() && self.state.standing == Standing::Member
    }

    /// The nodes of the ballot that blocks this node, if they may decide without a majority. Such
    /// a ballot starts only after any grant or fencing that it needs.
    pub(crate) fn deciding_minority(&self, config: &ActiveConfig) -> Option<&[Member]> {
        let nodes = self.acceptor.blocking().filter(|_| self.is_pledged())?;
        let ground = self.state.ground(config, nodes, self.state.leaving())?;
        let is_theirs =
            |value: &Value| value.takes.is_none() && value.incarnations().eq(nodes.iter().copied());
        (ground != Ground::Majority && self.pending().is_none_or(is_theirs)).then_some(nodes)
    }

    pub(crate) fn set_standby(&mut self, is_standby: bool) {
        self.state.is_standby = is_standby;
    }

    pub(crate) fn set_startup_fencing(&mut self, is_complete: bool) {
        self.state.has_startup_fencing = is_complete;
    }

    pub(crate) fn evidence_mut(&mut self) -> &mut Evidence {
        &mut self.state.evidence
    }

    pub(crate) fn mismatches_mut(&mut self) -> &mut Mismatches {
        &mut self.state.mismatches
    }

    pub(crate) fn petitioner_mut(&mut self) -> &mut Petitioner {
        &mut self.state.petitioner
    }

    /// Whether the retransmission timer is needed.
    pub(crate) fn is_busy(&self) -> bool {
        self.proposer.is_busy() || self.state.order().is_some_and(Order::is_busy)
    }

    /// Discounts the time of a local pause from all timeouts.
    pub(crate) fn resume(&mut self, now: Instant) {
        self.acceptor.note_progress(now);
        self.proposer.resume(now);
        self.learner = Learner::default();
    }

    /// Whether this node takes part in a proposed ballot.
    pub(crate) fn is_invited(
        &mut self,
        cx: &mut Context,
        ballot: Ballot,
        base: Option<ViewId>,
        members: &[Member],
    ) -> bool {
        let is_first = base.is_none() && self.state.view.is_none();
        members.contains(&cx.peers.config.me())
            && !matches!(self.state.standing, Standing::Going { .. })
            && self.proposer.observe_round(ballot.round, cx.out)
            && (!is_first || self.state.may_bootstrap(cx.peers).is_ok())
    }

    /// Handles a message. A `Propose` must have passed [`Self::is_invited`].
    pub(crate) fn handle_message(
        &mut self,
        cx: &mut Context,
        from: NodeId,
        message: Message,
    ) -> Option<Transition> {
        let (state, acceptor) = (&mut self.state, &mut self.acceptor);
        match message {
            Message::Propose { members, .. } if state.abstains(cx.peers.config, &members) => {}
            Message::Propose {
                ballot,
                base,
                members,
            } => acceptor.handle_propose(state, cx, from, ballot, base, &members),
            Message::Promise {
                ballot,
                base,
                received,
                floor,
                pending,
                open,
            } => {
                if let Some(joiner) = self
                    .proposer
                    .target(ballot, from)
                    .filter(|_| base.is_none())
                {
                    state.history.note_votes(joiner, Votes { floor, open });
                }
                let promise = Promise {
                    base,
                    received,
                    floor,
                    pending,
                };
                self.proposer
                    .handle_promise(state, cx, from, ballot, promise);
            }
            Message::Reject { ballot, promised } => {
                self.proposer.handle_reject(cx, ballot, promised)
            }
            Message::Accept { ballot, value } => {
                acceptor.handle_accept(state, cx, from, ballot, value)
            }
            Message::Accepted { ballot } => {
                let id = self.proposer.handle_accepted(cx, from, ballot)?;
                return self.learn(cx, cx.peers.config.node, id);
            }
            Message::Commit { id } => return self.learn(cx, from, id),
            Message::Install { value } => return learner::adopt(state, acceptor, cx, from, value),
            Message::Fill { view, entry } => acceptor.handle_fill(state, cx, from, view, entry),
            Message::Refuse { incarnation, text } => self.refused(cx, from, incarnation, &text),
            Message::Window { view, notice } => {
                let is_current = state.view_id() == Some(view) && state.member(from).is_some();
                let now = cx.peers.now;
                if is_current
                    && state.window.handle_notice(now, from, notice, cx.out)
                    && let Some(notice) = state.window.notice(now, false)
                {
                    cx.send(from, Message::Window { view, notice });
                }
            }
            Message::FetchView { .. }
            | Message::Fetch { .. }
            | Message::Submit { .. }
            | Message::Order { .. }
            | Message::Run { .. }
            | Message::Ack { .. }
            | Message::Stable { .. } => {
                let view = state.view.as_mut()?;
                view.handle_message(cx.peers.now, from, message, &mut cx.messages);
            }
            Message::Heartbeat(_)
            | Message::File { .. }
            | Message::Offer { .. }
            | Message::Marks(_)
            | Message::Expelled { .. }
            | Message::Lease { .. } => {}
        }
        None
    }

    /// Learns from another node that a view is decided.
    pub(crate) fn learn(
        &mut self,
        cx: &mut Context,
        from: NodeId,
        id: ViewId,
    ) -> Option<Transition> {
        learner::learn(&self.state, &mut self.acceptor, cx, from, id)
    }

    fn refused(&mut self, cx: &mut Context, from: NodeId, addressee: Incarnation, text: &str) {
        // A member cannot be rejected, nor can a node for a key that it is about to replace.
        if addressee == cx.peers.config.incarnation
            && self.state.standing == Standing::Joining
            && !cx.peers.transport.keyring().is_catching_up()
        {
            let reason = format!("{} reports: {text}", cx.peers.config.name(from));
            // The sender may be the one with the stale file.
            if cx.peers.config.is_permissive {
                self.state.rejection = Some((cx.peers.now, reason));
            } else {
                self.state.standing = Standing::Refused;
                cx.out.push(Effect::Refused { reason });
            }
        }
    }

    /// Handles the newest proof of a peer that has this node's configuration.
    pub(crate) fn handle_heartbeat(
        &mut self,
        cx: &mut Context,
        origin: Origin,
        beat: &Heartbeat,
    ) -> Option<Transition> {
        let (state, from, now) = (&mut self.state, origin.node, cx.peers.now);
        state.mismatches.note_match(cx.peers, from);
        // `quorum unblock` spreads among the nodes that wait, and ends with any view.
        state.skips_wait =
            (state.skips_wait || beat.waives) && beat.view.or(state.view_id()).is_none();
        self.proposer.observe_round(beat.round, cx.out);
        if beat.view != state.view_id() {
            return self
                .learner
                .compare_views(state, &mut self.acceptor, cx, origin, beat);
        }
        let order = state.order_mut()?;
        order.take_heartbeat(from, beat.received, beat.stable, now, &mut cx.messages);
        state.mismatches.note_blocked(from, beat.stopped);
        None
    }

    /// Handles a proof of a node with another configuration. See [`Mismatches::meet`].
    pub(crate) fn handle_mismatch(
        &mut self,
        cx: &mut Context,
        from: Origin,
        beat: &Heartbeat,
        needs_offer: bool,
    ) -> Option<Message> {
        // A node that joins during a push is briefly behind its own view, and no second cluster.
        let is_fellow = self.state.value().is_some_and(|view| {
            view.has(from.node, from.incarnation) && [Some(view.id), view.base].contains(&beat.view)
        });
        let (has_votes, known) = (
            self.state.has_votes(cx.peers) && !is_fellow,
            &mut self.state.mismatches,
        );
        known.meet(cx, from, (has_votes, beat), needs_offer)
    }

    /// See [`learner::compare_mismatched`].
    pub(crate) fn compare_mismatched(
        &self,
        peers: Peers,
        from: Origin,
        beat: &Heartbeat,
    ) -> Option<Transition> {
        learner::compare_mismatched(&self.state, peers, from, beat)
    }

    /// The heartbeat without its per-peer fields.
    pub(crate) fn heartbeat(&self, peers: Peers, limits: Constraints) -> Heartbeat {
        let state = &self.state;
        let heard = Vec::from_iter(state.eligible(peers).map(|(member, _)| member.node));
        let (silent, dead) = state.evidence.accusations(peers, state.value(), limits);
        let health = Health {
            disk: state.storage.disk(peers.env()),
            is_blank: state::is_blank(state, peers, &peers.config.me())
                || state.is_provisional() && state.storage.is_blank(),
            ..peers.health(&heard)
        };
        let half = HalfFields {
            disk_test: state.storage.test_result(peers.env()),
            is_pledged: self.is_pledged(),
            is_expelled: state.standing == Standing::Expelled,
            mark: state.storage.half().map(HalfFields::shorten),
        };
        debug_assert!(!state.skips_wait || state.view.is_none());
        let unanswered_ms = state.evidence.unanswered_ms(peers.now);
        Heartbeat {
            boot: peers.config.boot,
            config: peers.config.digest(),
            time: peers.now.0,
            echo: (Incarnation(0), 0),
            view: state.view_id(),
            quorate: state.has_votes(peers),
            stopped: state.mismatches.has_own_conflict(),
            founds: state.founds(peers),
            waives: state.skips_wait,
            member: false,
            blocked: self.acceptor.blocked_since().is_some() || state.petitioner.is_view_spent(),
            joining: state.standing == Standing::Joining,
            round: self.proposer.round(),
            heard,
            received: state.order().map_or(0, Order::received),
            stable: state.order().map_or(0, Order::stable),
            unanswered_ms: u32::try_from(unanswered_ms).unwrap_or(u32::MAX),
            silent,
            dead,
            largest: 0,
            links: None,
            protocol: state.own_protocol,
            lacks_module: false,
            later: [&health.encode(), &half.encode(), LATER_FIELDS].concat(),
            padding: 0,
        }
    }

    /// Starts a ballot if a new view is due and this node should propose it.
    pub(crate) fn consider(&mut self, cx: &mut Context) {
        let (peers, state) = (cx.peers, &mut self.state);
        let is_late = |member: Member| {
            peers.silent_ms(member.node) >= Some(peers.config.late_ms())
                || peers.is_off(member.node)
        };
        let may_petition =
            matches!(peers.config.ties, Ties::Witness(_)) && state.members().any(is_late);
        state.storage.test(peers.now, may_petition, cx.out);
        self.proposer.consider(&mut self.state, &self.acceptor, cx);
    }

    /// Gives up a view that cannot be continued.
    pub(crate) fn check_view(&mut self, peers: Peers, is_disposable: bool) -> Option<Transition> {
        self.state.mismatches.expire(peers.env());
        let stalemate = self.stalemate.check(&self.state, peers, is_disposable);
        in_doubt::disproof(&self.state, peers)
            .or(stalemate)
            .map(Transition::Evicted)
    }

    /// Repeats or abandons the current ballot.
    pub(crate) fn retry_ballot(&mut self, cx: &mut Context) {
        self.proposer.retry(&self.state, cx);
    }

    /// The total order of the current view.
    pub(crate) fn order_mut(&mut self) -> Option<&mut Order> {
        self.state.order_mut()
    }

    /// Delivers the next stable operation or, at the end of a view, the next one up to `flush`.
    pub(crate) fn deliver(
        &mut self,
        env: Env,
        flush: Option<u64>,
        out: &mut Output,
    ) -> Option<(NodeId, Delivery)> {
        let (node, delivery) = self.state.view.as_mut()?.deliver(env.config.node, flush)?;
        if matches!(delivery, Delivery::Leave) {
            out.report(Event::NodeLeaving { node });
            if node == env.config.node {
                self.state.standing = Standing::Going { since: env.now };
            }
        }
        Some((node, delivery))
    }

    /// Installs a view after the flush of its predecessor, and returns the group changes.
    pub(crate) fn install(&mut self, cx: &mut Context, decided: Decided) -> (View, Vec<Change>) {
        let (state, env) = (&mut self.state, cx.peers.env());
        let view = view::public(&decided.value);
        state.history.note_departures(env.config.node, &view);
        if view.quorate {
            state.history.note_quorate(&decided.value);
            let mark = site::mark(env.config, decided.value.nodes());
            state.storage.set_half(env.now, mark, cx.out);
        }
        let old_members = Vec::from_iter(state.members());
        let (installed, changes) = Installed::new(env.config.node, decided, state.view.take());
        state.view = Some(installed);
        state.skips_wait = false;
        state.is_vouched_for &= state.is_provisional();
        if state.standing == Standing::Joining {
            state.standing = Standing::Member;
        }
        state.storage.settle(env.now, view.number, cx.out);
        state.announced.forget_quorum();
        state.evidence.reset(env.now);
        state.tie.note_view(env, &view);
        if !state.members().eq(old_members) {
            std::mem::take(&mut state.window).close(cx.out);
        }
        state.petitioner.retain(None, cx.out);
        state.petitioner = state.petitioner.successor();
        self.acceptor.note_installed();
        self.proposer = self.proposer.successor();
        self.learner = Learner::default();
        let summary = ViewSummary(view.clone());
        cx.out.report(Event::ViewInstalled { view: summary });
        cx.out.push(Effect::View(view.clone()));
        if view.quorate {
            self.remember_config(env.config, cx.out);
        }
        self.announce_quorum(cx);
        self.announce_peers(cx);
        (view, changes)
    }

    pub(crate) fn begin_leave(&mut self) {
        self.state.standing = Standing::Leaving;
    }

    /// Ends this incarnation with a clean leave.
    pub(crate) fn finish_leave(&mut self, out: &mut Output) {
        self.state.announced.set_peers(BTreeMap::new(), out);
        self.state.standing = Standing::Left;
        out.push(Effect::Left);
    }

    /// Ends this incarnation because the cluster continued without it.
    pub(crate) fn expel(&mut self, reason: String, out: &mut Output) {
        debug_assert!(!self.state.standing.is_end(), "an incarnation ends once");
        self.state.announced.set_peers(BTreeMap::new(), out);
        self.state.standing = Standing::Expelled;
        out.push(Effect::Quorum {
            quorate: false,
            may_lock: false,
            reason: reason.clone(),
        });
        out.push(Effect::Expelled { reason });
    }

    /// Reports the changes of reachable and of late members, of quorum and of a tie.
    pub(crate) fn announce(&mut self, cx: &mut Context) {
        self.announce_peers(cx);
        self.announce_quorum(cx);
        self.announce_tie(cx);
        if !self.state.standing.is_end() {
            let late = self.state.late_members(cx.peers);
            self.state.announced.set_late(late, cx.out);
        }
    }

    fn announce_peers(&mut self, cx: &mut Context) {
        if !self.state.standing.is_end() {
            let members = self.state.members().map(|it| (it.node, it.incarnation));
            let up = members
                .filter(|(node, it)| cx.peers.beat_of(*node, *it).is_some())
                .collect();
            self.state.announced.set_peers(up, cx.out);
        }
    }

    fn announce_quorum(&mut self, cx: &mut Context) {
        let state = &mut self.state;
        let quorate = state.is_quorate(cx.peers);
        if quorate {
            self.learner = Learner::default();
        }
        let may_lock = quorate || state.is_remnant(cx.peers);
        if !state.standing.is_end() && state.announced.set_quorum(cx.peers.now, quorate, may_lock) {
            if quorate {
                state.assert_may_act(cx.peers);
            }
            let reason = explain::inquorate(state, cx.peers);
            cx.out.push(Effect::Quorum {
                quorate,
                may_lock,
                reason,
            });
        }
    }

    fn announce_tie(&mut self, cx: &mut Context) {
        let (state, me) = (&mut self.state, cx.peers.config.me());
        let tie = state.current_tie(cx.peers);
        let is_postponed = tie.is_some_and(|tie| {
            let opponent = Vec::from_iter(state.member(tie.node).copied());
            state.tie.awaited().is_none() && state.postpones(cx.peers, &[me], &opponent)
        });
        let age_ms = tie.map(|it| cx.peers.heartbeat_age_ms(it.node).unwrap_or(0));
        let overdue_ms = age_ms.map(|it| it.saturating_sub(cx.peers.config.detection_ms));
        let postponed_ms = state
            .window
            .note_tie(cx.peers.now, overdue_ms, is_postponed);
        let mut tie = tie.filter(|_| !is_postponed).map(|tie| Tie {
            postponed_ms,
            early_ms: tie::early_ms(cx.peers, tie.node),
            has_exited: cx.peers.has_exited(tie.node),
            ..tie
        });
        if let Some((view, other)) = state.view.as_ref().zip(tie::opponent(cx.peers.config)) {
            state.preference.observe(cx.peers, view, other);
            if let Some(tie) = tie.as_mut().filter(|it| state.tie.is_new(it)) {
                state
                    .preference
                    .apply(tie, cx.peers, view, state.has_heard_all(cx.peers));
            }
        }
        state.tie.announce(tie, cx.out);
    }

    /// See [`crate::Core::set_window`].
    pub(crate) fn set_window(&mut self, cx: &mut Context, nodes: Vec<NodeId>, left_ms: u32) {
        let origin = (cx.peers.now, cx.peers.config.node);
        self.state.window.set(origin, nodes, left_ms, cx.out);
        self.spread_window(cx);
    }

    /// Ends a window that is over, and sends its last change to the members that may lack it.
    pub(crate) fn spread_window(&mut self, cx: &mut Context) {
        let now = cx.peers.now;
        self.state.window.expire(now, cx.out);
        let Some((view, notice)) = self
            .state
            .view_id()
            .zip(self.state.window.notice(now, true))
        else {
            return;
        };
        for node in self.state.uninformed(cx.peers.config) {
            let notice = notice.clone();
            cx.send(node, Message::Window { view, notice });
        }
    }

    /// Reports why this node cannot form a new cluster, whenever the cause changes.
    pub(crate) fn announce_bootstrap(&mut self, cx: &mut Context) {
        let state = &mut self.state;
        let result = state.view.is_none().then(|| state.may_bootstrap(cx.peers));
        let blocker = result.and_then(Result::err);
        state.announced.set_blocker(blocker, cx.out);
    }

    /// Records the fencing of the other node in a tie. Returns `false` if that tie is over.
    pub(crate) fn confirm_fenced(&mut self, cx: &mut Context, tie: &Tie, how: Fencing) -> bool {
        self.announce_tie(cx);
        self.state.tie.confirm(cx.peers.now, tie, how, cx.out)
    }

    /// See [`crate::Core::witness_recorded`].
    pub(crate) fn note_recorded(&mut self, cx: &mut Context, witness: u128, recorded: u64) {
        let state = &mut self.state;
        // The upper limit keeps a faulty witness from exhausting the view numbers.
        if recorded >= NUMBER_JUMP / 2 || cx.peers.config.ties != Ties::Witness(witness) {
            return;
        }
        state.history.witnessed = Some(recorded);
        if let Some(ViewId { number: view, .. }) = state.view_id()
            && view <= recorded
            && state.is_quorate(cx.peers)
        {
            if recorded > state.storage.floor() {
                cx.out.report(Event::WitnessAhead { view, recorded });
                state.storage.raise_floor(cx.peers.now, recorded, cx.out);
            }
            state.petitioner.spend_view();
        }
    }

    /// Handles a proof from any incarnation, even an expelled one, and returns whether it refutes a
    /// fencing result.
    pub(crate) fn note_proof(&mut self, node: NodeId, beat: &Heartbeat, out: &mut Output) -> bool {
        self.state.barred.report(node, beat.boot, out);
        self.state.tie.refute(node, beat, out)
    }

    pub(crate) fn evaluate_evidence(&mut self, cx: &mut Context) {
        let view = self.state.view.as_ref().map(Installed::value);
        self.state.evidence.evaluate(cx.peers, view, cx.limits);
    }

    pub(crate) fn bar(&mut self, nodes: &[(NodeId, Option<BootId>)]) {
        self.state.barred = Barred::new(nodes);
    }

    /// Bars these nodes too.
    pub(crate) fn bar_more(&mut self, nodes: Vec<NodeId>) {
        self.state.barred.extend(nodes);
    }

    pub(crate) fn waive_wait_for_all(&mut self) {
        self.state.skips_wait = self.state.view.is_none();
    }

    /// See [`crate::Core::accept_config`].
    pub(crate) fn accept_config(&mut self, config: &ActiveConfig, out: &mut Output) {
        self.state.mismatches.accept();
        self.state.is_vouched_for = self.state.is_provisional();
        out.report(Event::ConfigAccepted);
        // The operator vouches for the configuration, and not for the views that were missed.
        if self.state.view.is_none() && !self.state.is_config_confirmed(config) {
            self.state.storage.start_afresh(out);
        }
    }

    /// A provisional view confirms no configuration, so it leaves the stored one alone.
    fn remember_config(&mut self, config: &ActiveConfig, out: &mut Output) {
        let state = &mut self.state;
        // The other members may yet activate a prepared recount.
        let is_stored = state.storage.config() == RememberedConfig::Digest(config.majorities());
        if state.recount.is_none() && !is_stored && !state.is_provisional() {
            state.storage.store_config(config.majorities(), out);
        }
    }

    /// Handles the result of a write of the state file.
    pub(crate) fn stored(&mut self, cx: &mut Context, result: Result<StateWrite, String>) {
        self.state.storage.note_result(result);
        self.acceptor.acknowledge(&self.state, cx);
    }

    pub(crate) fn retry_storage(&mut self, now: Instant, out: &mut Output) {
        self.state.storage.retry(now, out);
    }

    /// Prepares and stores a change of nodes or votes, which the successor of `base` may activate.
    pub(crate) fn prepare_recount(
        &mut self,
        base: ViewId,
        old: &Config,
        new: Config,
        out: &mut Output,
    ) {
        let members = Vec::from_iter(self.state.members().map(|it| it.node));
        let is_unsafe =
            old.is_permissive && old.rule().check_change(&new.rule(), &members).is_err();
        let is_provisional = base.is_provisional() || is_unsafe;
        if !is_provisional {
            self.state.storage.store_config(new.majorities(), out);
        }
        self.state.recount = Some(Recount::new(base, new, is_provisional));
    }

    /// Records that all members voted for this change.
    pub(crate) fn commit_recount(&mut self, new: &Config) {
        self.state.recount.iter_mut().for_each(|it| it.commit(new));
    }

    /// Discards the prepared change, if any. Returns `false` if a view may still activate it.
    pub(crate) fn abort_recount(&mut self, config: &ActiveConfig, out: &mut Output) -> bool {
        let is_pending = self.acceptor.pending().is_some_and(|it| it.takes.is_some());
        // An expelled node does not know how the others continued.
        let may_abort = !is_pending && !self.state.standing.is_end();
        let recount = &mut self.state.recount;
        if recount
            .take_if(|it| may_abort && !it.is_committed())
            .is_some()
        {
            self.remember_config(config, out);
        }
        self.state.recount.is_none()
    }

    /// Ends the prepared change with the next view, and returns it if that view activates it.
    pub(crate) fn finish_recount(
        &mut self,
        config: &ActiveConfig,
        next: &Value,
        out: &mut Output,
    ) -> Option<Config> {
        let new = self.state.recount.take().map(Recount::into_config);
        if next.takes.is_some() {
            let prepared = new.as_ref().map(Config::majorities);
            assert_eq!(next.takes, prepared, "only a prepared change is accepted");
            return new;
        }
        if new.is_some() {
            self.remember_config(config, out);
        }
        None
    }
}
