// SPDX-License-Identifier: GPL-2.0-only
//! The last masters of resources that were freed here, so that the next request needs no LOOKUP.
//!
//! A hint is a guess, as the master of an idle resource is: the node refuses what it does not
//! master, and the directory is asked then. So names are not kept, and a newer hint replaces an
//! older one in its place.

use crate::lockcore::members::NodeId;
use crate::platform::{KVec, GFP};

/// Hints of one shard at most, as a power of two: they fill a page.
const BITS: u32 = 9;

/// Hashes of names with their masters; node 0 marks an empty place. Takes no memory before the
/// first hint.
pub(super) struct Hints(KVec<(u32, NodeId)>);

/// The low bits of a hash choose the shard, so the high ones choose the place.
fn place(hash: u32) -> usize {
    (hash >> (u32::BITS - BITS)) as usize
}

impl Hints {
    pub(super) const fn new() -> Self {
        Self(KVec::new())
    }

    /// Remembers a master, if there is memory.
    pub(super) fn note(&mut self, hash: u32, master: NodeId) {
        if self.0.is_empty() {
            self.0 = KVec::from_elem((0, NodeId(0)), 1 << BITS, GFP).unwrap_or_default();
        }
        if let Some(hint) = self.0.get_mut(place(hash)) {
            *hint = (hash, master);
        }
    }

    /// The remembered master. It is forgotten, so that a wrong guess is made once.
    pub(super) fn take(&mut self, hash: u32) -> Option<NodeId> {
        let (known, master) = self.0.get_mut(place(hash))?;
        (*known == hash && master.0 != 0).then(|| core::mem::replace(master, NodeId(0)))
    }
}
