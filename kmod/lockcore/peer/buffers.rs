// SPDX-License-Identifier: GPL-2.0-only
//! Buffers for packets that are kept until they are acknowledged.
//!
//! Those of lock messages are used again, so a steady flow of them allocates nothing. They are
//! small allocations of their own: a queue in one piece could not grow when memory is short.

use super::WINDOW;
use crate::platform::{KVec, Result, GFP};

/// Bytes of a buffer that is used again: a lock message in its envelope, with the longest name or a
/// value block of that length, in a size that the kernel's allocator has.
const SHORT: usize = 192;

/// Buffers that wait for their next packet; at most a window of them.
pub(super) struct Buffers(KVec<KVec<u8>>);

impl Buffers {
    pub(super) const fn new() -> Self {
        Self(KVec::new())
    }

    /// An empty buffer with room for `len` bytes.
    pub(super) fn take(&mut self, len: usize) -> Result<KVec<u8>> {
        let spare = if len <= SHORT { self.0.pop() } else { None };
        match spare {
            Some(buffer) => Ok(buffer),
            None => Ok(KVec::with_capacity(len.max(SHORT), GFP)?),
        }
    }

    /// Takes back the buffer of a packet that is no longer needed.
    pub(super) fn give_back(&mut self, mut buffer: KVec<u8>) {
        if buffer.len() <= SHORT && self.0.len() < WINDOW {
            buffer.clear();
            // Without room here it is freed.
            let _ = self.0.push(buffer, GFP);
        }
    }
}
