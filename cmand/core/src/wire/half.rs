// SPDX-License-Identifier: GPL-2.0-only
//! The heartbeat fields for halves and expulsion: u8 3, flags u8, and a mark u32 if flag 8 is set.
//!
//! They follow the timestamps in [`Heartbeat::later`], and are omitted while they have their
//! defaults.

use super::Disk;
use super::Heartbeat;
use super::Reader;

const TAG: u8 = 3;
const DISK_MASK: u8 = 3;
const PLEDGED: u8 = 4;
const MARKED: u8 = 8;
const EXPELLED: u8 = 16;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct HalfFields {
    /// The result of the test write before a petition.
    pub(crate) disk_test: Disk,
    /// A ballot has frozen the sender's order, and the sender has not asked to leave.
    pub(crate) is_pledged: bool,
    /// The sender's stored mark, shortened. It guides plans; each acceptor checks its own mark.
    pub(crate) mark: Option<u32>,
    /// The sender is expelled. Its heartbeat proves that it runs, and means nothing else.
    pub(crate) is_expelled: bool,
}

impl HalfFields {
    pub(crate) fn shorten(mark: u64) -> u32 {
        (mark ^ mark >> 32) as u32
    }

    pub(crate) fn encode(self) -> Vec<u8> {
        let flags = self.disk_test as u8
            | if self.is_pledged { PLEDGED } else { 0 }
            | if self.is_expelled { EXPELLED } else { 0 };
        match self.mark {
            Some(mark) => [&[TAG, flags | MARKED][..], &mark.to_le_bytes()].concat(),
            None if flags == 0 => Vec::new(),
            None => vec![TAG, flags],
        }
    }
}

impl Heartbeat {
    pub(crate) fn half(&self) -> HalfFields {
        let Some([TAG, flags, rest @ ..]) = self.after_stamps() else {
            return HalfFields::default();
        };
        HalfFields {
            disk_test: match flags & DISK_MASK {
                0 => Disk::Current,
                1 => Disk::Writing,
                _ => Disk::Failing,
            },
            is_pledged: flags & PLEDGED != 0,
            is_expelled: flags & EXPELLED != 0,
            mark: Reader(rest).u32().ok().filter(|_| flags & MARKED != 0),
        }
    }
}
