// SPDX-License-Identifier: GPL-2.0-only
//! The typed values of the configuration map.

use crate::ipc::Error;
use crate::ipc::until_zero;

/// Values of `cmap_value_types_t`. Types 1 to 8 are the signed and unsigned integers by width.
const UINT8: u8 = 2;
const UINT32: u8 = 6;
const UINT64: u8 = 8;
const FLOAT: u8 = 9;
const DOUBLE: u8 = 10;
const STRING: u8 = 11;
const BINARY: u8 = 12;

/// corosync's limit.
const LENGTH_LIMIT: usize = 16 * 1024;

/// The default is how an event shows a missing value.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Value {
    pub(super) kind: u8,
    pub(super) bytes: Vec<u8>,
}

impl Value {
    /// Validates a client's value. A string may come with or without its terminator.
    pub(super) fn parse(kind: u8, bytes: &[u8]) -> Result<Self, Error> {
        let is_valid = match kind {
            1..=UINT64 => bytes.len() == 1 << ((kind - 1) / 2),
            FLOAT => bytes.len() == 4,
            DOUBLE => bytes.len() == 8,
            STRING => bytes.len() <= until_zero(bytes).len() + 1,
            BINARY => true,
            _ => false,
        };
        if !is_valid || bytes.len() > LENGTH_LIMIT {
            return Err(Error::InvalidParam);
        }
        Ok(Self::new(kind, bytes))
    }

    fn new(kind: u8, bytes: &[u8]) -> Self {
        let bytes = if kind == STRING {
            [until_zero(bytes), &[0]].concat()
        } else {
            bytes.to_vec()
        };
        Self { kind, bytes }
    }

    /// Adds to an integer, with wraparound.
    pub(crate) fn plus(&self, step: i32) -> Result<Self, Error> {
        if self.kind > UINT64 {
            return Err(Error::InvalidParam);
        }
        let (mut wide, width) = ([0; 8], self.bytes.len());
        wide[..width].copy_from_slice(&self.bytes);
        let sum = i64::from_le_bytes(wide).wrapping_add(step.into());
        Ok(Self::new(self.kind, &sum.to_le_bytes()[..width]))
    }

    pub(crate) fn flag(value: bool) -> Self {
        Self::new(UINT8, &[value.into()])
    }

    pub(crate) fn u32(value: u32) -> Self {
        Self::new(UINT32, &value.to_le_bytes())
    }

    pub(crate) fn u64(value: u64) -> Self {
        Self::new(UINT64, &value.to_le_bytes())
    }

    pub(crate) fn text(value: &str) -> Self {
        Self::new(STRING, value.as_bytes())
    }
}
