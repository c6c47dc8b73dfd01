// SPDX-License-Identifier: GPL-2.0-only
//! Two nodes of which one is silent, and the fencing that lets the other one go on.

#[cfg(feature = "serde")]
use serde::Deserialize;
#[cfg(feature = "serde")]
use serde::Serialize;

use crate::BootId;
use crate::Incarnation;
use crate::NodeId;

/// The other one of two voting nodes is silent: whoever has it fenced may go on alone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(Serialize, Deserialize))]
pub struct Tie {
    /// Number of the view that both are in; 0 where there is none and a cluster begins. Then only
    /// an operator has the other node fenced.
    pub view: u64,
    /// Tag of that view.
    pub tag: u64,
    /// The silent node.
    pub node: NodeId,
    /// The incarnation of it in that view.
    pub incarnation: Option<Incarnation>,
    /// The boot that must have ended; none where any must.
    pub boot_id: Option<BootId>,
    /// The node that should fence first, because it has more to lose. It does not identify the tie,
    /// so a client may drop it.
    #[cfg_attr(
        feature = "serde",
        serde(default, skip_serializing_if = "Option::is_none")
    )]
    pub preferred: Option<NodeId>,
    /// Whether the other node cannot be sure of a different preference. It is `None` without a
    /// view, or if cmand has no heartbeat of the silent incarnation. There is then no preference.
    #[cfg_attr(
        feature = "serde",
        serde(default, skip_serializing_if = "Option::is_none")
    )]
    pub is_agreed: Option<bool>,
    /// For how long a maintenance window has delayed this notice, in milliseconds. The turns of the
    /// fence race count from the loss of contact. It does not identify the tie either.
    #[cfg_attr(feature = "serde", serde(default, skip_serializing_if = "is_zero"))]
    pub postponed_ms: u64,
    /// By how much a report that the node is off has shortened its timeout, in milliseconds. The
    /// turns count from the regular timeout, which the other node has.
    #[cfg_attr(feature = "serde", serde(default, skip_serializing_if = "is_zero"))]
    pub early_ms: u64,
    /// The death notice of the node's cmand has arrived, so it takes no part in a fence race.
    #[cfg_attr(
        feature = "serde",
        serde(default, skip_serializing_if = "core::ops::Not::not")
    )]
    pub has_exited: bool,
}

#[cfg(feature = "serde")]
fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl Tie {
    /// The tie without its preference and timing, for comparisons.
    #[must_use]
    pub fn identity(self) -> Self {
        Self {
            preferred: None,
            is_agreed: None,
            postponed_ms: 0,
            early_ms: 0,
            has_exited: false,
            ..self
        }
    }
}

/// How a member was fenced while no majority was there to agree on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(Serialize, Deserialize))]
pub struct Fencing {
    /// The node that saw to it.
    pub by: NodeId,
    /// When, seconds since the epoch on that node's clock.
    pub at: u64,
    /// The method that fenced the node, by its position among the node's methods in the
    /// configuration; none where an operator said that the node is off.
    pub method: Option<u32>,
}
