// SPDX-License-Identifier: GPL-2.0-only
//! Reservations in NVMe, as in the base specification 2.0.

use std::fs::File;

use storage_core::Key;
use storage_core::disk::Answer;
use storage_core::disk::Command;
use storage_core::disk::Error;
use storage_core::disk::Outcome;
use storage_core::disk::Reservations;
use storage_core::disk::Type;

use crate::ioctl;
use crate::timeout::Timeout;

const REGISTER: u8 = 0x0d;
const REPORT: u8 = 0x0e;
const ACQUIRE: u8 = 0x11;
const RELEASE: u8 = 0x15;

const CLEAR: u32 = 1;
const REPLACE: u32 = 2;
const PREEMPT_AND_ABORT: u32 = 2;
const IGNORE_KEY: u32 = 1 << 3;
const PERSIST: u32 = 3 << 30;

/// Room for 511 controllers.
const REPORT_BYTES: u32 = 32 << 10;

/// SCSI's number for each of NVMe's reservation types.
const TYPES: [u8; 7] = [0, 1, 3, 5, 6, 7, 8];

pub(crate) struct Namespace<'a> {
    pub(crate) file: &'a File,
    pub(crate) id: u32,
    pub(crate) timeout: Timeout,
}

impl Namespace<'_> {
    pub(crate) fn execute(&self, command: Command) -> Outcome {
        let bits =
            |kind: Type| (TYPES.iter().position(|it| *it == kind.0).unwrap_or(0) as u32) << 8;
        match command {
            Command::ReadKeys => return self.report().map(Answer::Keys),
            Command::ReadBlock => Err(Error::Unsupported),
            Command::Verify(key) => self.register(REPLACE, [key, key]),
            Command::Register(key) => match self.register(0, [Key(0), key]) {
                Err(Error::Conflict) => self.register(REPLACE | IGNORE_KEY, [Key(0), key]),
                result => result,
            },
            Command::Reserve(key, kind) => self.change(ACQUIRE, bits(kind), &[key, Key(0)]),
            Command::Preempt(key, victim, kind) => {
                self.change(ACQUIRE, PREEMPT_AND_ABORT | bits(kind), &[key, victim])
            }
            Command::Clear(key) => self.change(RELEASE, CLEAR, &[key]),
        }?;
        Ok(Answer::Done)
    }

    fn register(&self, action: u32, keys: [Key; 2]) -> Result<(), Error> {
        match self.change(REGISTER, action | PERSIST, &keys) {
            Err(Error::Unsupported) => self.change(REGISTER, action, &keys),
            result => result,
        }
    }

    fn change(&self, opcode: u8, action: u32, keys: &[Key]) -> Result<(), Error> {
        let mut data = Vec::from_iter(keys.iter().flat_map(|it| it.0.to_le_bytes()));
        self.send(opcode, [action, 0], &mut data)
    }

    /// Hosts on a fabric have long identifiers, which need the extended report.
    fn report(&self) -> Result<Reservations, Error> {
        let read = |is_extended: bool| {
            let mut data = vec![0; REPORT_BYTES as usize];
            self.send(
                REPORT,
                [REPORT_BYTES / 4 - 1, is_extended.into()],
                &mut data,
            )?;
            decode(&data, is_extended).ok_or_else(|| {
                Error::Failed("the list of keys is truncated or malformed".to_owned())
            })
        };
        match read(true) {
            Err(Error::Unsupported) => read(false),
            result => result,
        }
    }

    fn send(&self, opcode: u8, words: [u32; 2], data: &mut [u8]) -> Result<(), Error> {
        let timeout_ms = self.timeout.next_ms()?;
        match ioctl::nvme(self.file, self.id, opcode, words, data, timeout_ms)? & 0x7ff {
            0 => Ok(()),
            0x83 => Err(Error::Conflict),
            // Invalid opcode, invalid field, or the other format of host identifiers.
            0x01 | 0x02 | 0x18 => Err(Error::Unsupported),
            status => Err(Error::Failed(format!("NVMe status {status:#x}"))),
        }
    }
}

/// Decodes the reply to Reservation Report.
#[must_use]
pub fn decode(report: &[u8], is_extended: bool) -> Option<Reservations> {
    let (size, key_at) = if is_extended { (64, 8) } else { (24, 16) };
    let (header, entries) = report.split_at_checked(size)?;
    let count = usize::from(u16::from_le_bytes([header[5], header[6]]));
    let key = |entry: &[u8]| Some(Key(u64::from_le_bytes(*entry[key_at..].first_chunk()?)));
    Some(Reservations {
        keys: entries
            .get(..count * size)?
            .chunks(size)
            .map(key)
            .collect::<Option<_>>()?,
        reserved: Some(Type(*TYPES.get(usize::from(header[4]))?)).filter(|it| it.0 != 0),
        is_persistent: header[9] == 1,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_formats_are_decoded_unless_truncated() {
        for (is_extended, length, key_at) in [(true, 128, 72), (false, 48, 40)] {
            let mut report = vec![0; length];
            (report[4], report[5], report[9], report[key_at]) = (5, 1, 1, 0xab);
            let expected = Reservations {
                keys: vec![Key(0xab)],
                reserved: Some(Type::ALL_REGISTRANTS),
                is_persistent: true,
            };
            assert_eq!(decode(&report, is_extended), Some(expected));
            assert!((0..length).all(|it| decode(&report[..it], is_extended).is_none()));
        }
    }
}
