// SPDX-License-Identifier: GPL-2.0-only
//! The cluster's file for a node that was away while nodes or votes changed: it is not taken in
//! with the one that it has.
//!
//! Members hear such a node as one that goes by another file (`strangers`), and have their daemons
//! offer it theirs; so do nodes in no view that had their file in the last one, or one node with an
//! old file would keep a cluster from starting. A daemon takes only what is newer than its own, and
//! joins with that as a new incarnation. Nothing is founded so: what the node remembers of its last
//! view is still the old file.
//!
//! A node that was away while another one moved has the same digest (`moves`). It is recognised by
//! its heartbeats: it waits to join, and does not hear a node that this one hears.

use super::Core;
use super::Standing;
use super::change::Others;
use crate::Effect;
use crate::Endpoint;
use crate::Instant;
use crate::LiveConfig;
use crate::NodeId;
use crate::RememberedConfig;
use crate::Sink;
use crate::file_parts;
use crate::peer::Peer;
use crate::seal::Header;
use crate::wire::FilePart;
use crate::wire::Heartbeat;
use crate::wire::Message;

/// A node that does not take the file is offered it this often.
pub(super) const OFFER_MS: u64 = 10_000;

impl Core {
    /// Whether a node with another file is one that waits for this node's.
    pub(super) fn needs_file(&self, node: NodeId, beat: &Heartbeat) -> bool {
        let is_waiting = beat.joining && beat.view.is_none() && self.peers.contains_key(&node);
        let is_clusters = match self.remembered {
            RememberedConfig::Digest(known) => [self.majorities, self.digest].contains(&known),
            RememberedConfig::Nothing | RememberedConfig::Unreadable => false,
        };
        is_waiting && (self.view.is_some() || is_clusters)
    }

    /// A node with this node's digest is heard. It is offered the file when it has missed another
    /// node for a detection time.
    pub(super) fn look_at_joiner(
        &mut self,
        now: Instant,
        (node, at): (NodeId, Endpoint),
        beat: &Heartbeat,
        fx: &mut dyn Sink,
    ) {
        let detection_ms = self.config.detection_ms;
        let is_missed = |(other, peer): (&NodeId, &Peer)| {
            *other != node && peer.heard(now, detection_ms).is_some() && !beat.heard.contains(other)
        };
        let misses = self.needs_file(node, beat) && self.peers.iter().any(is_missed);
        let Some(peer) = self.peers.get_mut(&node) else {
            return;
        };
        if !misses {
            peer.offer_at = None;
        } else if now >= *peer.offer_at.get_or_insert(now.after(detection_ms)) {
            peer.offer_at = Some(now.after(OFFER_MS));
            fx.push(Effect::Behind { node, at });
        }
    }

    /// Sends this node's file to one that [`Effect::Behind`] told of.
    pub fn offer_config(&mut self, node: NodeId, at: Endpoint, text: String, fx: &mut dyn Sink) {
        let mut parts = file_parts::cut(&text);
        // A full queue on the way drops the end of a burst, so each offer begins elsewhere.
        let first = (self.packets as usize).checked_rem(parts.len());
        parts.rotate_left(first.unwrap_or(0));
        for part in parts {
            self.post_to(node, at, &Message::Offer { part }, fx);
        }
    }

    /// Somebody offers its file. Only who is known to be alive is listened to, and while there is a
    /// view that goes by this node's file, only who can act.
    pub(super) fn take_offer(
        &mut self,
        now: Instant,
        header: &Header,
        part: FilePart,
        fx: &mut dyn Sink,
    ) {
        let is_joining = self.standing == Standing::Joining && self.view.is_none();
        let (from, incarnation) = (header.from, header.incarnation);
        let peer = self.peers.get(&from);
        let heard = peer.and_then(|peer| peer.heard(now, self.config.detection_ms));
        let heard = heard.filter(|(remote, _)| remote.incarnation == incarnation);
        let acts =
            self.strangers.acts(from, incarnation) || heard.is_some_and(|(_, beat)| beat.quorate);
        let is_alive = self.strangers.has_met(from, incarnation) || heard.is_some();
        let is_heeded = acts || is_alive && !self.hears_a_view(now);
        if is_joining
            && is_heeded
            && let Some(text) = self.offered.take(part)
        {
            fx.push(Effect::Offered {
                from,
                text,
                is_active: acts,
            });
        }
    }

    /// Whether somebody with this node's file is in a view: that may take this node in.
    fn hears_a_view(&self, now: Instant) -> bool {
        let mut peers = self.peers.values();
        peers.any(|peer| {
            let heard = peer.heard(now, self.config.detection_ms);
            heard.is_some_and(|(_, beat)| beat.view.is_some())
        })
    }

    /// Joins with another configuration, as a new incarnation. Nothing happens once this node is in
    /// a view.
    pub fn adopt_config(&mut self, now: Instant, live: LiveConfig, fx: &mut dyn Sink) {
        if self.standing != Standing::Joining || self.view.is_some() {
            return;
        }
        // Pending requests of clients stay valid.
        let waiting = std::mem::take(&mut self.waiting);
        self.rejoin(now, "adopted the cluster's configuration", fx);
        self.waiting = waiting;
        self.others = Others::default();
        self.config = self.config.with(live);
        (self.digest, self.majorities) = (self.config.digest(), self.config.majorities());
        self.change_peers(now);
        self.settle(now, fx);
    }
}
