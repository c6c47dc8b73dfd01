// SPDX-License-Identifier: GPL-2.0-only
//! Paces this node's messages, so that they delay no other daemon and overrun no other node.

use std::collections::VecDeque;

use cmand_view::GroupView;
use conclave_services::protocol::OVERHEAD;
use conclave_services::protocol::encode;
use group_transfer::Part;

use super::Message;
use crate::NodeId;
use crate::stream::Receipts;

/// Bytes that cmand holds for this group. The messages of all other groups queue behind them.
const WINDOW: usize = cmand_view::groups::PROGRAMS_WINDOW;

#[derive(Debug, Default)]
pub(super) struct Sender {
    /// At most one request and one departure for each session.
    requests: VecDeque<Vec<u8>>,
    allows_requests: bool,
    snapshot: VecDeque<Part<Vec<u8>>>,
    in_flight: usize,
    view: u64,
    receipts: Receipts,
    receipts_due: usize,
}

impl Sender {
    pub(super) fn push(&mut self, message: &Message<'_>) {
        self.requests.push_back(encode(message));
    }

    /// Requests wait while any node lacks the state, which bounds what that node must buffer.
    pub(super) fn allow_requests(&mut self, allows: bool) {
        self.allows_requests = allows;
    }

    /// Replaces the rest of an older snapshot. The new one serves its recipients too.
    pub(super) fn offer(&mut self, parts: Vec<Part<Vec<u8>>>) {
        self.snapshot = parts.into();
    }

    pub(super) fn start_view(&mut self, group: &GroupView) {
        (self.view, self.receipts_due) = (group.number, 0);
        self.receipts = Receipts::new(group.members.iter().copied());
    }

    pub(super) fn count_delivery(&mut self, is_own: bool, message: &[u8]) {
        let cost = message.len() + OVERHEAD;
        self.receipts_due += usize::from(self.receipts.count(cost));
        if is_own {
            self.in_flight = self.in_flight.saturating_sub(cost);
        }
    }

    pub(super) fn confirm(&mut self, from: NodeId, view: u64) {
        if view == self.view {
            self.receipts.confirm(from);
        }
    }

    pub(super) fn next(&mut self) -> Option<Vec<u8>> {
        let message = if self.receipts_due > 0 {
            self.receipts_due -= 1;
            encode(&Message::Receipt(self.view))
        } else if self.in_flight >= WINDOW || !self.receipts.allows_sending() {
            return None;
        } else if let Some(part) = self.snapshot.pop_front() {
            encode(&Message::Snapshot {
                view: part.as_of.group_view,
                index: part.index,
                count: part.count,
                content: &part.content,
            })
        } else {
            self.requests.pop_front_if(|_| self.allows_requests)?
        };
        self.in_flight += message.len() + OVERHEAD;
        Some(message)
    }
}
