// SPDX-License-Identifier: GPL-2.0-only
//! The checkers whose state spans the parts of the cluster.

pub(crate) mod deceit;
pub(crate) mod locks;
pub(crate) mod plocks;
mod survivors;
pub(crate) mod views;

use self::deceit::Deceit;
use self::locks::Truth;
use self::survivors::Survivors;
use self::views::Views;
use crate::per_node::PerNode;

/// A lock of a node that lost its power, which others may not have recovered from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Lost {
    pub(crate) resource: u64,
    pub(crate) node: u32,
    /// Incarnation of the node that had it.
    pub(crate) incarnation: u64,
}

#[derive(Default)]
pub(crate) struct Checks {
    pub(crate) locks: Truth,
    pub(crate) views: Views,
    pub(crate) deceit: Deceit,
    pub(crate) survivors: Survivors,
    /// For each node, the locks of failed nodes from which it has not recovered yet.
    pub(crate) mourned: PerNode<Vec<Lost>>,
    /// The grants of each witness.
    pub(crate) granted: Vec<(u128, witness_core::Request)>,
}

impl Checks {
    /// One of two deceived nodes has lost power or holds nothing, so exclusion must hold again.
    pub(crate) fn end_deceit(&mut self) {
        if !std::mem::take(&mut self.deceit.believers).is_empty() {
            self.locks.reunite();
            // Neither node knows which locks the other one had meanwhile.
            self.mourned.values_mut().for_each(Vec::clear);
        }
    }
}
