// SPDX-License-Identifier: GPL-2.0-only
//! The failure detector: which peers are reachable.
//!
//! A packet shows only that its sender ran once, because it may be replayed or delayed. Each
//! heartbeat therefore echoes the timestamp of the last heartbeat from its receiver. With a recent
//! echo, the heartbeat is a *proof* that the sender runs and receives from this node. A peer is
//! *reachable* for one detection time after each proof.
//!
//! A peer that no longer hears this node keeps echoing the same timestamp. Such proofs extend its
//! time by at most one heartbeat interval, so both ends of a one-way failure notice it together.
//!
//! In the last heartbeat interval before its timeout, a peer is *overdue*. It then gets frequent
//! extra heartbeats, the *reminders*, and answers each one at once. An outage that ends just before
//! the timeout is therefore survived, and an idle cluster sends nothing extra. Reminders continue
//! during a tie. If the fence devices return with the network, the two nodes then hear each other
//! before their waiting agents can switch both off.
//!
//! fenced can *report a node as off*. Until its next proof, that node times out after two heartbeat
//! intervals. To get such evidence early, fenced is told which members have missed a heartbeat.
//!
//! After a local pause no peer can have a recent echo, so each gets a *grace* of half a detection
//! time. It gets only one until its next proof; otherwise a node that pauses repeatedly would never
//! detect a failure. It gets a few more if the kernel saw its packets arrive at the end of the
//! pause. Those packets are unauthenticated, so they are never a proof.
//!
//! A wrong result costs only availability. An unreachable node is left out of the next view, and
//! its locks are released only after fencing.

mod fenced;
mod peers;
mod probes;
mod record;
mod schedule;
#[cfg(test)]
mod tests;

#[cfg(test)]
pub(crate) use fenced::REPEAT_MS;
pub(crate) use peers::Peers;

use std::collections::BTreeMap;
use std::mem::replace;

use crate::BootId;
use crate::Config;
use crate::Event;
use crate::Incarnation;
use crate::Instant;
use crate::NodeId;
use crate::RequestError;
use crate::endpoint::Origin;
use crate::env::Env;
use crate::env::Output;
use crate::transport::Peer;
use crate::transport::Transport;
use crate::wire::Heartbeat;

use fenced::FencedBoots;
use probes::Probes;
use record::Record;
use schedule::Schedule;

/// The most consecutive graces for a peer whose packets arrive.
const GRACES_MAX: u8 = 8;

/// Whether the sender of this proof has not heard this node for so long that it is overdue there.
pub(crate) fn is_reminder(env: Env, proof: &Heartbeat) -> bool {
    let (_, echoed_at) = proof.echo;
    env.now.since(Instant(echoed_at)) >= env.config.overdue_ms()
}

#[derive(Debug)]
pub(crate) struct Detector {
    records: BTreeMap<NodeId, Record>,
    schedule: Schedule,
    probes: Probes,
    fenced: FencedBoots,
    /// When the kernel last saw a packet from each peer, as of the last local pause.
    arrivals: BTreeMap<NodeId, Instant>,
    input_at: Instant,
    /// When reminders were last sent.
    reminded_at: Instant,
    /// When the last local pause ended.
    resumed_at: Option<Instant>,
    /// The longest delay of a local heartbeat.
    longest_pause_ms: u64,
}

impl Detector {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            records: BTreeMap::new(),
            schedule: Schedule::new(now),
            probes: Probes::default(),
            fenced: FencedBoots::default(),
            arrivals: BTreeMap::new(),
            input_at: now,
            reminded_at: Instant::default(),
            resumed_at: None,
            longest_pause_ms: 0,
        }
    }

    /// Starts a new local incarnation, to which every peer must prove itself again.
    pub(crate) fn restart(&mut self, now: Instant) {
        self.records.values_mut().for_each(Record::void_proof);
        self.schedule.send_now(now);
    }

    pub(crate) fn reconfigure(&mut self, env: Env) {
        self.records.retain(|node, _| env.config.is_peer(*node));
        self.schedule.send_now(env.now);
    }

    /// The read-only view for the layers above.
    pub(crate) fn peers<'a>(&'a self, env: Env<'a>, transport: &'a Transport) -> Peers<'a> {
        Peers::new(env, transport, &self.records, self.resumed_at)
    }

    pub(crate) fn schedule(&self) -> &Schedule {
        &self.schedule
    }

    pub(crate) fn schedule_mut(&mut self) -> &mut Schedule {
        &mut self.schedule
    }

    pub(crate) fn fenced_mut(&mut self) -> &mut FencedBoots {
        &mut self.fenced
    }

    pub(crate) fn input_at(&self) -> Instant {
        self.input_at
    }

    pub(crate) fn longest_pause_ms(&self) -> u64 {
        self.longest_pause_ms
    }

    /// The record of a peer's current incarnation.
    pub(crate) fn record(&mut self, node: NodeId) -> &mut Record {
        self.records.entry(node).or_default()
    }

    /// Handles a death notice, which makes the current incarnation unreachable at once.
    pub(crate) fn note_exit(
        &mut self,
        now: Instant,
        transport: &Transport,
        from: Origin,
        out: &mut Output,
    ) {
        let record = self.record(from.node);
        if transport.peer(from.node).and_then(Peer::incarnation) == Some(from.incarnation) {
            record.note_exit();
        }
        out.report(Event::DaemonExited {
            node: from.node,
            incarnation: from.incarnation,
            silent_ms: record.silent_ms(now).unwrap_or(0),
        });
    }

    /// When the next heartbeat is due.
    pub(crate) fn heartbeat_at(&self, config: &Config) -> Instant {
        self.schedule.deadline(config, self.oldest_proof())
    }

    /// When the next reminders are due, unless a proof arrives first. `tied` is the peer of a tie.
    pub(crate) fn reminder_at(&self, config: &Config, tied: Option<NodeId>) -> Option<Instant> {
        let of_tied = tied.and_then(|node| self.records.get(&node)?.proven_at());
        let oldest = self.oldest_proof().into_iter().chain(of_tied).min()?;
        let overdue_at = oldest.after(config.overdue_ms());
        Some(overdue_at.max(self.reminded_at.after(config.reminder_ms())))
    }

    /// Returns the overdue peers, to which the caller must send a heartbeat.
    pub(crate) fn remind(&mut self, env: Env, tied: Option<NodeId>) -> Vec<NodeId> {
        self.reminded_at = env.now;
        let records = self.records.iter();
        let overdue =
            records.filter(|(node, record)| record.needs_reminder(env, tied == Some(**node)));
        overdue.map(|(node, _)| *node).collect()
    }

    /// Makes the selected peers unreachable until their next proof.
    pub(crate) fn suspend(&mut self, is_selected: impl Fn(NodeId, Incarnation) -> bool) {
        for (node, record) in &mut self.records {
            record.suspend_if(|incarnation| is_selected(*node, incarnation));
        }
    }

    /// When the next peer misses a heartbeat or becomes unreachable, unless a proof arrives first.
    pub(crate) fn silence_at(&self, config: &Config) -> Option<Instant> {
        let reported = self.records.values().filter(|record| record.is_reported());
        reported.filter_map(|record| record.deadline(config)).min()
    }

    /// The oldest last proof among the peers that are reported as reachable.
    fn oldest_proof(&self) -> Option<Instant> {
        let reported = self.records.values().filter(|record| record.is_reported());
        reported.filter_map(Record::proven_at).min()
    }

    /// Reports the peers that have become reachable or unreachable.
    pub(crate) fn report_changes(&mut self, env: Env, out: &mut Output) {
        for (node, record) in &mut self.records {
            record.report_change(env, *node, out);
        }
    }

    /// Whether an input at this time would end a local pause.
    pub(crate) fn has_paused(&self, env: Env) -> bool {
        env.now.since(self.input_at) >= env.config.detection_ms / 2
    }

    pub(crate) fn set_arrivals(&mut self, arrivals: BTreeMap<NodeId, Instant>) {
        self.arrivals = arrivals;
    }

    /// Records an input, and grants graces if it ends a pause. A host often pauses several nodes,
    /// and does not resume them at the same moment.
    pub(crate) fn note_input(&mut self, env: Env, transport: &mut Transport, out: &mut Output) {
        let Env { now, config } = env;
        let has_paused = self.has_paused(env);
        let paused_ms = now.since(replace(&mut self.input_at, now));
        self.longest_pause_ms = self.longest_pause_ms.max(now.since(self.schedule.due_at()));
        if paused_ms >= config.missed_ms() {
            self.records
                .values_mut()
                .for_each(|record| record.discount_pause(paused_ms));
        }
        if !has_paused {
            return;
        }
        self.resumed_at = Some(now);
        out.report(Event::Paused { paused_ms });
        let grace = Instant((now.0 + config.late_ms()).saturating_sub(config.detection_ms));
        let since = Instant(now.0.saturating_sub(paused_ms + config.detection_ms));
        for (node, record) in &mut self.records {
            let is_sending = self.arrivals.get(node).is_some_and(|at| *at >= grace);
            if record.give_grace(now, grace, if is_sending { GRACES_MAX } else { 1 }) {
                transport.give_grace(*node, since, grace);
            }
        }
        self.probes.restart_timers(now);
    }

    /// See [`crate::Core::probe`].
    pub(crate) fn probe(
        &mut self,
        env: Env,
        token: u64,
        target: (NodeId, Option<BootId>),
        out: &mut Output,
    ) -> Result<(), RequestError> {
        self.probes.start(env, token, target, out)
    }

    /// Handles a proof that a boot runs, whatever its incarnation, standing and configuration are.
    /// `stale_view` is the sender's view, if that is superseded.
    pub(crate) fn note_running(
        &mut self,
        env: Env,
        from: Origin,
        beat: &Heartbeat,
        stale_view: Option<u64>,
        out: &mut Output,
    ) {
        if env.config.is_peer(from.node) {
            self.probes.note_proof(env.now, from.node, beat, out);
            self.fenced.note_proof(env.now, from, beat, stale_view, out);
            self.record(from.node).expelled_at = beat.half().is_expelled.then_some(env.now);
        }
    }

    /// When the next probe has found its node silent, unless a proof arrives first.
    pub(crate) fn probe_at(&self, config: &Config) -> Option<Instant> {
        self.probes.deadline(config)
    }

    pub(crate) fn expire_probes(&mut self, env: Env, out: &mut Output) {
        self.probes.expire(env, out);
    }
}
