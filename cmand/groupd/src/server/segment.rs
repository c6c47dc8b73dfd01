// SPDX-License-Identifier: GPL-2.0-only
//! A run of events in a compact form, which all their recipients share.
//!
//! The head of a cpg message has 184 bytes and hardly differs from the previous one, so only the
//! difference is stored. An *entry* is the payload's length (u32), the head's length (u16), a count
//! (u16), that many changes to the previous head (offset u16, new byte), and the payload.

use std::borrow::Cow;
use std::cell::Cell;
use std::rc::Rc;

use vm_memory::MmapRegion;
use vm_memory::VolatileMemory;

use super::ring_buffer::Batch;

/// A segment of this size takes no further events.
const FULL_BYTES: usize = 256 * 1024;

/// The size of a segment's bookkeeping, rounded up.
const OVERHEAD: usize = 256;

const ENTRY_HEAD: usize = 8;
const CHANGE: usize = 3;

#[derive(Debug)]
enum Bytes {
    Heap(Vec<u8>),
    /// A full segment. Unlike freed heap memory, a mapping always returns to the kernel.
    Mapped(MmapRegion),
}

/// A position in a segment, with the head of the event before it.
#[derive(Debug, Clone, Default)]
pub(super) struct Cursor {
    pub(super) at: usize,
    head: Vec<u8>,
}

#[derive(Debug)]
pub(super) struct Segment {
    bytes: Bytes,
    end: Cursor,
    recipients: usize,
    /// The memory of all segments, and this one's part of it.
    total: Rc<Cell<usize>>,
    charged: usize,
}

impl Segment {
    pub(super) fn new(recipients: usize, total: Rc<Cell<usize>>) -> Self {
        Self {
            bytes: Bytes::Heap(Vec::new()),
            end: Cursor::default(),
            recipients,
            total,
            charged: 0,
        }
    }

    pub(super) fn end(&self) -> &Cursor {
        &self.end
    }

    pub(super) fn is_open_for(&self, recipients: usize) -> bool {
        self.recipients == recipients && self.end.at < FULL_BYTES
    }

    pub(super) fn push(&mut self, head: &[u8], payload: &[u8]) {
        let Bytes::Heap(bytes) = &mut self.bytes else {
            unreachable!("only a full segment is mapped");
        };
        let length = u16::try_from(head.len()).expect("the longest head lists 384 members");
        bytes.extend_from_slice(&(payload.len() as u32).to_le_bytes());
        bytes.extend_from_slice(&length.to_le_bytes());
        bytes.extend_from_slice(&[0; 2]);
        let (changes_at, previous) = (bytes.len(), &mut self.end.head);
        previous.resize(head.len(), 0);
        if previous != head {
            for (at, (old, new)) in (0..length).zip(previous.iter_mut().zip(head)) {
                if std::mem::replace(old, *new) != *new {
                    bytes.extend_from_slice(&[at as u8, (at >> 8) as u8, *new]);
                }
            }
            let count = ((bytes.len() - changes_at) / CHANGE) as u16;
            bytes[changes_at - 2..changes_at].copy_from_slice(&count.to_le_bytes());
        }
        bytes.extend_from_slice(payload);
        self.end.at = bytes.len();
        let mut memory = bytes.capacity();
        if bytes.len() >= FULL_BYTES
            && let Ok(mapping) = MmapRegion::new(bytes.len())
        {
            mapping.as_volatile_slice().copy_from(bytes);
            memory = bytes.len().next_multiple_of(rustix::param::page_size());
            self.bytes = Bytes::Mapped(mapping);
        }
        self.charge(memory + self.end.head.capacity() + OVERHEAD);
    }

    fn charge(&mut self, memory: usize) {
        self.total.set(self.total.get() - self.charged + memory);
        self.charged = memory;
    }

    /// Copies events from `cursor` on, until the batch is full. Returns whether it took them all.
    pub(super) fn read(&self, cursor: &mut Cursor, batch: &mut Batch) -> bool {
        let word = |bytes: &[u8]| usize::from(u16::from_le_bytes([bytes[0], bytes[1]]));
        while cursor.at < self.end.at {
            let sizes = self.get(cursor.at, ENTRY_HEAD);
            let payload_length = word(&sizes) | word(&sizes[2..]) << 16;
            let (head_length, changes_length) = (word(&sizes[4..]), word(&sizes[6..]) * CHANGE);
            if !batch.has_room(head_length + payload_length) {
                return false;
            }
            let body = self.get(cursor.at + ENTRY_HEAD, changes_length + payload_length);
            let (changes, payload) = body.split_at(changes_length);
            cursor.head.resize(head_length, 0);
            for change in changes.chunks(CHANGE) {
                cursor.head[word(change)] = change[2];
            }
            batch.push(&cursor.head, payload);
            cursor.at += ENTRY_HEAD + body.len();
        }
        true
    }

    fn get(&self, at: usize, length: usize) -> Cow<'_, [u8]> {
        match &self.bytes {
            Bytes::Heap(bytes) => Cow::Borrowed(&bytes[at..at + length]),
            Bytes::Mapped(mapping) => {
                let (slice, mut copy) = (mapping.get_slice(at, length), vec![0; length]);
                slice.expect("entries are complete").copy_to(&mut copy);
                Cow::Owned(copy)
            }
        }
    }
}

impl Drop for Segment {
    fn drop(&mut self) {
        self.charge(0);
    }
}
