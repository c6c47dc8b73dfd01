// SPDX-License-Identifier: GPL-2.0-only
//! The node: owns the layers, and routes inputs and results between them.
//!
//! `receive` routes packets, `timer` timeouts, and `requests` the daemon's calls. Each input ends
//! in [`Core::settle`]. This file also has the transitions that involve every layer: a new view, a
//! new configuration and a new incarnation.

mod receive;
mod requests;
mod status;
#[cfg(test)]
mod tests;
mod timer;
mod watchdog;

pub use status::PeerStatus;
pub use status::Status;

use std::collections::BTreeSet;
use std::mem::take;

use crate::Config;
use crate::Effect;
use crate::Incarnation;
use crate::Instant;
use crate::NodeId;
use crate::Sink;
use crate::ViewId;
use crate::detector::Detector;
use crate::detector::Peers;
use crate::env::ActiveConfig;
use crate::env::Counters;
use crate::env::Output;
use crate::event::Subject;
use crate::membership::Constraints;
use crate::membership::Context;
use crate::membership::Decided;
use crate::membership::Membership;
use crate::membership::Standing;
use crate::membership::State;
use crate::membership::Transition;
use crate::services::absence::Absence;
use crate::services::expulsion::Expulsion;
use crate::services::grants::Grants;
use crate::services::lease::OwnLease;
use crate::services::local_groups::LocalGroups;
use crate::services::offers::Offers;
use crate::services::reconfig::Reconfig;
use crate::services::victims::Victims;
use crate::transport::Transport;
use crate::wire::Heartbeat;
use crate::wire::LeaseFields;
use crate::wire::Message;
use crate::wire::NUMBER_LIMIT;

/// Whether an input requires a review of membership and quorum. A review costs work for each node,
/// so group traffic and unchanged heartbeats skip it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Review {
    Skip,
    Due,
}

impl Review {
    fn when(is_due: bool) -> Self {
        if is_due { Self::Due } else { Self::Skip }
    }
}

/// The local incarnation, its view and the number of delivered leaves. A change of any of them
/// causes a review, whatever the input was.
type Epoch = (Incarnation, Option<ViewId>, usize);

/// One node of the cluster. See the crate documentation.
#[derive(Debug)]
pub struct Core {
    config: ActiveConfig,
    transport: Transport,
    detector: Detector,
    membership: Membership,
    groups: LocalGroups,
    reconfig: Reconfig,
    offers: Offers,
    victims: Victims,
    absence: Absence,
    grants: Grants,
    expulsion: Expulsion,
    /// `None` if the watchdog is not armed.
    lease: Option<OwnLease>,
    /// The epoch of the last review.
    reviewed: Option<Epoch>,
    retransmit_at: Option<Instant>,
    counters: Counters,
    /// The warnings that have been reported and not yet cleared.
    raised: BTreeSet<Subject>,
    /// The in-tree DLM is loaded although the configuration expects Conclave's.
    lacks_module: bool,
    #[cfg(test)]
    reviews: u64,
}

impl Core {
    /// Begins an incarnation. The first heartbeat is due at once.
    ///
    /// # Panics
    /// If the configuration lacks this node, or has a node that shares no link with it.
    #[must_use]
    pub fn new(config: Config, now: Instant) -> Self {
        assert!(
            config.nodes.contains_key(&config.node),
            "the configuration contains this node"
        );
        assert!(
            config.view_floor <= NUMBER_LIMIT,
            "the caller validates the stored view number"
        );
        let config = ActiveConfig::new(config);
        Self {
            transport: Transport::new(config.at(now)),
            detector: Detector::new(now),
            membership: Membership::new(config.at(now)),
            config,
            groups: LocalGroups::default(),
            reconfig: Reconfig::default(),
            offers: Offers::default(),
            victims: Victims::default(),
            absence: Absence::default(),
            grants: Grants::default(),
            expulsion: Expulsion::default(),
            lease: None,
            reviewed: None,
            retransmit_at: None,
            counters: Counters::new(),
            raised: BTreeSet::new(),
            lacks_module: false,
            #[cfg(test)]
            reviews: 0,
        }
    }

    /// Sets the time of the following inputs in wrapping microseconds. It serves only to measure
    /// round trips; a core that never gets it measures none.
    pub fn set_microseconds(&mut self, now_us: u32) {
        self.transport.set_microseconds(now_us);
    }

    fn state(&self) -> &State {
        self.membership.state()
    }

    fn has_stopped(&self) -> bool {
        self.state().standing().is_end()
    }

    fn peers(&self, now: Instant) -> Peers<'_> {
        self.detector.peers(self.config.at(now), &self.transport)
    }

    fn constraints(&self) -> Constraints {
        let key_vote_at = self.transport.keyring().prepared_at();
        Constraints {
            joins_held_at: key_vote_at.max(self.reconfig.moving_since()),
            is_key_delayed: self.transport.keyring().is_delayed(),
            is_recounting: self.reconfig.is_recounting(),
            has_groups: !self.groups.is_empty(),
        }
    }

    /// Runs `action` with an output that counts its events.
    fn run<T>(&mut self, fx: &mut dyn Sink, action: impl FnOnce(&mut Self, &mut Output) -> T) -> T {
        let mut counters = take(&mut self.counters);
        let result = action(self, &mut Output::new(fx, &mut counters));
        self.counters = counters;
        result
    }

    /// Runs one step of the membership layer, and passes its messages to the transport.
    fn step<T>(
        &mut self,
        now: Instant,
        out: &mut Output,
        step: impl FnOnce(&mut Membership, &mut Context) -> T,
    ) -> T {
        let mut cx = Context {
            peers: self.detector.peers(self.config.at(now), &self.transport),
            limits: self.constraints(),
            out,
            messages: Vec::new(),
        };
        let result = step(&mut self.membership, &mut cx);
        for (to, message) in cx.messages {
            self.transport.send(to, message, out);
        }
        result
    }

    /// Like [`Self::step`], and carries out the resulting transition.
    fn drive(
        &mut self,
        now: Instant,
        out: &mut Output,
        step: impl FnOnce(&mut Membership, &mut Context) -> Option<Transition>,
    ) {
        match self.step(now, out, step) {
            Some(Transition::Install(decided)) => self.install(now, decided, out),
            Some(Transition::Evicted(why)) => self.evict(now, why.to_string(), out),
            Some(Transition::Left) => self.membership.finish_leave(out),
            None => {}
        }
    }

    /// Passes a message from a peer or from this node to the membership layer.
    fn route(&mut self, now: Instant, from: NodeId, message: Message, out: &mut Output) -> Review {
        let review = Review::when(message.is_about_views());
        if let Message::Propose {
            ballot,
            base,
            members,
        } = &message
        {
            if !self.step(now, out, |it, cx| {
                it.is_invited(cx, *ballot, *base, members)
            }) {
                return review;
            }
            // A proposal implies that its base is decided, even if the commit was lost.
            self.drive(now, out, |it, cx| it.learn(cx, from, (*base)?));
        }
        self.drive(now, out, |it, cx| it.handle_message(cx, from, message));
        review
    }

    /// Carries out the consequences of an input: deliveries, proposals and announcements.
    fn settle(&mut self, now: Instant, mut review: Review, out: &mut Output) {
        let mut has_reviewed = false;
        loop {
            self.deliver(now, None, out);
            self.groups.purge(self.config.node, self.membership.state());
            // Also without a delivery: an operation can have more chunks than the window.
            self.submit(out);
            if self.state().is_leave_complete(self.peers(now)) {
                self.membership.finish_leave(out);
            }
            let (view, leaves) = (self.state().view_id(), self.state().leaving().len());
            let epoch = (self.config.incarnation, view, leaves);
            if self.reviewed.replace(epoch) != Some(epoch) || review == Review::Due {
                has_reviewed = true;
                self.step(now, out, Membership::consider);
            }
            let Some(message) = self.transport.next_loopback() else {
                break;
            };
            review = self.route(now, self.config.node, message, out);
            if self.has_stopped() {
                return;
            }
        }
        if has_reviewed {
            self.announce(now, out);
        }
        if self.retransmit_at.is_none() && self.membership.is_busy() {
            self.retransmit_at = Some(now.after(self.config.resend_ms()));
        }
    }

    fn announce(&mut self, now: Instant, out: &mut Output) {
        #[cfg(test)]
        {
            self.reviews += 1;
        }
        if !self.has_stopped() {
            self.detector.report_changes(self.config.at(now), out);
        }
        self.step(now, out, Membership::announce);
    }

    /// Passes the queued operations of local clients to the total order, if there is a view.
    fn submit(&mut self, out: &mut Output) {
        let mut messages = Vec::new();
        if let Some(order) = self.membership.order_mut() {
            order.submit(self.groups.take_queue(), &mut messages);
        }
        for (to, message) in messages {
            self.transport.send(to, message, out);
        }
    }

    /// Passes the stable operations, or all up to `flush`, to the group service.
    fn deliver(&mut self, now: Instant, flush: Option<u64>, out: &mut Output) {
        let view = self.state().view_id().map_or(0, |id| id.number);
        while let Some(delivery) = self.membership.deliver(self.config.at(now), flush, out) {
            self.groups.deliver(self.config.node, view, delivery, out);
        }
    }

    fn install(&mut self, now: Instant, decided: Decided, out: &mut Output) {
        let next = &decided.value;
        self.deliver(now, Some(next.flush), out);
        let had_recount = self.state().has_recount();
        if let Some(new) = self.membership.finish_recount(&self.config, next, out) {
            self.activate_config(now, new, out);
            // Non-members count again once their heartbeats have the new digest.
            self.detector.suspend(|node, it| !next.has(node, it));
            out.push(Effect::Reconfigured);
        } else if had_recount {
            self.reconfig.expect(None);
        }
        let peers = self.detector.peers(self.config.at(now), &self.transport);
        self.grants.note_view(peers, next);
        let (view, changes) = self.step(now, out, |it, cx| it.install(cx, decided));
        self.detector.report_changes(self.config.at(now), out);
        self.offers.note_view(&self.config);
        self.absence.note_view(now, &view);
        self.victims.note_view(&self.config, &view);
        for change in changes {
            self.groups
                .announce(self.config.node, view.number, change, out);
        }
        self.submit(out);
        self.broadcast_heartbeat(now, out);
    }

    /// Whether this incarnation can end without a reset, although it has clients.
    fn is_disposable(&self) -> bool {
        !self.config.has_fencing && self.groups.are_stateless()
    }

    /// The cluster has continued without this node, which may rejoin only if it holds nothing.
    fn evict(&mut self, now: Instant, reason: String, out: &mut Output) {
        let is_disposable = self.is_disposable();
        let is_idle = self.groups.is_empty();
        if !matches!(self.state().standing(), Standing::Going { .. }) {
            self.lease.iter_mut().for_each(OwnLease::forfeit);
        }
        match self.state().standing() {
            Standing::Going { .. } => self.membership.finish_leave(out),
            Standing::Leaving if is_idle || is_disposable => self.membership.finish_leave(out),
            Standing::Member if is_idle || is_disposable => {
                let dropped = take(&mut self.groups).names();
                self.restart(now, reason, dropped, out);
            }
            Standing::Joining => self.restart(now, reason, Vec::new(), out),
            Standing::Member | Standing::Leaving => self.expel(now, reason, out),
            Standing::Left | Standing::Expelled | Standing::Refused => {}
        }
    }

    /// Starts a new incarnation in every layer.
    fn restart(&mut self, now: Instant, reason: String, dropped: Vec<String>, out: &mut Output) {
        self.config.advance_incarnation();
        self.transport.restart(&self.config);
        self.detector.restart(now);
        self.membership.restart(self.config.at(now), out);
        self.reconfig = self.reconfig.successor();
        self.grants = Grants::default();
        out.push(Effect::Rejoining {
            incarnation: self.config.incarnation,
            reason,
            dropped,
        });
    }

    fn activate_config(&mut self, now: Instant, new: Config, out: &mut Output) {
        // A moved node would not answer a proposal until it appears at its new address.
        let mut moved = self.config.moved(&new);
        moved.retain(|node| self.state().member(*node).is_none());
        self.detector.suspend(|node, _| moved.contains(&node));
        self.reconfig.activate(&mut self.config, new, out);
        self.membership.evidence_mut().reset(now);
        self.reconfigure_layers(now);
    }

    fn reconfigure_layers(&mut self, now: Instant) {
        let added = self.transport.reconfigure(self.config.at(now));
        self.detector.reconfigure(self.config.at(now));
        self.membership.mismatches_mut().forget(&added);
    }

    /// Lets the layers discount a local pause that ends with this input.
    fn note_input(&mut self, now: Instant, out: &mut Output) {
        let (env, idle_ms) = (self.config.at(now), now.since(self.detector.input_at()));
        self.membership.evidence_mut().note_idle(env, idle_ms);
        if self.detector.has_paused(env) {
            self.membership.resume(now);
        }
        self.detector.note_input(env, &mut self.transport, out);
    }

    fn heartbeat(&self, now: Instant) -> Heartbeat {
        let (peers, limits) = (self.peers(now), self.constraints());
        Heartbeat {
            lacks_module: self.lacks_module,
            ..self.membership.heartbeat(peers, limits)
        }
    }

    fn broadcast_heartbeat(&mut self, now: Instant, out: &mut Output) {
        self.step(now, out, Membership::announce_bootstrap);
        let (env, beat) = (self.config.at(now), self.heartbeat(now));
        self.transport.answer_unlisted(env, &beat, out);
        let serial = self.detector.schedule_mut().next_serial();
        let others = self
            .config
            .others()
            .filter(|it| !self.state().ignores(&self.config, *it));
        for node in Vec::from_iter(others) {
            self.send_heartbeat(now, node, beat.clone(), Some(serial), out);
        }
    }

    /// Completes a heartbeat for one peer and sends it. Only a broadcast has a `serial` number.
    fn send_heartbeat(
        &mut self,
        now: Instant,
        node: NodeId,
        mut beat: Heartbeat,
        serial: Option<u64>,
        out: &mut Output,
    ) {
        let (env, peer) = (self.config.at(now), self.transport.peer(node));
        if let Some(echo) = peer.and_then(|it| it.echo(env, self.detector.schedule().serial())) {
            (beat.echo, beat.member) = (echo, self.state().is_member(node, echo.0));
        }
        let peers = self.detector.peers(env, &self.transport);
        let fields = self
            .grants
            .issue(peers, &self.membership, node, beat.echo.0);
        beat.add_lease(LeaseFields {
            armed: self.lease.as_ref().map(OwnLease::armed),
            ..fields.unwrap_or_default()
        });
        let to = (node, self.peers(now).contact(node));
        self.transport.send_heartbeat(env, to, &beat, serial, out);
    }
}
