// SPDX-License-Identifier: GPL-2.0-only
//! A walk over all of a shard, in slices.
//!
//! Operations on unshared resources go on during a recovery, so no step of it may keep a shard for
//! long. A step takes its entries from a [`Sweep`], which yields none when the slice is used up.
//! The caller then releases the shard, and calls the step again with the same sweep.

use crate::lockcore::arena::{Arena, Key, LockIndex, ResourceIndex, Walk};
use crate::lockcore::lkb::Lkb;
use crate::lockcore::rsb::Rsb;

/// How far a step has come in the locks and the resources of one shard. The default begins at the
/// first of each, and has no limit before the first [`Sweep::allow`].
#[derive(Debug)]
pub struct Sweep {
    locks: Walk<LockIndex>,
    resources: Walk<ResourceIndex>,
    /// Entries left in this slice.
    left: usize,
}

impl Default for Sweep {
    fn default() -> Self {
        Self::behind(ResourceIndex::NONE)
    }
}

impl Sweep {
    /// A sweep that has just yielded this resource.
    pub(super) fn behind(last: ResourceIndex) -> Self {
        Self {
            locks: Walk::default(),
            resources: Walk::behind(last),
            left: usize::MAX,
        }
    }

    /// A sweep that continues where another one had this [`Sweep::next_resource`].
    pub fn from_resource(position: u32) -> Self {
        Self::behind(ResourceIndex::new(position.wrapping_sub(1)))
    }

    /// The position among the resources.
    pub fn next_resource(&self) -> u32 {
        self.resources.position()
    }

    /// Begins a slice of so many entries.
    pub fn allow(&mut self, entries: usize) {
        self.left = entries;
    }

    /// Whether the slice is used up. If a step returns and it is not, the step has seen all.
    pub fn is_spent(&self) -> bool {
        self.left == 0
    }

    /// The next lock; none if the sweep is not due.
    pub(super) fn lock_if<'a, O>(
        &mut self,
        is_due: bool,
        locks: &'a Arena<LockIndex, Lkb<O>>,
    ) -> Option<(LockIndex, &'a Lkb<O>)> {
        is_due.then(|| self.lock(locks)).flatten()
    }

    /// The next resource; none if the sweep is not due.
    pub(super) fn resource_if<'a>(
        &mut self,
        is_due: bool,
        resources: &'a Arena<ResourceIndex, Rsb>,
    ) -> Option<(ResourceIndex, &'a Rsb)> {
        is_due.then(|| self.resource(resources)).flatten()
    }

    pub(super) fn lock<'a, O>(
        &mut self,
        locks: &'a Arena<LockIndex, Lkb<O>>,
    ) -> Option<(LockIndex, &'a Lkb<O>)> {
        let left = self.left.checked_sub(1)?;
        self.locks.next(locks).inspect(|_| self.left = left)
    }

    pub(super) fn resource<'a>(
        &mut self,
        resources: &'a Arena<ResourceIndex, Rsb>,
    ) -> Option<(ResourceIndex, &'a Rsb)> {
        let left = self.left.checked_sub(1)?;
        self.resources.next(resources).inspect(|_| self.left = left)
    }
}
