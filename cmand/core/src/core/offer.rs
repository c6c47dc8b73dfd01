// SPDX-License-Identifier: GPL-2.0-only
//! The cluster's file for a node that was away while nodes or votes changed: it is not taken in
//! with the one that it has.
//!
//! Members hear such a node as one that goes by another file (`strangers`), and have their daemons
//! offer it theirs; so do nodes in no view that had their file in the last one, or one node with an
//! old file would keep a cluster from starting. A daemon takes only what is newer than its own, and
//! joins with that as a new incarnation. Nothing is founded so: what the node remembers of its last
//! view is still the old file.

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
use crate::seal::Header;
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

    /// Sends this node's file to one that [`Effect::Behind`] told of.
    pub fn offer_config(&mut self, node: NodeId, at: Endpoint, text: String, fx: &mut dyn Sink) {
        self.post_to(node, at, &Message::Offer { text }, fx);
    }

    /// Somebody offers its file. Only who is known to be alive is listened to, and while there is a
    /// view that goes by this node's file, only who can act.
    pub(super) fn take_offer(
        &self,
        now: Instant,
        header: &Header,
        text: String,
        fx: &mut dyn Sink,
    ) {
        let is_joining = self.standing == Standing::Joining && self.view.is_none();
        let (from, incarnation) = (header.from, header.incarnation);
        let is_heeded = self.strangers.acts(from, incarnation)
            || !self.hears_a_view(now) && self.strangers.has_met(from, incarnation);
        if is_joining && is_heeded {
            fx.push(Effect::Offered { from, text });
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
        self.rejoin(now, "with the cluster's configuration", fx);
        self.waiting = waiting;
        self.others = Others::default();
        self.config = self.config.with(live);
        (self.digest, self.majorities) = (self.config.digest(), self.config.majorities());
        self.change_peers();
        self.settle(now, fx);
    }
}
