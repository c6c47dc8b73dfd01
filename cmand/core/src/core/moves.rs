// SPDX-License-Identifier: GPL-2.0-only
//! A node gets another address on link 0 while the cluster runs.
//!
//! The kernel's lock manager knows a node by that address, and keeps its own while it has
//! lockspaces. So a node moves only when it could be removed: it is in no view, and nobody has to
//! fence it. No majority depends on an address, so members take the file one after the other
//! (`change`). Nobody joins meanwhile: the node must not become a member at its old address.
//!
//! Addresses are not in the digest of a file. A node that was away during a move has the old
//! address, and does not hear the moved node. It refuses no node that others hear, and it is
//! offered their file (`offer`).

use std::net::SocketAddr;

use super::Core;
use crate::Config;
use crate::Instant;
use crate::LinkId;
use crate::NodeId;

impl Config {
    fn first_address(&self, node: NodeId) -> Option<&SocketAddr> {
        self.nodes.get(&node)?.addresses.get(&LinkId::default())
    }

    /// The nodes of both configurations that have another address on link 0 in the new one.
    pub(super) fn moved(&self, new: &Self) -> Vec<NodeId> {
        let kept = self.nodes.keys().filter(|id| new.nodes.contains_key(id));
        let moved = kept.filter(|id| self.first_address(**id) != new.first_address(**id));
        moved.copied().collect()
    }
}

impl Core {
    /// Whether a node may get another address on link 0.
    ///
    /// # Errors
    /// Why not, for the operator.
    pub(super) fn may_move(&self, node: NodeId) -> Result<(), String> {
        if self.is_in_view(node) {
            return Err(member_cannot_move(self.config.name(node)));
        }
        self.may_drop(node, "its address cannot change until then")
    }

    /// Whether this node's view has any incarnation of a node.
    fn is_in_view(&self, node: NodeId) -> bool {
        let view = self.view.as_ref();
        view.is_some_and(|view| view.value.member(node).is_some())
    }

    /// These nodes have moved. One that waits to join counts again when it is heard at its new
    /// address: it would not answer a proposal.
    pub(super) fn forget_moved(&mut self, moved: &[NodeId]) {
        for node in moved {
            if !self.is_in_view(*node)
                && let Some(peer) = self.peers.get_mut(node)
                && let Some(remote) = &mut peer.remote
            {
                remote.beat = None;
            }
        }
    }

    /// Whether other nodes hear a node that this one does not hear. If it comes from an unknown
    /// address, this node's file may be the one that is wrong.
    pub(super) fn only_others_hear(&self, now: Instant, node: NodeId) -> bool {
        let detection_ms = self.config.detection_ms;
        let own = self.peers.get(&node);
        let peers = self.peers.values();
        let mut heard = peers.filter_map(|peer| peer.heard(now, detection_ms));
        own.is_some_and(|peer| peer.heard(now, detection_ms).is_none())
            && heard.any(|(_, beat)| beat.heard.contains(&node))
    }
}

/// The refusal of another address on link 0 for the member with this name.
#[must_use]
pub fn member_cannot_move(name: &str) -> String {
    format!(
        "cannot change the address of {name} while it is a member, because the DLM identifies it \
         by that address: stop the daemons on {name}, push the configuration from another node, \
         copy it to {name}, and start the daemons again"
    )
}
