// SPDX-License-Identifier: GPL-2.0-only
//! Value blocks: their bytes, and which way they go when a lock changes its mode.
//!
//! The only place for this table. `shard/lvb.rs` applies the result (bytes, sequence, validity).

use core::ops::{Deref, DerefMut};

use super::mode::Mode;
use crate::platform::{KBox, KVec, Result, GFP};

/// The bytes of a value block, or none, with or without room for some. As large as a pointer, for
/// few locks and resources have one.
#[derive(Default)]
pub struct ValueBlock(Option<KBox<KVec<u8>>>);

impl ValueBlock {
    /// No bytes and no room.
    pub const NONE: Self = Self(None);

    /// No bytes, and room for `len`.
    pub fn with_room(len: usize) -> Result<Self> {
        let room = KVec::with_capacity(len, GFP)?;
        Ok(Self(Some(KBox::new(room, GFP)?)))
    }

    /// How many bytes there is room for.
    pub fn room(&self) -> usize {
        self.0.as_ref().map_or(0, |bytes| bytes.capacity())
    }

    /// Becomes `len` bytes long: `bytes`, and zeros where they are fewer. Returns whether there was
    /// room; if not, or if `len` is 0, nothing has changed.
    pub fn fill(&mut self, bytes: &[u8], len: usize) -> bool {
        let Some(own) = self.0.as_mut().filter(|own| own.capacity() >= len) else {
            return false;
        };
        if len == 0 {
            return false;
        }
        own.clear();
        let bytes = bytes.get(..len).unwrap_or(bytes);
        // Within capacity: neither can fail.
        let copied = own.extend_from_slice(bytes, GFP).is_ok();
        let missing = len - bytes.len();
        copied && own.extend_with(missing, 0, GFP).is_ok()
    }
}

impl Deref for ValueBlock {
    type Target = [u8];
    fn deref(&self) -> &[u8] {
        self.0.as_ref().map_or(&[], |bytes| &bytes[..])
    }
}

impl DerefMut for ValueBlock {
    fn deref_mut(&mut self) -> &mut [u8] {
        self.0.as_mut().map_or(&mut [], |bytes| &mut bytes[..])
    }
}

/// The direction in which the value block is copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// From the resource to the caller.
    Return,
    /// From the caller to the resource.
    Write,
    /// The value block is not copied either way.
    Nothing,
}

/// Rows: granted mode before, columns: new mode.
const TABLE: [[Direction; 6]; 6] = {
    use Direction::{Nothing as N, Return as R, Write as W};
    [
        [R, R, R, R, R, R], // NL
        [N, R, R, R, R, R], // CR
        [N, N, R, R, R, R], // CW
        [N, N, N, R, R, R], // PR
        [W, W, W, W, W, R], // PW
        [W, W, W, W, W, W], // EX
    ]
};

/// The direction of the value block when a lock that had `granted` gets `new`.
pub const fn direction(granted: Option<Mode>, new: Mode) -> Direction {
    match granted {
        None => Direction::Return,
        Some(granted) => TABLE[granted as usize][new as usize],
    }
}

/// Whether an unlock of a lock in this mode writes.
pub const fn writes_at_unlock(granted: Option<Mode>) -> bool {
    matches!(granted, Some(Mode::Pw | Mode::Ex))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_block_is_filled_up_with_zeros_within_its_room() {
        assert_eq!(size_of::<ValueBlock>(), 8);
        let mut block = ValueBlock::NONE;
        assert!(!block.fill(b"abc", 4));
        block = ValueBlock::with_room(4).unwrap();
        assert!(block.is_empty() && block.room() >= 4);
        assert!(block.fill(b"abc", 4));
        assert_eq!(*block, *b"abc\0");
        assert!(block.fill(b"123456", 4));
        assert_eq!(*block, *b"1234");
        assert!(!block.fill(b"", 0));
        assert_eq!(block.len(), 4);
    }

    #[test]
    fn directions_are_the_published_table() {
        let rows = ["RRRRRR", "-RRRRR", "--RRRR", "---RRR", "WWWWWR", "WWWWWW"];
        for (old, row) in Mode::ALL.into_iter().zip(rows) {
            for (new, cell) in Mode::ALL.into_iter().zip(row.chars()) {
                let expected = match cell {
                    'R' => Direction::Return,
                    'W' => Direction::Write,
                    _ => Direction::Nothing,
                };
                assert_eq!(direction(Some(old), new), expected, "{old:?} {new:?}");
            }
            assert_eq!(direction(None, old), Direction::Return);
            assert_eq!(writes_at_unlock(Some(old)), old >= Mode::Pw);
        }
        assert!(!writes_at_unlock(None));
    }
}
