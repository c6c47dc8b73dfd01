// SPDX-License-Identifier: GPL-2.0-only
//! The failure detector: which nodes are heard, and which are silent.
//!
//! A packet shows only that its sender ran once. It may be a recording, or may have waited in a
//! queue. So each heartbeat carries back the time of the last heartbeat from its receiver. If that
//! time is recent, the sender runs now and hears this node: the heartbeat is a *proof*. A node is
//! *heard* for one detection time after each proof, and *silent* from then on.
//!
//! Silence says something about the other node only while this one listens. After a pause of its
//! own, this node has sent no recent heartbeat, and nobody can prove anything. Then every node gets
//! a *grace* of half a detection time. It gets only one until its next proof, or a node that pauses
//! again and again would never find a dead one. If the kernel saw packets of the node arrive at the
//! end of the pause, it gets a few more. Anybody can forge those, so they are never a proof.
//!
//! The detector may be wrong in both directions, and that costs only availability. Silence leads
//! to a view without the node (`plan.rs`), and only fencing lets others have its locks.

use super::Core;
use super::log;
use crate::Instant;
use crate::Level;
use crate::NodeId;
use crate::Sink;
use crate::peer::Peer;
use crate::peer::RemoteIncarnation;
use crate::wire::Health;
use crate::wire::Heartbeat;

/// Most graces in a row for a node whose packets arrive.
const GRACES_MAX: u8 = 8;

/// Detection times for which a link counts as lossy after a gap in its heartbeats.
const LOSS_MEMORY: u64 = 8;

impl RemoteIncarnation {
    /// Records a proof that the incarnation is alive. Returns how long it had been silent, unless
    /// this node was itself paused.
    pub(crate) fn hear(&mut self, now: Instant, detection_ms: u64) -> u64 {
        let heard_at = self.heard_at.filter(|_| self.graces == 0);
        let silent_ms = heard_at.map_or(0, |at| now.since(at));
        self.met_at.get_or_insert(now);
        self.heard_at = Some(now);
        self.graces = 0;
        if silent_ms < detection_ms {
            self.longest_silent_ms = self.longest_silent_ms.max(silent_ms);
        }
        silent_ms
    }
}

impl Peer {
    /// Milliseconds since it was last proven alive.
    pub(crate) fn silent_ms(&self, now: Instant) -> Option<u64> {
        let heard_at = self.remote.as_ref()?.heard_at?;
        Some(now.since(heard_at))
    }

    /// The incarnation that is heard now, with its newest heartbeat.
    pub(crate) fn heard(
        &self,
        now: Instant,
        detection_ms: u64,
    ) -> Option<(&RemoteIncarnation, &Heartbeat)> {
        let remote = self.remote.as_ref()?;
        let silent = now.since(remote.heard_at?);
        let beat = remote.beat.as_ref()?;
        (silent < detection_ms && !remote.has_ended).then_some((remote, beat))
    }
}

impl Core {
    /// Whether a heartbeat was made after a recent heartbeat of this incarnation of ours.
    pub(super) fn proves_alive(&self, now: Instant, beat: &Heartbeat) -> bool {
        let (incarnation, time) = beat.echo;
        incarnation == self.config.incarnation
            && now.since(Instant(time)) < self.config.detection_ms
    }

    /// The newest heartbeat of another node, if the node is reachable.
    pub(super) fn beat_of(&self, now: Instant, node: NodeId) -> Option<&Heartbeat> {
        let (_, beat) = self
            .peers
            .get(&node)?
            .heard(now, self.config.detection_ms)?;
        Some(beat)
    }

    /// The reachable nodes with their newest heartbeats.
    pub(super) fn beats(&self, now: Instant) -> impl Iterator<Item = (NodeId, &Heartbeat)> {
        let peers = self.peers.keys();
        peers.filter_map(move |node| Some((*node, self.beat_of(now, *node)?)))
    }

    /// Whether a node's heartbeats have a gap now, or had one recently.
    fn has_gaps(&self, now: Instant, peer: &Peer) -> bool {
        let gap_at = peer.remote.as_ref().and_then(|remote| remote.gap_at);
        let silent_ms = peer.silent_ms(now).unwrap_or(0);
        silent_ms >= self.config.gap_ms()
            || gap_at.is_some_and(|at| now.since(at) < LOSS_MEMORY * self.config.detection_ms)
    }

    /// The reachable nodes with which this node loses packets, in either direction.
    pub(super) fn lossy_peers(&self, now: Instant) -> impl Iterator<Item = NodeId> {
        self.beats(now).filter_map(move |(node, beat)| {
            let mut theirs = beat.nodes_in(beat.health().lossy);
            let is_lossy = self.has_gaps(now, self.peers.get(&node)?)
                || theirs.any(|other| other == self.config.node);
            is_lossy.then_some(node)
        })
    }

    /// This node's report for a heartbeat that lists these nodes as reachable.
    pub(super) fn health(&self, now: Instant, heard: &[NodeId]) -> Health {
        let mut health = Health {
            disk: self.disk_of(now, self.config.node),
            ..Health::default()
        };
        for (node, bit) in heard.iter().zip(0..u64::BITS) {
            if let Some(peer) = self.peers.get(node) {
                let is_late = peer.silent_ms(now) >= Some(self.config.late_ms());
                health.late |= u64::from(is_late) << bit;
                health.lossy |= u64::from(self.has_gaps(now, peer)) << bit;
            }
        }
        health
    }

    /// The time of the last proof of the node that has been quiet for longest and is still heard.
    pub(super) fn oldest_proof(&self) -> Option<Instant> {
        let heard = self.peers.values().filter(|peer| peer.was_heard);
        heard
            .filter_map(|peer| peer.remote.as_ref()?.heard_at)
            .min()
    }

    /// Whether input at this time would end a pause of this node.
    #[must_use]
    pub fn has_paused(&self, now: Instant) -> bool {
        !self.standing.is_end() && now.since(self.input_at) >= self.config.detection_ms / 2
    }

    /// Asks when the kernel last saw a packet of each node arrive. To be called before the first
    /// input after a pause.
    pub fn note_arrivals(&mut self, arrival: impl Fn(NodeId) -> Option<Instant>) {
        for (node, peer) in &mut self.peers {
            peer.arrived_at = arrival(*node);
        }
    }

    /// When this node itself was not scheduled, nobody is accused for the time it
    /// did not listen: everybody gets as long again as makes a node late. Most often
    /// a host has paused several nodes, and they do not go on at the same moment.
    pub(super) fn notice_pause(&mut self, now: Instant, fx: &mut dyn Sink) {
        let (has_paused, paused) = (self.has_paused(now), now.since(self.input_at));
        self.input_at = now;
        self.note_late(now, paused);
        let detection_ms = self.config.detection_ms;
        self.longest_pause_ms = self.longest_pause_ms.max(now.since(self.beat_at));
        if !has_paused {
            return;
        }
        self.resumed_at = Some(now);
        self.count("pauses");
        log(
            fx,
            Level::Warn,
            format!("this node was not scheduled: paused_ms={paused}"),
        );
        let grace = Instant((now.0 + self.config.late_ms()).saturating_sub(detection_ms));
        for peer in self.peers.values_mut() {
            let heard = peer.was_heard;
            let is_sending = peer.arrived_at.is_some_and(|at| at >= grace);
            let graces_max = if is_sending { GRACES_MAX } else { 1 };
            if let Some(remote) = peer.remote.as_mut().filter(|_| heard) {
                remote.blocked_since = remote.blocked_since.map(|_| now);
                if remote.graces < graces_max {
                    remote.graces += 1;
                    remote.heard_at = remote.heard_at.map(|at| at.max(grace));
                    let since = Instant(now.0.saturating_sub(paused + detection_ms));
                    let links = remote.links.values_mut();
                    links.for_each(|link| link.give_grace(since, grace));
                }
            }
        }
        self.begin_probes_again(now);
        self.acceptor.promised_at = now;
        self.settling = None;
        self.outvoted_since = None;
        self.proposer.begin_again(now);
    }

    pub(super) fn log_heard(&mut self, now: Instant, fx: &mut dyn Sink) {
        let detection_ms = self.config.detection_ms;
        for (node, peer) in &mut self.peers {
            let heard = peer.heard(now, detection_ms).is_some();
            if heard == peer.was_heard {
                continue;
            }
            peer.was_heard = heard;
            let silent = peer.silent_ms(now).unwrap_or(0);
            let text = if heard {
                format!("node heard: node={node}")
            } else {
                format!("node silent: node={node} silent_ms={silent}")
            };
            log(fx, Level::Info, text);
        }
    }
}
