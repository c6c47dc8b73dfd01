// SPDX-License-Identifier: GPL-2.0-only
//! Offers of the cluster's configuration to a joining node that missed a change.
//!
//! Members offer their configuration to a joining node with a different digest. So do nodes without
//! a view whose last view used theirs; otherwise one outdated node could prevent a cluster from
//! starting. The daemon adopts only a newer version, and joins with it as a new incarnation. It
//! cannot form a cluster with it, because its state file still has the old digest.
//!
//! Permissive nodes offer theirs to every mismatched peer, and [`permissive::compare`] decides.
//!
//! The digest does not cover addresses. A joining node that missed a move is recognized because it
//! fails to reach a node that this one reaches.

use std::collections::BTreeMap;

use crate::Effect;
use crate::Instant;
use crate::Member;
use crate::NodeId;
use crate::detector::Peers;
use crate::endpoint::Origin;
use crate::env::ActiveConfig;
use crate::env::Output;
use crate::file_parts::FileParts;
use crate::file_parts::OFFER_MS;
use crate::membership::Standing;
use crate::membership::State;
use crate::membership::permissive;
use crate::wire::FilePart;
use crate::wire::Heartbeat;
use crate::wire::Message;

#[derive(Debug, Default)]
pub(crate) struct Offers {
    /// When the next offer is due to each node that appears to have missed a move.
    due_at: BTreeMap<NodeId, Instant>,
    /// The parts received while this node is joining.
    parts: FileParts,
}

impl Offers {
    /// Whether the sender is waiting to join, and this node's configuration is fit to offer.
    pub(crate) fn applies(peers: Peers, state: &State, node: NodeId, beat: &Heartbeat) -> bool {
        let is_waiting = beat.joining && beat.view.is_none() && peers.config.is_peer(node);
        is_waiting && (state.view().is_some() || state.is_config_confirmed(peers.config))
    }

    /// Requests an offer to a node with the same digest that misses a peer for a detection time.
    pub(crate) fn note_heartbeat(
        &mut self,
        peers: Peers,
        state: &State,
        Origin { node, at, .. }: Origin,
        beat: &Heartbeat,
        out: &mut Output,
    ) {
        let is_missed = |(it, _): (Member, _)| it.node != node && !beat.heard.contains(&it.node);
        let first = peers.now.after(peers.config.detection_ms);
        if !Self::applies(peers, state, node, beat) || !peers.reachable().any(is_missed) {
            self.due_at.remove(&node);
        } else if peers.now >= *self.due_at.entry(node).or_insert(first) {
            self.due_at.insert(node, peers.now.after(OFFER_MS));
            out.push(Effect::Behind { node, at });
        }
    }

    /// The messages of one offer. A full queue drops the end of a burst, so `salt` rotates them.
    pub(crate) fn messages(text: &str, salt: u64) -> impl Iterator<Item = Message> {
        let mut parts = crate::file_parts::cut(text);
        let first = (salt as usize).checked_rem(parts.len());
        parts.rotate_left(first.unwrap_or(0));
        parts.into_iter().map(|part| Message::Offer { part })
    }

    /// Takes a part from a sender that has proven to be alive. If a view with this node's
    /// configuration exists, the sender must also be quorate.
    pub(crate) fn receive(
        &mut self,
        peers: Peers,
        state: &State,
        from: Origin,
        part: FilePart,
        out: &mut Output,
    ) {
        let is_active = if peers.config.is_permissive {
            permissive::compare(state, peers, from)
                .filter(|it| it.is_ge())
                .map(|it| it.is_gt())
        } else {
            let matching = peers
                .beat_of(from.node, from.incarnation)
                .map(|beat| beat.quorate);
            matching
                .max(state.mismatches().is_quorate(from))
                .filter(|is_active| {
                    state.standing() == Standing::Joining && (*is_active || !peers.has_cluster())
                })
        };
        if let Some(is_active) = is_active
            && let Some(text) = self.parts.take(part)
        {
            out.push(Effect::Offered {
                from: from.node,
                text,
                is_active,
            });
        }
    }

    pub(crate) fn note_view(&mut self, config: &ActiveConfig) {
        self.due_at.retain(|node, _| config.is_peer(*node));
        self.parts = FileParts::default();
    }
}
