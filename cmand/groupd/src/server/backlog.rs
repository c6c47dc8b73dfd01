// SPDX-License-Identifier: GPL-2.0-only
//! Events that wait for room in a client's ring buffer.

use std::collections::VecDeque;
use std::io;

use super::ring_buffer::Batch;
use super::ring_buffer::RingBuffer;

/// From this size until half of it, the client *lags*: senders to its group are throttled.
const LAG_BYTES: usize = 16 << 20;

#[derive(Debug, Default)]
pub(super) struct Backlog {
    batches: VecDeque<Batch>,
    bytes: usize,
    is_lagging: bool,
}

impl Backlog {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn is_lagging(&self) -> bool {
        self.is_lagging
    }

    pub(super) fn push(&mut self, head: &[u8], payload: &[u8]) {
        let last = self
            .batches
            .pop_back_if(|last| last.has_room(head.len() + payload.len()));
        let mut batch = last.unwrap_or_default();
        self.bytes -= batch.size();
        batch.push(head, payload);
        self.bytes += batch.size();
        self.batches.push_back(batch);
    }

    /// Writes as many messages as fit, and returns their number.
    pub(super) fn drain_into(&mut self, ring: &mut RingBuffer) -> io::Result<usize> {
        let mut count = 0;
        while let Some(batch) = self.batches.front()
            && ring.write(batch)?
        {
            count += batch.count();
            self.bytes -= batch.size();
            self.batches.pop_front();
        }
        self.is_lagging = self.bytes
            >= if self.is_lagging {
                LAG_BYTES / 2
            } else {
                LAG_BYTES
            };
        Ok(count)
    }
}
