// SPDX-License-Identifier: GPL-2.0-only
//! Many recovery messages of one kind in one packet: the payload of BATCH and BATCH_REPLY.
//!
//! This is an extension of the protocol. A node sends it only to a member that has announced
//! [`BATCHES`](super::rcom::BATCHES). Messages that follow each other differ in a few bytes, so a
//! record holds only the bytes that differ from the record before it.
//!
//! The *body* of a record is the id of the message (8 bytes), its result (4) and its payload
//! without a value block. Before the first record the body is all zeroes.
//!
//! | Field of a record | Bytes |
//! |---|---|
//! | length of the body, 12 to 120 | 1 |
//! | length of the value block | 2 |
//! | runs up to the end of the body: count of unchanged bytes, count of new ones, these | 2 + n |
//! | value block | |

use super::rcom::LOCK_LEN;
use super::{bytes_at, put, u32_at, u64_at};

/// Bytes of a body before its payload.
const FIXED: usize = 12;

/// Longest body: that of a lock.
const BODY_MAX: usize = FIXED + LOCK_LEN;

/// Longest record without its value block. At worst every second byte is new and begins a run.
pub const RECORD_MAX: usize = 3 + 2 + BODY_MAX * 3 / 2;

const _: () = assert!(BODY_MAX <= u8::MAX as usize);

/// The part of a LOOKUP, a LOCK or their replies that differs from message to message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record<'a> {
    /// The receiver echoes it.
    pub id: u64,
    /// In a LOOKUP_REPLY the id of the master; otherwise 0.
    pub result: u32,
    /// A name, a lock or nothing; at most [`LOCK_LEN`] bytes.
    pub payload: &'a [u8],
    /// The value block of a lock; empty if there is none.
    pub lvb: &'a [u8],
}

/// Encodes the records of one batch.
#[derive(Debug)]
pub struct Writer {
    last: [u8; BODY_MAX],
}

impl Default for Writer {
    fn default() -> Self {
        let last = [0; BODY_MAX];
        Self { last }
    }
}

impl Writer {
    /// Writes a record at the beginning of `out` and returns its length. `out` must have room for
    /// [`RECORD_MAX`] bytes and the value block.
    pub fn write(&mut self, record: &Record<'_>, out: &mut [u8]) -> usize {
        let before = self.last;
        put(&mut self.last, 0, &record.id.to_le_bytes());
        put(&mut self.last, 8, &record.result.to_le_bytes());
        put(&mut self.last, FIXED, record.payload);
        let body = self.last.get(..FIXED + record.payload.len()).unwrap_or(&[]);
        let mut len = 0;
        let mut append = |bytes: &[u8]| {
            put(out, len, bytes);
            len += bytes.len();
        };
        append(&[body.len() as u8]);
        append(&(record.lvb.len() as u16).to_le_bytes());
        let pairs = |from| body.iter().zip(&before).skip(from);
        let mut at = 0;
        while at < body.len() {
            let same = pairs(at).take_while(|(new, old)| new == old).count();
            at += same;
            let new = pairs(at).take_while(|(new, old)| new != old).count();
            append(&[same as u8, new as u8]);
            append(body.get(at..at + new).unwrap_or(&[]));
            at += new;
        }
        append(record.lvb);
        len
    }
}

/// Decodes the records of one batch.
#[derive(Debug)]
pub struct Reader<'a> {
    rest: &'a [u8],
    last: [u8; BODY_MAX],
}

impl<'a> Reader<'a> {
    /// Begins at the first record of a payload.
    pub fn new(payload: &'a [u8]) -> Self {
        Self {
            rest: payload,
            last: [0; BODY_MAX],
        }
    }

    /// Whether all records were read.
    pub fn is_at_end(&self) -> bool {
        self.rest.is_empty()
    }

    /// The next record; `None` if the bytes are no record.
    pub fn read(&mut self) -> Option<Record<'_>> {
        let [len, low, high] = bytes_at(self.take(3)?, 0)?;
        let len = usize::from(len);
        let mut at = 0;
        while at < len {
            let [same, new] = bytes_at(self.take(2)?, 0)?.map(usize::from);
            let bytes = self.take(new)?;
            at += same + new;
            let body = self.last.get_mut(..len)?;
            body.get_mut(at - new..at)?.copy_from_slice(bytes);
        }
        let lvb = self.take(usize::from(u16::from_le_bytes([low, high])))?;
        Some(Record {
            id: u64_at(&self.last, 0)?,
            result: u32_at(&self.last, 8)?,
            payload: self.last.get(FIXED..len)?,
            lvb,
        })
    }

    fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        let taken = self.rest.get(..count)?;
        self.rest = self.rest.get(count..)?;
        Some(taken)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record<'a>(id: u64, payload: &'a [u8], lvb: &'a [u8]) -> Record<'a> {
        Record {
            id,
            result: 0,
            payload,
            lvb,
        }
    }

    /// Also checks that the bytes are read as these records.
    fn encoded(records: &[Record<'_>]) -> Vec<u8> {
        let (mut writer, mut bytes) = (Writer::default(), Vec::new());
        for record in records {
            let mut out = vec![0; RECORD_MAX + record.lvb.len()];
            let len = writer.write(record, &mut out);
            bytes.extend_from_slice(&out[..len]);
        }
        let mut reader = Reader::new(&bytes);
        for record in records {
            assert_eq!(reader.read().as_ref(), Some(record));
        }
        assert!(reader.is_at_end());
        bytes
    }

    #[test]
    fn a_record_holds_only_the_bytes_that_are_new() {
        let bytes = encoded(&[record(1, b"inode7", b""), record(2, b"inode8", b"vb")]);
        let first = b"\x12\0\0\0\x01\x01\x0b\x06inode7";
        let second = b"\x12\x02\0\0\x01\x02\x10\x018vb";
        assert_eq!(bytes, [&first[..], second].concat());
    }

    #[test]
    fn the_worst_record_fits_and_lengths_may_change() {
        let striped: Vec<u8> = (1..=LOCK_LEN as u8).map(|at| at % 2).collect();
        let worst = Record {
            result: 0x0001_0001,
            ..record(0x0001_0001_0001_0001, &striped, b"")
        };
        assert_eq!(encoded(&[worst]).len(), RECORD_MAX);
        encoded(&[worst, record(3, b"", b""), record(4, b"ab", b"x"), worst]);
    }

    #[test]
    fn a_record_that_is_cut_or_runs_over_its_body_is_refused() {
        let good = encoded(&[record(1, b"name", b"value")]);
        for len in 0..good.len() {
            assert_eq!(Reader::new(&good[..len]).read(), None, "{len}");
        }
        for bad in [[11, 0, 0, 11, 0], [121, 0, 0, 121, 0], [12, 0, 0, 13, 0]] {
            assert_eq!(Reader::new(&bad).read(), None, "{bad:?}");
        }
    }
}
