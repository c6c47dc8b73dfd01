// SPDX-License-Identifier: GPL-2.0-only
//! The ranges that one lock owner holds in one file.

use super::Range;

/// A range of bytes that a lock owner holds, and the process that asked for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Held {
    pub(crate) range: Range,
    pub(crate) exclusive: bool,
    pub(crate) pid: u32,
}

/// All locked bytes of one owner: by ascending start, without overlap. Neighbours of the same kind
/// are one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Ranges(Vec<Held>);

impl Ranges {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Held> {
        self.0.iter()
    }

    /// The first of them that stands in the way of a lock of somebody else.
    pub(crate) fn conflict(&self, range: Range, exclusive: bool) -> Option<&Held> {
        let (from, to) = self.overlapping(range);
        self.0[from..to]
            .iter()
            .find(|held| exclusive || held.exclusive)
    }

    /// Indices of those that have bytes of a range.
    fn overlapping(&self, range: Range) -> (usize, usize) {
        let from = self.0.partition_point(|held| held.range.end < range.start);
        let to = self.0.partition_point(|held| held.range.start <= range.end);
        (from, to.max(from))
    }

    /// Takes a range out; what sticks out at either end stays.
    pub(crate) fn remove(&mut self, range: Range) {
        self.replace(range, None);
    }

    /// Locks a range, whatever was there before.
    pub(crate) fn set(&mut self, new: Held) {
        self.replace(new.range, Some(new));
        self.merge_around(new.range);
    }

    fn replace(&mut self, range: Range, new: Option<Held>) {
        let (from, to) = self.overlapping(range);
        let before = self.0[from..to]
            .first()
            .filter(|held| held.range.start < range.start)
            .map(|held| Held {
                range: Range {
                    start: held.range.start,
                    end: range.start - 1,
                },
                ..*held
            });
        let after = self.0[from..to]
            .last()
            .filter(|held| held.range.end > range.end)
            .map(|held| Held {
                range: Range {
                    start: range.end + 1,
                    end: held.range.end,
                },
                ..*held
            });
        let parts = [before, new, after].into_iter().flatten();
        self.0.splice(from..to, parts);
    }

    /// Makes one of those that touch a range and are of the same kind.
    fn merge_around(&mut self, range: Range) {
        let first = self
            .0
            .partition_point(|held| held.range.end < range.start.saturating_sub(1));
        let mut at = first;
        while let Some([one, next]) = self.0.get(at..at + 2) {
            if one.range.start > range.end {
                return;
            }
            let touches = one.range.end.checked_add(1) == Some(next.range.start);
            if touches && one.exclusive == next.exclusive {
                let end = next.range.end;
                self.0.remove(at + 1);
                self.0[at].range.end = end;
            } else {
                at += 1;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn held(start: u64, end: u64, exclusive: bool) -> Held {
        let range = Range::new(start, end).unwrap();
        Held {
            range,
            exclusive,
            pid: 1,
        }
    }

    fn ranges(list: &[(u64, u64, bool)]) -> Ranges {
        Ranges(list.iter().map(|(s, e, x)| held(*s, *e, *x)).collect())
    }

    /// A case: the locks, before and after.
    type Locks<'a> = &'a [(u64, u64, bool)];

    #[test]
    fn unlocking_cuts_splits_and_takes_out() {
        let cases: [(Locks<'_>, (u64, u64), Locks<'_>); 6] = [
            (&[(10, 20, true)], (0, 9), &[(10, 20, true)]),
            (&[(10, 20, true)], (10, 20), &[]),
            (&[(10, 20, true)], (0, 15), &[(16, 20, true)]),
            (&[(10, 20, true)], (15, 30), &[(10, 14, true)]),
            (
                &[(10, 20, true)],
                (12, 13),
                &[(10, 11, true), (14, 20, true)],
            ),
            (
                &[(0, 4, true), (6, 8, false), (10, u64::MAX, true)],
                (3, 11),
                &[(0, 2, true), (12, u64::MAX, true)],
            ),
        ];
        for (before, (start, end), after) in cases {
            let mut locks = ranges(before);
            locks.remove(Range::new(start, end).unwrap());
            assert_eq!(locks, ranges(after), "{before:?} without {start}-{end}");
        }
    }

    #[test]
    fn locking_replaces_and_joins_what_is_alike() {
        let cases: [(Locks<'_>, (u64, u64, bool), Locks<'_>); 6] = [
            (&[], (0, u64::MAX, true), &[(0, u64::MAX, true)]),
            (
                &[(0, 4, true), (10, 14, true)],
                (5, 9, true),
                &[(0, 14, true)],
            ),
            (
                &[(0, 4, true), (10, 14, false)],
                (5, 9, true),
                &[(0, 9, true), (10, 14, false)],
            ),
            (
                &[(0, 9, true)],
                (3, 5, false),
                &[(0, 2, true), (3, 5, false), (6, 9, true)],
            ),
            (
                &[(0, 2, true), (3, 5, false), (6, 9, true)],
                (3, 5, true),
                &[(0, 9, true)],
            ),
            (
                &[(0, 0, true), (5, 5, true), (u64::MAX, u64::MAX, true)],
                (1, u64::MAX - 1, true),
                &[(0, u64::MAX, true)],
            ),
        ];
        for (before, (start, end, exclusive), after) in cases {
            let mut locks = ranges(before);
            locks.set(held(start, end, exclusive));
            assert_eq!(locks, ranges(after), "{before:?} with {start}-{end}");
        }
    }

    #[test]
    fn shared_locks_are_in_the_way_of_exclusive_ones_only() {
        let locks = ranges(&[(0, 4, false), (5, 9, true)]);
        let first = |start, end, exclusive| {
            let range = Range::new(start, end).unwrap();
            locks
                .conflict(range, exclusive)
                .map(|held| held.range.start)
        };
        assert_eq!(first(0, 4, false), None);
        assert_eq!(first(0, 4, true), Some(0));
        assert_eq!(first(0, 9, false), Some(5));
        assert_eq!(first(10, 20, true), None);
    }
}
