// SPDX-License-Identifier: GPL-2.0-only
//! The names of an inode's locks. No other part of the module knows a file system's names.
//!
//! | File system | First lock | Second lock | Name |
//! |---|---|---|---|
//! | GFS2 | iopen, type 5 | inode, type 2 | `%8x%16x`: type, block |
//! | OCFS2 | open, `O` | metadata, `M` | `%c000000%016x00000000`: type, block |
//!
//! OCFS2's other locks contain the inode's generation or its parent, and are not guessed.

use crate::lockcore::name::ResourceName;

/// The hexadecimal digits of a block number, including the padding.
const DIGITS: usize = 16;

/// A file system whose lock names can be predicted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FileSystem {
    /// GFS2.
    Gfs2,
    /// OCFS2.
    Ocfs2,
}

struct Format {
    /// The start of the names of the first and the second lock.
    prefixes: [&'static [u8]; 2],
    padding: u8,
    suffix: &'static [u8],
}

impl FileSystem {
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
pub struct Inode {
    /// The file system, which determines the names.
    pub(super) file_system: FileSystem,
    /// The block number.
    pub(super) block: u64,
}

impl Inode {
    /// The inode whose first lock has this name.
    pub fn opened_by(name: &[u8]) -> Option<Self> {
        Self::parse(name, 0)
    }

    /// The inode that has a lock of this name.
    pub fn of_name(name: &[u8]) -> Option<Self> {
        Self::parse(name, 0).or_else(|| Self::parse(name, 1))
    }

    fn parse(name: &[u8], lock: usize) -> Option<Self> {
        [FileSystem::Gfs2, FileSystem::Ocfs2]
            .into_iter()
            .find_map(|file_system| {
                let format = file_system.format();
                let rest = name.strip_prefix(*format.prefixes.get(lock)?)?;
                let digits: &[u8; DIGITS] = rest.strip_suffix(format.suffix)?.try_into().ok()?;
                let append = |block: u64, digit: &u8| {
                    Some(block << 4 | u64::from(char::from(*digit).to_digit(16)?))
                };
                let block = digits.trim_ascii_start().iter().try_fold(0, append)?;
                Some(Self { file_system, block })
            })
    }

    /// The names of the inode's locks.
    pub fn names(self) -> impl Iterator<Item = ResourceName> {
        let Format {
            prefixes,
            padding,
            suffix,
        } = self.file_system.format();
        let digits: [u8; DIGITS] =
            core::array::from_fn(|at| match self.block >> (4 * (DIGITS - 1 - at)) {
                0 if at < DIGITS - 1 => padding,
                rest => b"0123456789abcdef"[rest as usize % 16],
            });
        prefixes.into_iter().filter_map(move |prefix| {
            let (mut name, mut len) = ([0; 32], 0);
            for part in [prefix, &digits, suffix] {
                name.get_mut(len..len + part.len())?.copy_from_slice(part);
                len += part.len();
            }
            ResourceName::new(name.get(..len)?)
        })
    }
}
