// SPDX-License-Identifier: GPL-2.0-only
//! The packets that wait for room in a peer's window: one queue for each lockspace, served round
//! robin. A lockspace that floods the peer thus delays the others by one window at most.

use super::ring::Ring;
use crate::platform::{KVec, Result, GFP};

struct Lane {
    lockspace: u32,
    /// Never empty.
    packets: Ring<KVec<u8>>,
    bytes: usize,
}

/// The queues of all lockspaces that have a waiting packet.
pub(super) struct Lanes {
    lanes: KVec<Lane>,
    /// The index of the lane that is served next.
    next: usize,
}

impl Lanes {
    pub(super) const fn new() -> Self {
        Self {
            lanes: KVec::new(),
            next: 0,
        }
    }

    /// The number of waiting packets.
    pub(super) fn len(&self) -> usize {
        self.lanes.iter().map(|lane| lane.packets.len()).sum()
    }

    /// The waiting bytes of one lockspace.
    pub(super) fn bytes_of(&self, lockspace: u32) -> usize {
        let lane = self.lanes.iter().find(|lane| lane.lockspace == lockspace);
        lane.map_or(0, |lane| lane.bytes)
    }

    /// Appends a packet. An error means no memory, and no change.
    pub(super) fn push(&mut self, lockspace: u32, packet: KVec<u8>) -> Result {
        let bytes = packet.len();
        if let Some(lane) = self
            .lanes
            .iter_mut()
            .find(|lane| lane.lockspace == lockspace)
        {
            lane.packets.push(packet)?;
            lane.bytes += bytes;
            return Ok(());
        }
        let mut packets = Ring::new();
        packets.push(packet)?;
        Ok(self.lanes.push(
            Lane {
                lockspace,
                packets,
                bytes,
            },
            GFP,
        )?)
    }

    /// Removes the oldest packet of the next lane.
    pub(super) fn pop(&mut self) -> Option<KVec<u8>> {
        self.next = self.next.checked_rem(self.lanes.len())?;
        let lane = self.lanes.get_mut(self.next)?;
        let packet = lane.packets.pop()?;
        lane.bytes -= packet.len();
        if lane.packets.is_empty() {
            self.lanes.retain(|lane| !lane.packets.is_empty());
        } else {
            self.next += 1;
        }
        Some(packet)
    }
}
