// SPDX-License-Identifier: GPL-2.0-only
//! Agents that lie in a tie of two nodes, and what must hold all the same.
//!
//! A node that believes such an agent continues beside its peer. Exclusion cannot hold while
//! nothing is heard, so the checkers compare nothing between the two until one has lost its power
//! or both are in one view. Instead they check this: from the first heartbeat of the "dead" boot
//! nobody grants or starts a recovery until an agent has run again, and fenced is told. The
//! checker opens the datagrams itself to see which heartbeat that is.

use std::collections::{BTreeMap, BTreeSet};

use cmand_core::BootId;

/// The lies of a run.
#[derive(Default)]
pub(crate) struct Deceit {
    /// The boots that an agent has lied about.
    pub(crate) told: BTreeSet<BootId>,
    /// The nodes that continued after a false success.
    pub(crate) believers: BTreeMap<u32, Belief>,
}

/// A node takes the other one for dead.
#[derive(Clone, Copy)]
pub(crate) struct Belief {
    pub(crate) dead: BootId,
    /// When an agent said so last, ms.
    pub(crate) since_ms: u64,
    /// When the first heartbeat came that proves the agent wrong, ms.
    pub(crate) heard_ms: Option<u64>,
}
