// SPDX-License-Identifier: GPL-2.0-only
//! The names of an inode's locks, for read-ahead.
//!
//! | File system | First lock | Second lock | Name |
//! |---|---|---|---|
//! | GFS2 | iopen, type 5 | inode, type 2 | `%8x%16x`: type, block |
//! | OCFS2 | open, `O` | metadata, `M` | `%c000000%016x00000000`: type, block |
//!
//! OCFS2's other locks contain the inode's generation or its parent, and are not guessed.

use crate::lockcore::name::{ResourceName, NAME_MAX};

/// The hexadecimal digits of a block number, including the padding.
const DIGITS: usize = 16;

/// The length of all names of GFS2.
const GFS2_NAME_LEN: usize = 24;

/// The length of the names of an inode's locks in OCFS2.
const OCFS2_NAME_LEN: usize = 31;

/// A file system whose lock names follow from block numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FileSystem {
    /// GFS2.
    Gfs2,
    /// OCFS2.
    Ocfs2,
}

/// How a file system spells the names of an inode's locks.
struct Format {
    /// The start of the names of the first and the second lock.
    prefixes: [&'static [u8]; 2],
    /// The byte that fills the block number to [`DIGITS`] digits.
    padding: u8,
    /// The end of both names.
    suffix: &'static [u8],
}

impl FileSystem {
    /// The only file system in which `name` could be an inode's lock. Every request asks this, so
    /// it looks only at the length and the first byte.
    #[inline(always)]
    pub(super) fn candidate_for(name: &[u8]) -> Option<Self> {
        if name.len() == GFS2_NAME_LEN {
            // GFS2 pads the lock's type with spaces.
            return (name.first() == Some(&b' ')).then_some(Self::Gfs2);
        }
        (name.len() == OCFS2_NAME_LEN).then_some(Self::Ocfs2)
    }

    const fn format(self) -> Format {
        match self {
            Self::Gfs2 => Format {
                prefixes: [b"       5", b"       2"],
                padding: b' ',
                suffix: b"",
            },
            Self::Ocfs2 => Format {
                prefixes: [b"O000000", b"M000000"],
                padding: b'0',
                suffix: b"00000000",
            },
        }
    }
}

/// A block that may hold an inode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Inode {
    /// The file system, which determines the names.
    pub(super) file_system: FileSystem,
    /// The block number.
    pub(super) block: u64,
}

impl Inode {
    /// The inode, and which of its locks this is. It accepts only what [`Inode::name`] writes,
    /// because another spelling is another resource.
    #[inline]
    pub(super) fn parse(name: &[u8]) -> Option<(Self, u8)> {
        // With a constant format, each comparison is a few instructions, and no call of `memcmp`.
        match FileSystem::candidate_for(name)? {
            FileSystem::Gfs2 => Self::parse_as(FileSystem::Gfs2, name),
            FileSystem::Ocfs2 => Self::parse_as(FileSystem::Ocfs2, name),
        }
    }

    /// [`Inode::parse`] for a name that has the length of this file system's names.
    #[inline(always)]
    fn parse_as(file_system: FileSystem, name: &[u8]) -> Option<(Self, u8)> {
        let format = file_system.format();
        let first = name.strip_prefix(format.prefixes[0]);
        let second = name.strip_prefix(format.prefixes[1]);
        let digits = first.or(second)?.strip_suffix(format.suffix)?;
        let padded = digits.iter().take(DIGITS - 1);
        let start = padded.take_while(|digit| **digit == format.padding).count();
        let append = |block: u64, digit: &u8| match digit {
            b'0'..=b'9' => Some(block << 4 | u64::from(digit & 0xf)),
            b'a'..=b'f' => Some(block << 4 | u64::from((digit & 0xf) + 9)),
            _ => None,
        };
        let block = match digits.get(start..)? {
            [b'0', _, ..] => None,
            digits => digits.iter().try_fold(0, append),
        }?;
        Some((Self { file_system, block }, first.is_none().into()))
    }

    /// The name of the inode's first or second lock.
    pub(super) fn name(self, lock: u8) -> Option<ResourceName> {
        let format = self.file_system.format();
        let mut digits = [format.padding; DIGITS];
        let mut rest = self.block;
        for digit in digits.iter_mut().rev() {
            *digit = b"0123456789abcdef"[rest as usize % 16];
            rest >>= 4;
            if rest == 0 {
                break;
            }
        }
        let mut name = [0; NAME_MAX];
        let mut len = 0;
        for part in [
            *format.prefixes.get(usize::from(lock))?,
            &digits,
            format.suffix,
        ] {
            name.get_mut(len..len + part.len())?.copy_from_slice(part);
            len += part.len();
        }
        ResourceName::new(name.get(..len)?)
    }
}
