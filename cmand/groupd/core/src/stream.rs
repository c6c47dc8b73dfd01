// SPDX-License-Identifier: GPL-2.0-only
//! Each node's records as a byte stream: small records share a packet, and large ones span many.
//!
//! A stream lasts for one epoch. The sender keeps each record until it is delivered locally, and
//! starts the next epoch's stream with the records that are left.

use std::collections::BTreeMap;
use std::collections::VecDeque;

use crate::ClientId;
use crate::NodeId;
use crate::Rejected;
use crate::ipc::MESSAGE_LIMIT;
use crate::wire::DATA_LIMIT;
use crate::wire::Record;

/// Bytes that cmand holds for groupd. Messages of fenced and dlm_controld queue behind them.
const WINDOW: usize = cmand_view::groups::CPG_WINDOW / DATA_LIMIT * DATA_LIMIT;

/// A client with this many undelivered bytes is throttled. It exceeds the largest record, so that
/// the window stays full between two of them.
const CLIENT_LIMIT: usize = MESSAGE_LIMIT + WINDOW;

/// All clients are throttled at this total, which includes clients that are gone.
const TOTAL_LIMIT: usize = 16 << 20;

/// This node's undelivered records.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    records: VecDeque<(ClientId, Vec<u8>)>,
    bytes_by_client: BTreeMap<ClientId, usize>,
    bytes: usize,
    /// The first unsent byte, as the index of a record and an offset in it.
    next: (usize, usize),
    unsent: usize,
    in_flight: usize,
}

impl Outbox {
    pub(crate) fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    pub(crate) fn is_batching(&self) -> bool {
        self.in_flight > 0 && self.unsent > 0
    }

    pub(crate) fn check_room(&self, client: ClientId) -> Result<(), Rejected> {
        let own = self.bytes_by_client.get(&client).copied().unwrap_or(0);
        if own >= CLIENT_LIMIT || self.bytes >= TOTAL_LIMIT {
            return Err(Rejected::Throttled);
        }
        Ok(())
    }

    pub(crate) fn push(&mut self, client: ClientId, record: Record<'_>) {
        let record = record.encode();
        *self.bytes_by_client.entry(client).or_default() += record.len();
        self.bytes += record.len();
        self.unsent += record.len();
        self.records.push_back((client, record));
    }

    /// Removes the oldest record, for delivery.
    pub(crate) fn pop(&mut self) -> Option<(ClientId, Vec<u8>)> {
        let (client, record) = self.records.pop_front()?;
        let own = self.bytes_by_client.entry(client).or_default();
        *own -= record.len();
        if *own == 0 {
            self.bytes_by_client.remove(&client);
        }
        self.bytes -= record.len();
        self.next.0 = self.next.0.saturating_sub(1);
        Some((client, record))
    }

    /// Starts a new stream.
    pub(crate) fn rewind(&mut self) {
        (self.next, self.unsent, self.in_flight) = ((0, 0), self.bytes, 0);
    }

    /// The data for the next packet. As in Nagle's algorithm, a short packet waits until no other
    /// is in flight.
    pub(crate) fn next_packet(&mut self) -> Option<Vec<u8>> {
        let length = self.unsent.min(DATA_LIMIT);
        let is_due = self.in_flight == 0 || (length == DATA_LIMIT && self.in_flight < WINDOW);
        if length == 0 || !is_due {
            return None;
        }
        let mut data = Vec::with_capacity(length);
        while data.len() < length {
            let (index, offset) = self.next;
            let rest = &self.records[index].1[offset..];
            let taken = rest.len().min(length - data.len());
            data.extend_from_slice(&rest[..taken]);
            self.next = if taken == rest.len() {
                (index + 1, 0)
            } else {
                (index, offset + taken)
            };
        }
        self.unsent -= length;
        self.in_flight += length;
        Some(data)
    }

    /// One of this node's packets was delivered.
    pub(crate) fn acknowledge(&mut self, length: usize) {
        self.in_flight -= length;
    }
}

/// Flow control between nodes. cmand disconnects a groupd that is 16 MiB behind, so each groupd
/// confirms the data that it has processed, and senders wait for the slowest.
#[derive(Debug, Default)]
pub(crate) struct Receipts {
    /// Bytes from all senders in this epoch.
    delivered: u64,
    confirmed: BTreeMap<NodeId, u64>,
    slowest: u64,
}

impl Receipts {
    /// The bytes that one receipt confirms.
    const STEP: u64 = 1 << 20;
    const LEAD_LIMIT: u64 = 4 * Self::STEP;

    pub(crate) fn new(nodes: impl Iterator<Item = NodeId>) -> Self {
        Self {
            delivered: 0,
            slowest: 0,
            confirmed: nodes.map(|node| (node, 0)).collect(),
        }
    }

    /// Counts a delivered packet, and returns whether a receipt is due.
    pub(crate) fn count(&mut self, length: usize) -> bool {
        self.delivered += length as u64;
        self.delivered % Self::STEP < length as u64
    }

    pub(crate) fn confirm(&mut self, node: NodeId) {
        self.confirmed
            .entry(node)
            .and_modify(|bytes| *bytes += Self::STEP);
        self.slowest = self.confirmed.values().copied().min().unwrap_or(0);
    }

    pub(crate) fn allows_sending(&self) -> bool {
        self.delivered < self.slowest + Self::LEAD_LIMIT
    }
}

/// Reassembles the records of one node.
#[derive(Debug, Default)]
pub(crate) struct Inbox(Vec<u8>);

impl Inbox {
    /// Passes each record that the data completes to `deliver`.
    pub(crate) fn feed(&mut self, data: &[u8], mut deliver: impl FnMut(&[u8])) {
        self.0.extend_from_slice(data);
        let mut rest = &self.0[..];
        while let Some(record) = Record::size(rest).and_then(|size| rest.split_off(..size)) {
            deliver(record);
        }
        if rest.is_empty() || rest.len() > MESSAGE_LIMIT {
            self.0 = Vec::new();
        } else {
            self.0.drain(..self.0.len() - rest.len());
        }
    }
}
