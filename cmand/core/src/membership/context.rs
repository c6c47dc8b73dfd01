// SPDX-License-Identifier: GPL-2.0-only
//! The inputs and outputs of one step of the membership layer.

use crate::Instant;
use crate::NodeId;
use crate::detector::Peers;
use crate::env::Output;
use crate::event::Eviction;
use crate::groups::Groups;
use crate::wire::Message;
use crate::wire::Value;

pub(crate) struct Context<'a, 'b> {
    pub(crate) peers: Peers<'a>,
    pub(crate) limits: Constraints,
    pub(crate) out: &'a mut Output<'b>,
    /// The caller passes these to the transport after the step.
    pub(crate) messages: Vec<(NodeId, Message)>,
}

impl Context<'_, '_> {
    pub(super) fn send(&mut self, to: NodeId, message: Message) {
        self.messages.push((to, message));
    }
}

/// What the services require of the membership.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Constraints {
    /// When a vote on a key or an address began, during which no node should join.
    pub(crate) joins_held_at: Option<Instant>,
    /// A committed key is not active yet. A node that joined now would lack it.
    pub(crate) is_key_delayed: bool,
    /// Members may have different node lists, so positions in the list are ambiguous.
    pub(crate) is_recounting: bool,
    /// Local clients are in groups, and may still have operations to deliver.
    pub(crate) has_groups: bool,
}

/// A change that involves other layers, and that the caller must carry out at once.
#[derive(Debug)]
pub(crate) enum Transition {
    Install(Decided),
    Evicted(Eviction),
    /// The other members have completed this node's clean leave.
    Left,
}

/// A decided view that has passed all checks, and whose flush this node has received.
#[derive(Debug)]
pub(crate) struct Decided {
    pub(crate) value: Value,
    /// The group table at the end of the previous view.
    pub(super) groups: Groups,
}
