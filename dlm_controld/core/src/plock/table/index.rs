// SPDX-License-Identifier: GPL-2.0-only
//! An interval tree of the read and write ranges of all files.

use cmand_view::NodeId;
use iset::IntervalMap;

use crate::plock::Owner;
use crate::plock::Range;

/// Bytes of a file with a lock mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Extent {
    pub(super) number: u64,
    pub(super) range: Range,
    pub(super) exclusive: bool,
}

/// The tag of an extent that is indexed only once.
pub(super) const NOBODY: Owner = Owner {
    node: NodeId(0),
    id: 0,
};

/// A file, a byte, whether the point lies after the byte, and a tag that makes intervals unique.
type Point = (u64, u64, bool, NodeId, u64);

fn interval(extent: Extent, tag: Owner) -> std::ops::Range<Point> {
    let point = |byte, is_after| (extent.number, byte, is_after, tag.node, tag.id);
    point(extent.range.start, false)..point(extent.range.end, true)
}

/// Each mode has its own tree, so that a reader never visits other readers.
#[derive(Debug, Clone, Default)]
pub(super) struct Index([IntervalMap<Point, ()>; 2]);

impl Index {
    pub(super) fn insert(&mut self, extent: Extent, tag: Owner) {
        self.0[usize::from(extent.exclusive)].insert(interval(extent, tag), ());
    }

    pub(super) fn remove(&mut self, extent: Extent, tag: Owner) {
        let tree = &mut self.0[usize::from(extent.exclusive)];
        tree.remove(interval(extent, tag));
        // Returns the memory of a burst.
        if tree.len() == 1024 {
            tree.shrink_to_fit();
        }
    }

    /// The extents that overlap this one in an incompatible mode, by first byte and tag.
    pub(super) fn conflicts(&self, with: Extent) -> impl Iterator<Item = (Extent, Owner)> {
        self.search(with, true)
    }

    /// The same, with or without the exclusive extents.
    pub(super) fn search(
        &self,
        with: Extent,
        has_writes: bool,
    ) -> impl Iterator<Item = (Extent, Owner)> {
        let overlapping = |tree: usize| self.0[tree].intervals(interval(with, NOBODY)).peekable();
        let (mut reads, mut writes) = (overlapping(0), overlapping(1));
        std::iter::from_fn(move || {
            #[cfg(test)]
            super::tests::STEPS.set(super::tests::STEPS.get() + 1);
            let read = with.exclusive.then(|| reads.peek()).flatten();
            let (found, exclusive) = match writes
                .next_if(|it| has_writes && read.is_none_or(|read| it.start < read.start))
            {
                Some(write) => (write, true),
                None if with.exclusive => (reads.next()?, false),
                None => return None,
            };
            let (number, start, _, node, id) = found.start;
            let range = Range {
                start,
                end: found.end.1,
            };
            Some((
                Extent {
                    number,
                    range,
                    exclusive,
                },
                Owner { node, id },
            ))
        })
    }
}

impl Extent {
    /// Conflicts with everything in a file.
    pub(super) fn whole(number: u64) -> Self {
        Self {
            number,
            range: Range::WHOLE,
            exclusive: true,
        }
    }
}
