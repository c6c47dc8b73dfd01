// SPDX-License-Identifier: GPL-2.0-only
//! The timers of a core.
//!
//! No timer is armed or cancelled: each deadline follows from the state, so none can fire late.
//! Longer waits (ballots, evidence, ties, keys) are compared with the clock whenever one of
//! these timers fires, which is at least once for each heartbeat.

use super::Core;
use super::Review;
use crate::Instant;
use crate::NodeId;
use crate::Sink;
use crate::env::Output;
use crate::membership::Membership;

/// A reason for the core to run without any input.
#[derive(Debug, Clone, Copy)]
enum Timer {
    /// Group messages wait to be packed. It is due at once, but after all available input.
    Outbox,
    /// The stable sequence number could not travel with later entries, and is sent by itself.
    Stable,
    /// The next heartbeat goes to all nodes.
    Heartbeat,
    /// The overdue peers get an extra heartbeat.
    Reminder,
    /// Unanswered messages and ballots are retransmitted.
    Resend,
    /// A reachable node has missed a heartbeat, or has timed out.
    Silence,
    /// A node has not answered a liveness probe.
    Probe,
}

impl Timer {
    const ALL: [Self; 7] = [
        Self::Outbox,
        Self::Stable,
        Self::Heartbeat,
        Self::Reminder,
        Self::Resend,
        Self::Silence,
        Self::Probe,
    ];
}

impl Core {
    /// When [`Self::handle_timeout`] must be called next; `None` once the core has stopped.
    ///
    /// Group messages wait for that call, so that many share a packet. The caller should therefore
    /// pass all available input first.
    #[must_use]
    pub fn next_timeout(&self) -> Option<Instant> {
        if self.has_stopped() {
            return None;
        }
        let deadlines = Timer::ALL.into_iter().filter_map(|it| self.deadline(it));
        self.deadline(Timer::Outbox).or_else(|| deadlines.min())
    }

    /// Runs the timers that are due. A call at any other time is harmless.
    pub fn handle_timeout(&mut self, now: Instant, fx: &mut dyn Sink) {
        if !self.has_stopped() {
            self.run(fx, |core, out| core.run_timers(now, out));
        }
    }

    fn run_timers(&mut self, now: Instant, out: &mut Output) {
        self.note_input(now, out);
        if self.is_due(Timer::Stable, now) {
            self.step(now, out, |membership, cx| {
                if let Some(order) = membership.order_mut() {
                    order.tell_stable(&mut cx.messages);
                }
            });
        }
        if self.is_due(Timer::Reminder, now) {
            for node in self
                .detector
                .remind(self.config.at(now), self.state().tied())
            {
                self.send_heartbeat(now, node, self.heartbeat(now), None, out);
            }
        }
        self.transport.flush(out);
        if !Timer::ALL.into_iter().any(|timer| self.is_due(timer, now)) {
            return;
        }
        if self.is_due(Timer::Heartbeat, now) {
            self.poll_lease(now, out);
            let is_disposable = self.is_disposable();
            self.drive(now, out, |it, cx| it.check_view(cx.peers, is_disposable));
            if self.has_stopped() {
                return;
            }
            self.poll_layers(now, out);
            self.step(now, out, Membership::spread_window);
            self.rearm_heartbeat(now);
            self.broadcast_heartbeat(now, out);
        }
        if self.is_due(Timer::Resend, now) {
            self.retransmit_at = None;
            self.retransmit(now, out);
        }
        self.detector.expire_probes(self.config.at(now), out);
        self.transport.summarize_drops(now, out);
        self.step(now, out, Membership::evaluate_evidence);
        self.report_warnings(now, out);
        self.settle(now, Review::Due, out);
        self.transport.flush(out);
    }

    fn poll_layers(&mut self, now: Instant, out: &mut Output) {
        self.membership.retry_storage(now, out);
        let state = self.membership.state();
        let peers = self.detector.peers(self.config.at(now), &self.transport);
        if let Some(detection_ms) = self.reconfig.finish(peers, state, out) {
            self.config.set_detection_ms(detection_ms);
        }
        let env = self.config.at(now);
        if !self.reconfig.is_recounting() {
            let peers = self.detector.peers(env, &self.transport);
            self.absence.poll(peers, state, &self.victims, out);
        }
        self.transport.expire_keys(env, state.value(), out);
    }

    fn rearm_heartbeat(&mut self, now: Instant) {
        let interval_ms = match self.reconfig.interval_ms() {
            Some(interval_ms) => interval_ms,
            // A loss on one of several links shows in no echo, and two would look like a dead link.
            None if self.transport.has_redundant_links() => self.config.short_interval_ms(),
            None => self.config.interval_ms(),
        };
        let follows = self.peers(now).pacesetter().is_some();
        self.detector
            .schedule_mut()
            .rearm(now, interval_ms, follows);
    }

    fn retransmit(&mut self, now: Instant, out: &mut Output) {
        let mut messages = Vec::new();
        let lossy = self.membership.order_mut().map(|it| it.look(&mut messages));
        for node in lossy.unwrap_or_default() {
            self.note_loss(now, node, out);
        }
        self.transport.retransmit(messages, out);
        self.step(now, out, Membership::retry_ballot);
    }

    pub(super) fn note_loss(&mut self, now: Instant, node: NodeId, out: &mut Output) {
        let (env, contact) = (self.config.at(now), self.peers(now).contact(node));
        if self.transport.note_loss(env, node, contact, out) {
            self.send_heartbeat(now, node, self.heartbeat(now), None, out);
        }
    }

    fn deadline(&self, timer: Timer) -> Option<Instant> {
        let (detector, sender) = (&self.detector, self.transport.sender());
        match timer {
            Timer::Outbox => sender.needs_flush().then_some(detector.input_at()),
            Timer::Stable => self.state().order()?.tell_at(),
            Timer::Heartbeat => Some(detector.heartbeat_at(&self.config)),
            Timer::Reminder => detector.reminder_at(&self.config, self.state().tied()),
            Timer::Resend => self.retransmit_at,
            Timer::Silence => detector.silence_at(&self.config),
            Timer::Probe => detector.probe_at(&self.config),
        }
    }

    fn is_due(&self, timer: Timer, now: Instant) -> bool {
        self.deadline(timer).is_some_and(|at| at <= now)
    }
}
