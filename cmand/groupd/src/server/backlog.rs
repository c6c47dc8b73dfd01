// SPDX-License-Identifier: GPL-2.0-only
//! Events that wait for room in the clients' ring buffers, and the limit on their memory.

use std::cell::Cell;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::io;
use std::rc::Rc;
use std::rc::Weak;

use super::ring_buffer::Batch;
use super::ring_buffer::RingBuffer;
use super::segment::Cursor;
use super::segment::Segment;

/// A client *lags* once its backlog is this many times the pool's free memory: the dynamic
/// threshold of Choudhury and Hahne. One backlog gets three quarters of the pool, the next three
/// quarters of the rest, and there is room left for messages that are already on their way.
const LAG_FACTOR: usize = 3;

/// Discarded segments that are freed at once. Freeing a whole backlog would stall the event loop.
const RELEASE_STEP: usize = 16;

type Shared = Rc<RefCell<Segment>>;

/// The memory of all backlogs.
#[derive(Debug)]
pub(super) struct Pool {
    limit: usize,
    used: Rc<Cell<usize>>,
    discarded: Vec<Shared>,
}

impl Pool {
    pub(super) fn new(limit: usize) -> Self {
        Self {
            limit,
            used: Rc::default(),
            discarded: Vec::new(),
        }
    }

    pub(super) fn limit(&self) -> usize {
        self.limit
    }

    pub(super) fn used(&self) -> usize {
        self.used.get()
    }

    /// The segment for the next event of these backlogs: their last one if exactly they share it.
    pub(super) fn segment_for<'a>(
        &self,
        backlogs: impl Iterator<Item = &'a Backlog> + Clone,
    ) -> Shared {
        let (count, mut lasts) = (backlogs.clone().count(), backlogs.map(|own| &own.last));
        let common = lasts
            .next()
            .filter(|first| lasts.all(|last| last.ptr_eq(first)));
        common
            .and_then(Weak::upgrade)
            .filter(|segment| segment.borrow().is_open_for(count))
            .unwrap_or_else(|| Rc::new(RefCell::new(Segment::new(count, Rc::clone(&self.used)))))
    }

    /// Whether a backlog lags. The hysteresis is small, so that senders do not pause for long.
    pub(super) fn is_lagging(&self, backlog: &Backlog, was_lagging: bool) -> bool {
        let margin = if was_lagging { self.limit / 64 } else { 0 };
        let free = self.limit.saturating_sub(self.used());
        backlog.bytes() > 0 && backlog.bytes() + margin >= LAG_FACTOR * free
    }

    /// Empties a backlog. Its memory stays in use until [`Self::release`].
    pub(super) fn discard(&mut self, backlog: &mut Backlog) {
        self.discarded.extend(std::mem::take(backlog).segments);
    }

    /// Frees some discarded segments. Returns false if there were none.
    pub(super) fn release(&mut self) -> bool {
        let count = self.discarded.len();
        self.discarded.truncate(count.saturating_sub(RELEASE_STEP));
        count > 0
    }
}

/// One client's unread events.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// The oldest events, in the format of the ring buffer.
    batch: Batch,
    segments: VecDeque<Shared>,
    /// The position in the first segment.
    cursor: Cursor,
    /// The size of all segments but the last, which alone can still grow.
    closed_bytes: usize,
    /// The segment of the latest event, which slower recipients may still hold.
    last: Weak<RefCell<Segment>>,
}

impl Backlog {
    pub(super) fn bytes(&self) -> usize {
        self.batch.size() + self.closed_bytes + self.open_bytes() - self.cursor.at
    }

    fn open_bytes(&self) -> usize {
        self.segments
            .back()
            .map_or(0, |last| last.borrow().end().at)
    }

    /// Subscribes to the next event of a segment from [`Pool::segment_for`].
    pub(super) fn follow(&mut self, segment: &Shared) {
        match self.segments.back() {
            Some(last) if Rc::ptr_eq(last, segment) => return,
            Some(_) => self.closed_bytes += self.open_bytes(),
            None => self.cursor = segment.borrow().end().clone(),
        }
        self.segments.push_back(Rc::clone(segment));
        self.last = Rc::downgrade(segment);
    }

    /// Writes as many events as fit, and returns their number.
    pub(super) fn drain_into(&mut self, ring: &mut RingBuffer) -> io::Result<usize> {
        let mut count = 0;
        loop {
            while let Some(first) = self.segments.front()
                && first.borrow().read(&mut self.cursor, &mut self.batch)
            {
                self.segments.pop_front();
                let size = std::mem::take(&mut self.cursor).at;
                self.closed_bytes -= if self.segments.is_empty() { 0 } else { size };
            }
            if self.batch.count() == 0 || !ring.write(&self.batch)? {
                return Ok(count);
            }
            count += std::mem::take(&mut self.batch).count();
        }
    }
}
