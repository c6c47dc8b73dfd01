// SPDX-License-Identifier: GPL-2.0-only
//! The liveness record of a peer's current incarnation.

use std::mem::replace;
use std::mem::take;

use crate::Config;
use crate::Event;
use crate::Incarnation;
use crate::Instant;
use crate::NodeId;
use crate::endpoint::Origin;
use crate::env::Env;
use crate::env::Output;
use crate::transport::Contact;
use crate::wire::Heartbeat;

/// Detection times for which a peer counts as lossy after a gap in its heartbeats.
const LOSS_MEMORY: u64 = 8;

/// What the peer has proven to the current local incarnation.
#[derive(Debug, Default)]
struct Proof {
    /// The time of the last proof, or a later one after a grace.
    at: Option<Instant>,
    /// When this node sent the latest heartbeat that the peer has echoed, plus any local pause
    /// since then.
    echoed_at: Instant,
    newest: Option<(Incarnation, Heartbeat)>,
    /// Since when its heartbeats have said that a ballot blocks it.
    blocked_since: Option<Instant>,
    graces: u8,
}

#[derive(Debug, Default)]
pub(crate) struct Record {
    proof: Proof,
    /// The time of the first proof.
    met_at: Option<Instant>,
    /// When the last gap of two or more heartbeats ended.
    gap_at: Option<Instant>,
    /// When a late proof last arrived.
    late_at: Option<Instant>,
    /// The longest silence that ended within the detection time.
    longest_silent_ms: u64,
    /// The time of its last proof, if that said that it is expelled.
    pub(super) expelled_at: Option<Instant>,
    /// The time of its last heartbeat with a protocol below the minimum.
    pub(super) outdated_at: Option<Instant>,
    /// Its death notice has arrived.
    has_exited: bool,
    /// fenced has reported the node as off since its last proof, in whichever incarnation.
    is_reported_off: bool,
    /// Its heartbeat was missing at the last review.
    has_missed: bool,
    /// It uses a different configuration, so its proofs do not count.
    is_mismatched: bool,
    /// The peer was last reported as reachable.
    is_reported: bool,
}

impl Record {
    /// Records a proof. `is_newest` is false if a later heartbeat has overtaken it. Returns whether
    /// the heartbeat has news that can affect the membership.
    pub(crate) fn note_proof(
        &mut self,
        Env { now, config }: Env,
        from: Origin,
        beat: &Heartbeat,
        is_newest: bool,
        out: &mut Output,
    ) -> bool {
        let (proof, detection_ms) = (&mut self.proof, config.detection_ms);
        // Silence during a local pause says nothing about the peer.
        let had_grace = take(&mut proof.graces) > 0;
        let before = proof.at.replace(now).filter(|_| !had_grace);
        let silent_ms = before.map_or(0, |at| now.since(at));
        proof.echoed_at = proof.echoed_at.max(Instant(beat.echo.1));
        self.met_at.get_or_insert(now);
        if silent_ms >= config.gap_ms() {
            self.gap_at = Some(now);
        }
        let is_late = silent_ms >= config.late_ms();
        if is_late {
            self.late_at = Some(now);
        }
        if silent_ms < detection_ms {
            self.longest_silent_ms = self.longest_silent_ms.max(silent_ms);
            if is_late {
                out.report(Event::HeartbeatLate {
                    node: from.node,
                    silent_ms,
                    detection_ms,
                });
            }
        }
        self.is_reported_off = false;
        let mut has_news = take(&mut self.has_missed) || is_late || !self.is_reported;
        if is_newest {
            proof.blocked_since = beat.blocked.then(|| proof.blocked_since.unwrap_or(now));
            let before = proof.newest.replace((from.incarnation, beat.clone()));
            has_news |= before.is_none_or(|(_, before)| !before.calls_for_the_same(beat));
        }
        has_news
    }

    /// Starts the record of the peer's next incarnation.
    pub(crate) fn note_restart(&mut self) {
        *self = Self {
            is_reported: self.is_reported,
            is_reported_off: self.is_reported_off,
            ..Self::default()
        };
    }

    pub(super) fn note_exit(&mut self) {
        self.has_exited = true;
    }

    pub(crate) fn note_reported_off(&mut self) {
        self.is_reported_off = true;
    }

    pub(crate) fn note_outdated(&mut self, now: Instant) {
        self.outdated_at = Some(now);
    }

    pub(crate) fn set_mismatched(&mut self, is_mismatched: bool) {
        self.is_mismatched = is_mismatched;
    }

    pub(super) fn void_proof(&mut self) {
        self.proof = Proof::default();
    }

    pub(super) fn suspend_if(&mut self, is_selected: impl FnOnce(Incarnation) -> bool) {
        self.proof.newest.take_if(|(it, _)| is_selected(*it));
    }

    /// This node has sent nothing for this long, so the peer had nothing new to echo.
    pub(super) fn discount_pause(&mut self, paused_ms: u64) {
        self.proof.echoed_at = self.proof.echoed_at.after(paused_ms);
    }

    /// Moves the last proof forward to `grace`, and returns whether the peer was entitled to that.
    pub(super) fn give_grace(&mut self, now: Instant, grace: Instant, graces_max: u8) -> bool {
        if !self.is_reported {
            return false;
        }
        // The proof that would have cancelled the report may have been lost in the pause.
        self.is_reported_off = false;
        let proof = &mut self.proof;
        proof.blocked_since = proof.blocked_since.map(|_| now);
        let is_entitled = proof.graces < graces_max;
        if is_entitled {
            proof.graces += 1;
            proof.at = proof.at.map(|at| at.max(grace));
        }
        is_entitled
    }

    pub(super) fn report_change(&mut self, env: Env, node: NodeId, out: &mut Output) {
        let is_reachable = self.reachable(env).is_some();
        let silent_ms = self.silent_ms(env.now).unwrap_or(0);
        self.has_missed = silent_ms >= env.config.missed_ms();
        match (replace(&mut self.is_reported, is_reachable), is_reachable) {
            (false, true) => out.report(Event::NodeReachable { node }),
            (true, false) => out.report(Event::NodeUnreachable { node, silent_ms }),
            (false, false) | (true, true) => {}
        }
    }

    /// The newest proof, however old.
    pub(crate) fn newest(&self) -> Option<(Incarnation, &Heartbeat)> {
        self.proof.newest.as_ref().map(|(it, beat)| (*it, beat))
    }

    /// The newest proof, if the peer is reachable.
    pub(super) fn reachable(&self, env: Env) -> Option<(Incarnation, &Heartbeat)> {
        let is_reachable = env.now < self.expires_at(env.config)? && !self.has_exited;
        self.newest().filter(|_| is_reachable)
    }

    /// When the peer becomes unreachable, unless another proof arrives.
    fn expires_at(&self, config: &Config) -> Option<Instant> {
        let timeout_ms = if self.is_reported_off {
            config.stopped_ms()
        } else {
            config.detection_ms
        };
        let silent_at = self.proof.at?.after(timeout_ms);
        // The echo of a healthy peer is up to one interval old when it arrives.
        let unheard_ms = config.detection_ms + config.interval_ms();
        Some(silent_at.min(self.proof.echoed_at.after(unheard_ms)))
    }

    /// When the peer's silence next needs a review.
    pub(super) fn deadline(&self, config: &Config) -> Option<Instant> {
        let expires_at = self.expires_at(config)?;
        if self.has_missed {
            return Some(expires_at);
        }
        Some(expires_at.min(self.proof.at?.after(config.missed_ms())))
    }

    /// Whether the peer has timed out after fenced's report.
    pub(super) fn is_off(&self, env: Env) -> bool {
        self.is_reported_off && self.reachable(env).is_none()
    }

    pub(super) fn has_missed(&self) -> bool {
        self.has_missed
    }

    pub(super) fn contact(&self, env: Env) -> Contact {
        Contact {
            is_reachable: self.reachable(env).is_some(),
            is_proven: self.proof.at.is_some(),
            met_at: self.met_at,
            heard_on: self.newest().and_then(|(_, beat)| beat.links),
        }
    }

    /// Whether its heartbeats have a gap now, or had one recently.
    pub(super) fn has_gaps(&self, env: Env) -> bool {
        self.silent_ms(env.now) >= Some(env.config.gap_ms()) || self.had_gap(env)
    }

    fn had_gap(&self, Env { now, config }: Env) -> bool {
        let memory_ms = LOSS_MEMORY * config.detection_ms;
        self.gap_at.is_some_and(|at| now.since(at) < memory_ms)
    }

    /// Whether the peer is about to time out or to be fenced in a tie, in its first outage of late.
    /// With reminders, a peer that loses most packets all the time would stay a member, and slow
    /// everybody down.
    pub(crate) fn needs_reminder(&self, env: Env, is_tied: bool) -> bool {
        let is_overdue = self.silent_ms(env.now) >= Some(env.config.overdue_ms());
        is_overdue && (is_tied || self.reachable(env).is_some()) && !self.had_gap(env)
    }

    pub(crate) fn silent_ms(&self, now: Instant) -> Option<u64> {
        Some(now.since(self.proof.at?))
    }

    pub(super) fn was_late(&self, env: Env) -> bool {
        self.late_at.is_some_and(|at| env.is_recent(at))
    }

    pub(super) fn proven_at(&self) -> Option<Instant> {
        self.proof.at
    }

    pub(crate) fn blocked_since(&self) -> Option<Instant> {
        self.proof.blocked_since
    }

    pub(crate) fn longest_silent_ms(&self) -> u64 {
        self.longest_silent_ms
    }

    pub(super) fn has_exited(&self) -> bool {
        self.has_exited
    }

    pub(crate) fn is_mismatched(&self) -> bool {
        self.is_mismatched
    }

    pub(super) fn is_reported(&self) -> bool {
        self.is_reported
    }
}
