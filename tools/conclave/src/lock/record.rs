// SPDX-License-Identifier: MIT OR Apache-2.0
//! The records of the device interface, version 6, in their 64-bit layout and host byte order.
//!
//! | Request | Field | Result | Field |
//! | --- | --- | --- | --- |
//! | 0 | version | 16 | callback address |
//! | 12, 13 | command, 64-bit flag | 24 | callback parameter |
//! | 16, 17 | mode, name length | 40 | status |
//! | 20, 24 | flags, lock id | 44 | lock id |
//! | 32 | transaction id | | |
//! | 48, 56 | completion parameter, address | 48 | status flags |
//! | 64, 72 | blocking parameter, address | 64 | blocked mode |
//! | 80 | status block address | 68 | offset of the value block, or 0 |
//! | 88, 120 | value block, name | 72 | value block |
//!
//! The kernel only echoes the addresses and parameters. Here an address is the kind of the result,
//! and a parameter is the serial number of the lock within its file.

use super::Mode;
use super::Owner;
use super::Value;

pub(super) const NAME_MAX: usize = 64;
pub(crate) const RESULT_LEN: usize = 104;
const HEAD_LEN: usize = 120;

pub(super) const NOQUEUE: u32 = 0x1;
pub(super) const CANCEL: u32 = 0x2;
pub(super) const CONVERT: u32 = 0x4;
pub(super) const VALBLK: u32 = 0x8;
pub(super) const IVVALBLK: u32 = 0x20;
pub(super) const EXPEDITE: u32 = 0x400;

pub(super) const CANCELLED: i32 = -0x10001;
pub(super) const UNLOCKED: i32 = -0x10002;
const VALNOTVALID: u8 = 0x2;

const LOCK: u8 = 1;
const UNLOCK: u8 = 2;
/// Marks a command as a direct request, an extension of Conclave's module.
const DIRECT: u8 = 0x80;

const COMPLETION: u8 = 1;
const BLOCKING: u8 = 2;

/// A request. It is edited in place from one operation to the next.
#[derive(Debug, Clone)]
pub(super) struct Record([u8; HEAD_LEN + NAME_MAX]);

impl Record {
    pub(super) fn new() -> Self {
        let mut record = Self([0; _]);
        record.put(0, &6u32.to_ne_bytes());
        record.0[13] = 1;
        for (at, address) in [(56, COMPLETION), (72, BLOCKING), (80, 1)] {
            record.put(at, &u64::from(address).to_ne_bytes());
        }
        record
    }

    fn put(&mut self, at: usize, bytes: &[u8]) {
        self.0[at..at + bytes.len()].copy_from_slice(bytes);
    }

    /// Sets a request or conversion to `mode`, or without one an unlock or cancel.
    pub(super) fn set_operation(&mut self, id: u32, mode: Option<Mode>, flags: u32) {
        self.0[12] = if mode.is_some() { LOCK } else { UNLOCK };
        self.put(16, &[mode.map_or(0, |mode| mode as u8), 0]);
        self.put(20, &flags.to_ne_bytes());
        self.put(24, &id.to_ne_bytes());
    }

    /// Completes the request for a new lock. The name has at most [`NAME_MAX`] bytes.
    pub(super) fn set_lock(&mut self, serial: u64, name: &[u8]) {
        self.0[17] = name.len() as u8;
        self.put(48, &serial.to_ne_bytes());
        self.put(64, &serial.to_ne_bytes());
        self.put(HEAD_LEN, name);
    }

    pub(super) fn set_owner(&mut self, owner: Owner) {
        self.put(32, &owner.get().get().to_ne_bytes());
    }

    pub(super) fn set_value(&mut self, block: &[u8; Value::LEN]) {
        self.put(88, block);
    }

    pub(super) fn bytes(&mut self, is_direct: bool) -> &[u8] {
        self.0[12] = (self.0[12] & !DIRECT) | if is_direct { DIRECT } else { 0 };
        &self.0[..HEAD_LEN + usize::from(self.0[17])]
    }
}

/// The serial number of the lock that a result is for.
pub(crate) fn serial(result: &[u8; RESULT_LEN]) -> u64 {
    u64::from_ne_bytes(std::array::from_fn(|index| result[24 + index]))
}

/// A result from the kernel.
#[derive(Debug)]
pub(crate) enum Event {
    Completion { status: i32, id: u32, value: Value },
    Blocking(Mode),
}

impl Event {
    /// Decodes a result that was read into a zeroed buffer, if it is for the lock `serial`.
    pub(crate) fn decode(bytes: &[u8; RESULT_LEN], serial: u64) -> Option<Self> {
        if bytes[24..32] != serial.to_ne_bytes() {
            return None;
        }
        if bytes[16..24] == u64::from(BLOCKING).to_ne_bytes() {
            return Some(Self::Blocking(*Mode::ALL.get(usize::from(bytes[64]))?));
        }
        Some(Self::Completion {
            status: i32::from_ne_bytes(*bytes[40..].first_chunk()?),
            id: u32::from_ne_bytes(*bytes[44..].first_chunk()?),
            value: match bytes[48] & VALNOTVALID {
                0 => Value::of(*bytes.last_chunk()?),
                _ => Value::Invalid,
            },
        })
    }
}
