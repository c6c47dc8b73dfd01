// SPDX-License-Identifier: GPL-2.0-only
//! Streamed NAMES, for members that have announced [`STREAMS`](super::rcom::STREAMS).
//!
//! The asker reads [`LANES`] streams from each master at once. Stream `n` covers the shards `n`,
//! `n + LANES` and so on. A request has the result [`STREAMED`], and a [`Cursor`] as its payload:
//! two words of 32 bits. The master keeps no state.
//!
//! The payload of the reply is the next cursor, followed by the names as the records of a batch
//! (`wire/batch.rs`).

use super::batch::{self, Record, RECORD_MAX};
use super::names::BLOCK_LEN;
use super::{put, u32_at};
use crate::lockcore::name::ResourceName;
use crate::platform::{code::EINVAL, KVec, Result, GFP};

/// The number of streams from one master.
pub const LANES: u32 = 4;

/// The result of a streamed NAMES request.
pub const STREAMED: u32 = 1;

const CURSOR_LEN: usize = 8;

/// A position among the resources of a master.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cursor {
    /// The index of a shard.
    pub shard: u32,
    /// The index of the next resource in that shard.
    pub resource: u32,
}

impl Cursor {
    /// The end of a stream.
    pub const END: Self = Self::start_of(u32::MAX);

    /// The position before the first resource of a shard.
    pub const fn start_of(shard: u32) -> Self {
        Self { shard, resource: 0 }
    }

    /// The bytes of the cursor, in little-endian order.
    pub fn encode(self) -> [u8; CURSOR_LEN] {
        (u64::from(self.resource) << 32 | u64::from(self.shard)).to_le_bytes()
    }

    /// The cursor at the start of a payload.
    pub fn decode(payload: &[u8]) -> Option<Self> {
        Some(Self {
            shard: u32_at(payload, 0)?,
            resource: u32_at(payload, 4)?,
        })
    }
}

/// Writes the payload of a reply.
pub struct Writer {
    block: KVec<u8>,
    len: usize,
    records: batch::Writer,
}

impl Writer {
    /// A block without names.
    pub fn new() -> Result<Self> {
        Ok(Self {
            block: KVec::from_elem(0, BLOCK_LEN, GFP)?,
            len: CURSOR_LEN,
            records: batch::Writer::default(),
        })
    }

    /// Whether another name fits.
    pub fn has_room(&self) -> bool {
        self.len + RECORD_MAX <= BLOCK_LEN
    }

    /// Appends a name, for which there must be room.
    pub fn push(&mut self, name: &[u8]) {
        let record = Record {
            id: 0,
            result: 0,
            payload: name,
            lvb: &[],
        };
        self.len += self
            .records
            .write(&record, self.block.get_mut(self.len..).unwrap_or(&mut []));
    }

    /// The payload, with the cursor for the next request.
    pub fn finish(&mut self, next: Cursor) -> &[u8] {
        put(&mut self.block, 0, &next.encode());
        self.block.get(..self.len).unwrap_or(&[])
    }
}

/// The names in the payload of a reply. The caller must stop at the first error.
pub fn names(payload: &[u8]) -> impl Iterator<Item = Result<ResourceName>> + '_ {
    let mut records = batch::Reader::new(payload.get(CURSOR_LEN..).unwrap_or(&[]));
    core::iter::from_fn(move || {
        (!records.is_at_end()).then(|| {
            records
                .read()
                .and_then(|record| ResourceName::new(record.payload))
                .ok_or(EINVAL)
        })
    })
}
