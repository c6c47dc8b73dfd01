// SPDX-License-Identifier: GPL-2.0-only
//! The timers of a core.
//!
//! No timer is armed or cancelled: each deadline follows from the state, so none can fire late.
//! Longer waits (ballots, probes, evidence, ties, keys) are compared with the clock whenever one of
//! these timers fires, which is at least once for each heartbeat.

use super::Core;
use crate::Instant;
use crate::Sink;
use crate::order::Order;

/// A reason for the core to run without any input.
#[derive(Debug, Clone, Copy)]
enum Timer {
    /// Group messages wait to be packed. It is due at once, but behind all input that is there.
    Outbox,
    /// No more entries came with which members could have been told what is stable.
    Stable,
    /// The next heartbeat goes to all nodes.
    Heartbeat,
    /// Messages and ballots without an answer are sent again.
    Resend,
    /// A node that is heard has given no proof for the detection time.
    Silence,
}

impl Timer {
    const ALL: [Self; 5] = [
        Self::Outbox,
        Self::Stable,
        Self::Heartbeat,
        Self::Resend,
        Self::Silence,
    ];
}

impl Core {
    /// When [`Self::handle_timeout`] must be called next; never after the end.
    ///
    /// Messages of groups wait for it, due at once, so that many go in one packet: whoever has more
    /// input gives it first.
    #[must_use]
    pub fn next_timeout(&self) -> Option<Instant> {
        if self.standing.is_end() {
            return None;
        }
        let deadlines = Timer::ALL
            .into_iter()
            .filter_map(|timer| self.deadline(timer));
        self.deadline(Timer::Outbox).or_else(|| deadlines.min())
    }

    /// The time that [`Self::next_timeout`] named has come; harmless at any other.
    pub fn handle_timeout(&mut self, now: Instant, fx: &mut dyn Sink) {
        if self.standing.is_end() {
            return;
        }
        self.notice_pause(now, fx);
        if let Some(view) = self.view_id().filter(|_| self.is_due(Timer::Stable, now)) {
            self.ordering(view, fx, Order::tell_stable);
        }
        self.empty_outbox(fx);
        if !Timer::ALL.into_iter().any(|timer| self.is_due(timer, now)) {
            return;
        }
        if self.is_due(Timer::Heartbeat, now) {
            self.look_after_storage(now, fx);
            self.look_after_change(now, fx);
            self.look_after_absent(now, fx);
            self.look_after_key(now, fx);
            self.beaten_at = now;
            self.beat_at = now.after(self.beat_ms() + self.patience_ms(now));
            self.send_heartbeats(now, fx);
        }
        if self.is_due(Timer::Resend, now) {
            self.look_at = None;
            self.look(now, fx);
        }
        self.look_after_probes(now, fx);
        self.dropped.sum_up(now, fx);
        self.look_at_evidence(now);
        self.tell_troubles(now, fx);
        self.changed = true;
        self.settle(now, fx);
        self.empty_outbox(fx);
    }

    fn deadline(&self, timer: Timer) -> Option<Instant> {
        match timer {
            Timer::Outbox => (!self.outbox.is_empty()).then_some(self.input_at),
            Timer::Stable => self.view.as_ref()?.order.tell_at(),
            Timer::Heartbeat => Some(self.heartbeat_at()),
            Timer::Resend => self.look_at,
            Timer::Silence => Some(self.oldest_proof()?.after(self.config.detection_ms)),
        }
    }

    fn is_due(&self, timer: Timer, now: Instant) -> bool {
        self.deadline(timer).is_some_and(|at| at <= now)
    }
}
