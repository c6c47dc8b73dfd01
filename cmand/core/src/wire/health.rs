// SPDX-License-Identifier: GPL-2.0-only
//! The heartbeat fields with the quality of the sender's links and the state of its disk.
//!
//! They are the first bytes of [`Heartbeat::later`]: late u64, lossy u64, disk u8.
//! Bit `i` of a mask refers to entry `i` of [`Heartbeat::heard`].
//! That list has at most 63 entries, so the top bit of `late` is free for [`Health::is_blank`].

use super::Heartbeat;
use super::Malformed;
use super::Reader;
use crate::NodeId;

/// The bit of [`Health::is_blank`].
const BLANK: u64 = 1 << (super::NODE_LIMIT - 1);

/// Whether a node's state file holds the highest view number that the node has accepted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Disk {
    /// It does.
    #[default]
    Current = 0,
    /// A write is in progress.
    Writing = 1,
    /// The last write failed or timed out, or none has succeeded yet.
    Failing = 2,
}

/// What a heartbeat says about the sender's links and disk. The default reports no problem.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Health {
    /// Reachable nodes that have been silent for half of the detection time.
    pub(crate) late: u64,
    /// Reachable nodes from which consecutive heartbeats were lost recently.
    pub(crate) lossy: u64,
    pub(crate) disk: Disk,
    /// The sender has no history.
    pub(crate) is_blank: bool,
}

impl Health {
    pub(crate) fn encode(self) -> Vec<u8> {
        let late = self.late | if self.is_blank { BLANK } else { 0 };
        let masks = [late, self.lossy].map(u64::to_le_bytes);
        [masks.as_flattened(), &[self.disk as u8]].concat()
    }

    fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut from = Reader(bytes);
        let late = from.u64()?;
        Ok(Self {
            late: late & !BLANK,
            is_blank: late & BLANK != 0,
            lossy: from.u64()?,
            disk: match from.u8()? {
                0 => Disk::Current,
                1 => Disk::Writing,
                2 => Disk::Failing,
                _ => return Err(Malformed),
            },
        })
    }
}

impl Heartbeat {
    /// The sender's report.
    pub(crate) fn health(&self) -> Health {
        Health::decode(&self.later).unwrap_or_default()
    }

    /// The nodes in one of the masks of [`Self::health`].
    pub(crate) fn nodes_in(&self, mask: u64) -> impl Iterator<Item = NodeId> {
        let heard = self.heard.iter().zip(0..u64::BITS);
        heard.filter_map(move |(node, bit)| (mask >> bit & 1 == 1).then_some(*node))
    }
}
