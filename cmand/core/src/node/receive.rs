// SPDX-License-Identifier: GPL-2.0-only
//! Routes a received datagram upward: transport, failure detector, membership, services.

use super::Core;
use super::Review;
use crate::Endpoint;
use crate::Event;
use crate::Instant;
use crate::NodeId;
use crate::Sink;
use crate::Ties;
use crate::detector::is_reminder;
use crate::effect::Effect;
use crate::endpoint::Origin;
use crate::env::Output;
use crate::membership::Standing;
use crate::seal::Drop;
use crate::services::offers::Offers;
use crate::transport::Received;
use crate::transport::is_proof;
use crate::wire::Heartbeat;
use crate::wire::Message;

impl Core {
    /// Handles a datagram that arrived at this node's address on a link.
    pub fn handle_datagram(
        &mut self,
        now: Instant,
        from: Endpoint,
        datagram: &[u8],
        fx: &mut dyn Sink,
    ) {
        if self.state().standing() == Standing::Expelled {
            return self.answer_as_expelled(now, from, datagram, fx);
        } else if self.has_stopped() {
            return;
        }
        self.run(fx, |core, out| {
            core.note_input(now, out);
            let result = core.receive(now, from, datagram, out);
            if let Err(reason) = result {
                core.transport.note_drop(now, reason, from, out);
            }
            core.settle(now, result.unwrap_or(Review::Skip), out);
        });
    }

    /// The only input of an expelled node. It proves that it still runs, and may ask for a reset.
    fn answer_as_expelled(
        &mut self,
        now: Instant,
        at: Endpoint,
        datagram: &[u8],
        fx: &mut dyn Sink,
    ) {
        let received = self.run(&mut Vec::new(), |core, ignored| {
            core.transport
                .receive(core.config.at(now), None, at, datagram, ignored)
        });
        let Ok((header, Received::Current(message) | Received::Rival(message))) = received else {
            return;
        };
        let Message::Heartbeat(beat) = message else {
            return;
        };
        if beat.is_outdated() {
            return;
        }
        let (own, out) = (
            self.heartbeat(now),
            &mut Output::new(fx, &mut self.counters),
        );
        if !beat.half().is_expelled {
            self.transport
                .answer(header.origin(at), beat.time, own, out);
        }
        // With pill disks, the reset depends on the holder, so the node asks as well.
        let resets_itself = self
            .lease
            .as_ref()
            .is_some_and(|it| it.armed().disks.is_none())
            && !self.membership.state().is_standby();
        if self.config.has_fencing
            && !resets_itself
            && self
                .expulsion
                .note_heartbeat(self.config.at(now), header.from, &beat)
        {
            let (boot, echo) = (self.config.boot, (header.incarnation, beat.time));
            self.transport
                .send(header.from, Message::Expelled { boot, echo }, out);
        }
    }

    fn receive(
        &mut self,
        now: Instant,
        at: Endpoint,
        datagram: &[u8],
        out: &mut Output,
    ) -> Result<Review, Drop> {
        let (env, view) = (self.config.at(now), self.membership.state().value());
        let (header, received) = self.transport.receive(env, view, at, datagram, out)?;
        let from = header.origin(at);
        if self.state().ignores(&self.config, from.node) {
            return Err(Drop::UnknownNode);
        }
        match received {
            Received::Nothing => Ok(Review::Skip),
            Received::Current(Message::Heartbeat(beat))
            | Received::Rival(Message::Heartbeat(beat))
            | Received::Unlisted(Message::Heartbeat(beat), _)
                if beat.half().is_expelled =>
            {
                Ok(self.check_fencing(now, from, &beat, out))
            }
            Received::Current(Message::Heartbeat(beat))
            | Received::Rival(Message::Heartbeat(beat))
                if beat.is_outdated() =>
            {
                Ok(self.on_outdated(now, from, &beat, out))
            }
            Received::Current(Message::Heartbeat(beat)) => {
                Ok(self.on_heartbeat(now, from, &beat, out))
            }
            Received::Current(Message::Lease { view, node, report }) => {
                self.on_lease_message(now, from.node, (view, node), report, out);
                Ok(Review::Skip)
            }
            Received::Current(Message::Expelled { boot, echo })
            | Received::Rival(Message::Expelled { boot, echo }) => {
                let is_fresh = echo.0 == self.config.incarnation && env.is_recent(Instant(echo.1));
                if is_fresh && self.peers(now).reachable().all(|(_, beat)| !beat.quorate) {
                    out.push(Effect::PeerExpelled(from.node, boot));
                }
                Ok(Review::Skip)
            }
            Received::Current(Message::Marks(marks)) => {
                self.grants.note_marks(from.node, from.incarnation, marks);
                Ok(Review::Skip)
            }
            Received::Current(message) => {
                self.on_config_message(now, from, header.to, &message, out);
                Ok(self.route(now, from.node, message, out))
            }
            Received::Rival(Message::Heartbeat(beat)) => Ok(self.on_rival(now, from, &beat, out)),
            Received::Rival(message) => {
                self.on_config_message(now, from, header.to, &message, out);
                Err(Drop::Rival)
            }
            Received::Unlisted(Message::Heartbeat(beat), reason) if is_proof(env, &beat) => {
                self.on_mismatch(now, from, &beat, out);
                Err(reason)
            }
            Received::Unlisted(message, reason) => {
                self.on_config_message(now, from, header.to, &message, out);
                Err(reason)
            }
            Received::Stale(beat, reason) => {
                self.on_stale(now, from, &beat, out);
                Err(reason)
            }
            Received::DeathNotice => {
                self.detector.note_exit(now, &self.transport, from, out);
                Ok(Review::Due)
            }
            Received::Undecryptable(reason) => {
                // The packet of a reachable peer was in flight while that peer switched keys.
                if self
                    .peers(now)
                    .beat_of(from.node, from.incarnation)
                    .is_none()
                {
                    self.transport
                        .note_undecryptable(env, at, &header, datagram, out);
                }
                Err(reason)
            }
            Received::Misaddressed => {
                // If only other nodes reach the sender, the local address for it may be outdated.
                let persists = self.transport.note_misaddressed(env, from);
                if persists && !self.peers(now).is_hidden(from.node) {
                    self.transport.reject_id(now, from, out);
                }
                Err(Drop::WrongAddress)
            }
        }
    }

    /// Handles a heartbeat from the current incarnation of a peer.
    fn on_heartbeat(
        &mut self,
        now: Instant,
        from: Origin,
        beat: &Heartbeat,
        out: &mut Output,
    ) -> Review {
        let refutation = self.check_fencing(now, from, beat, out);
        let (env, node) = (self.config.at(now), from.node);
        let recency = self.transport.note_heartbeat(now, node, beat.time);
        self.detector.schedule_mut().note_echo(env, beat);
        if !is_proof(env, beat) {
            out.count(&Event::HeartbeatUnproven);
            return Review::Skip;
        }
        // An overtaken heartbeat proves liveness, but its content is outdated.
        let (record, state) = (self.detector.record(node), self.membership.state());
        if recency.is_ge() {
            record.set_mismatched(!self.reconfig.accepts(env.config, state, from, beat));
        }
        if record.is_mismatched() {
            self.on_mismatch(now, from, beat, out);
            self.drive(now, out, |it, cx| {
                it.compare_mismatched(cx.peers, from, beat)
            });
            let reason = Drop::OtherConfig;
            out.count(&Event::PacketDropped { reason });
            return Review::Due;
        }
        // The reminders end with the tie, so the peer needs one more heartbeat to end its own.
        let ends_tie = state.tied() == Some(node) && record.needs_reminder(env, true);
        let has_news = record.note_proof(env, from, beat, recency.is_ge(), out);
        let contact = self.peers(now).contact(node);
        let has_link_news = self.transport.note_proof(env, from, beat, contact, out);
        // Each link delivers a copy of a reminder, and only the first is answered.
        if has_link_news || ends_tie || recency.is_gt() && is_reminder(env, beat) {
            self.send_heartbeat(now, node, self.heartbeat(now), None, out);
        }
        if recency.is_gt() && self.peers(now).pacesetter() == Some(node) {
            self.detector.schedule_mut().follow(now);
        }
        if recency.is_ge() {
            let peers = self.detector.peers(self.config.at(now), &self.transport);
            let state = self.membership.state();
            self.offers.note_heartbeat(peers, state, from, beat, out);
            self.drive(now, out, |it, cx| it.handle_heartbeat(cx, from, beat));
        }
        refutation.max(Review::when(has_news))
    }

    /// Handles a heartbeat whose sender would follow other quorum rules. It can prove that a fenced
    /// node runs, but is never echoed, so neither node counts the other as reachable.
    fn on_outdated(
        &mut self,
        now: Instant,
        from: Origin,
        beat: &Heartbeat,
        out: &mut Output,
    ) -> Review {
        self.detector.record(from.node).note_outdated(now);
        // A node that was upgraded too early must not stop the nodes of the running cluster.
        let may_reject = self.state().is_quorate(self.peers(now));
        self.transport
            .refuse_protocol(now, from, beat.protocol, may_reject, out);
        self.check_fencing(now, from, beat, out)
    }

    /// Handles a heartbeat from a second incarnation of a peer.
    fn on_rival(
        &mut self,
        now: Instant,
        from: Origin,
        beat: &Heartbeat,
        out: &mut Output,
    ) -> Review {
        let refutation = self.check_fencing(now, from, beat, out);
        let (env, contact) = (self.config.at(now), self.peers(now).contact(from.node));
        if self.transport.arbitrate(env, from, beat, contact, out) {
            self.detector.record(from.node).note_restart();
            return refutation.max(self.on_heartbeat(now, from, beat, out));
        }
        self.transport.note_drop(now, Drop::Rival, from.at, out);
        refutation
    }

    /// Checks whether a heartbeat proves that a supposedly fenced node is running.
    fn check_fencing(
        &mut self,
        now: Instant,
        from: Origin,
        beat: &Heartbeat,
        out: &mut Output,
    ) -> Review {
        if !is_proof(self.config.at(now), beat) {
            return Review::Skip;
        }
        let stale_view = self.state().stale_view(from.node, beat);
        self.detector
            .note_running(self.config.at(now), from, beat, stale_view, out);
        Review::when(self.membership.note_proof(from.node, beat, out))
    }

    /// A stale heartbeat can prove that a reverted machine runs, but has no other effect.
    fn on_stale(&mut self, now: Instant, from: Origin, beat: &Heartbeat, out: &mut Output) {
        if !is_proof(self.config.at(now), beat) {
            return;
        }
        let stale_view = self.state().stale_view(from.node, beat);
        self.detector
            .note_running(self.config.at(now), from, beat, stale_view, out);
        // Without an answer, one of two nodes would see a tie, fence this node and continue with
        // its stale state. The answer expels it. Other nodes cannot get quorum, and are left to
        // repeat their proof.
        if matches!(self.config.ties, Ties::Fencing | Ties::Witness(_))
            && stale_view.is_some()
            && !beat.half().is_expelled
        {
            self.transport
                .answer(from, beat.time, self.heartbeat(now), out);
        }
    }

    /// Handles a proof from a node with a different configuration.
    fn on_mismatch(&mut self, now: Instant, from: Origin, beat: &Heartbeat, out: &mut Output) {
        let offer = self.config.is_permissive
            || Offers::applies(self.peers(now), self.state(), from.node, beat);
        let summary = self.step(now, out, |it, cx| it.handle_mismatch(cx, from, beat, offer));
        if let Some(summary) = summary {
            self.transport.send_to(from.node, from.at, &summary, out);
        }
    }

    /// Handles the two messages that any authenticated node may send.
    fn on_config_message(
        &mut self,
        now: Instant,
        from: Origin,
        to: NodeId,
        message: &Message,
        out: &mut Output,
    ) {
        if let Message::File { summary } = message {
            self.step(now, out, |it, cx| {
                it.mismatches_mut().compare(cx, from, to, summary)
            });
        } else if let Message::Offer { part } = message {
            let peers = self.detector.peers(self.config.at(now), &self.transport);
            let state = self.membership.state();
            self.offers.receive(peers, state, from, part.clone(), out);
        }
    }
}
