// SPDX-License-Identifier: GPL-2.0-only
//! Persistent reservations in SCSI, as in SPC-4.

use std::fmt;
use std::fs::File;

use storage_core::Key;
use storage_core::disk::Answer;
use storage_core::disk::Command;
use storage_core::disk::Error;
use storage_core::disk::Outcome;
use storage_core::disk::Reservations;
use storage_core::disk::Type;

use crate::ioctl;
use crate::ioctl::Completion;
use crate::timeout::Timeout;

const RESERVE_IN: u8 = 0x5e;
const RESERVE_OUT: u8 = 0x5f;

const READ_KEYS: u8 = 0;
const READ_RESERVATION: u8 = 1;
const REPORT_CAPABILITIES: u8 = 2;

const REGISTER: u8 = 0;
const RESERVE: u8 = 1;
const CLEAR: u8 = 3;
const PREEMPT_AND_ABORT: u8 = 5;
const REGISTER_AND_IGNORE: u8 = 6;

/// Room for 1,023 registrations. QEMU's reservation helper accepts no more.
const KEYS_BYTES: u16 = 8192;

/// Each attempt consumes one of the unit attentions that a target has queued.
const ATTEMPTS: usize = 16;

/// Sense keys.
const RECOVERED_ERROR: u8 = 1;
const ILLEGAL_REQUEST: u8 = 5;
const UNIT_ATTENTION: u8 = 6;

/// Additional sense codes.
const COMMUNICATION_FAILURE: u8 = 0x08;
const INVALID_OPCODE: u8 = 0x20;
const INVALID_FIELD_IN_COMMAND: u8 = 0x24;
const INVALID_FIELD_IN_PARAMETERS: u8 = 0x26;

/// The target's reason for a CHECK CONDITION.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Sense {
    key: u8,
    code: u8,
    qualifier: u8,
}

impl Sense {
    fn parse(data: &[u8; 32]) -> Self {
        let is_descriptor = data[0] & 0x7f >= 0x72;
        let offsets = if is_descriptor {
            [1, 2, 3]
        } else {
            [2, 12, 13]
        };
        let [key, code, qualifier] = offsets.map(|offset| data[offset]);
        let key = key & 0xf;
        Self {
            key,
            code,
            qualifier,
        }
    }

    fn is_unsupported(self) -> bool {
        let codes = [
            INVALID_OPCODE,
            INVALID_FIELD_IN_COMMAND,
            INVALID_FIELD_IN_PARAMETERS,
        ];
        self.key == ILLEGAL_REQUEST && codes.contains(&self.code)
    }
}

impl fmt::Display for Sense {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            key,
            code,
            qualifier,
        } = self;
        let meaning = match (code, qualifier) {
            (0x04, 0x0b) => "its port is on standby",
            (0x04, _) => "that the LUN is not ready",
            (0x08, _) => "a communication failure",
            (0x25, _) => "that the LUN does not exist",
            (0x55, 0x04) => "that it has no room for another registration",
            _ => "an error",
        };
        write!(
            f,
            "the target reports {meaning} (sense key {key:#x}, code {code:#04x}/{qualifier:#04x})"
        )
    }
}

/// Why a command has failed.
#[derive(Debug, PartialEq, Eq)]
enum Failure {
    Sense(Sense),
    Other(Error),
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Sense(sense) if sense.is_unsupported() => Self::Unsupported,
            Failure::Sense(sense) => Self::Failed(sense.to_string()),
            Failure::Other(error) => error,
        }
    }
}

/// One path to a logical unit.
pub(crate) struct Unit<'a> {
    pub(crate) file: &'a File,
    pub(crate) vendor: String,
    pub(crate) timeout: Timeout,
}

impl Unit<'_> {
    pub(crate) fn execute(&self, command: Command) -> Outcome {
        match command {
            Command::ReadKeys => return self.read_state().map(Answer::Keys),
            Command::ReadBlock => return Err(Error::Unsupported),
            Command::Verify(key) => self.register(REGISTER, [key, key]),
            Command::Register(key) => self.register(REGISTER_AND_IGNORE, [Key(0), key]),
            Command::Reserve(key, kind) => self.reserve(key, kind),
            Command::Preempt(key, victim, kind) => self.preempt(key, victim, kind),
            Command::Clear(key) => self.reserve_out(CLEAR, Type(0), [key, Key(0)], false),
        }?;
        Ok(Answer::Done)
    }

    /// Registers with persistence if the target can provide it. LIO reports a communication failure
    /// if it cannot write its file of reservations.
    fn register(&self, action: u8, keys: [Key; 2]) -> Result<(), Failure> {
        match self.reserve_out(action, Type(0), keys, true) {
            Err(Failure::Sense(sense))
                if sense.is_unsupported() || sense.code == COMMUNICATION_FAILURE => {}
            result => return result,
        }
        match self.reserve_out(action, Type(0), keys, false) {
            // LIO has registered the key by then.
            Err(Failure::Sense(sense))
                if sense.code == COMMUNICATION_FAILURE && self.vendor == "LIO-ORG" =>
            {
                Ok(())
            }
            result => result,
        }
    }

    fn reserve(&self, key: Key, kind: Type) -> Result<(), Failure> {
        match self.reserve_out(RESERVE, kind, [key, Key(0)], false) {
            Err(Failure::Sense(sense)) if sense.is_unsupported() => {
                self.reserve_out(RESERVE, Type::REGISTRANTS_ONLY, [key, Key(0)], false)
            }
            result => result,
        }
    }

    fn preempt(&self, key: Key, victim: Key, kind: Type) -> Result<(), Failure> {
        match self.reserve_out(PREEMPT_AND_ABORT, kind, [key, victim], false) {
            // The parameters are the two keys, so the target has the command.
            Err(Failure::Sense(sense)) if sense.code == INVALID_FIELD_IN_PARAMETERS => {
                Err(Failure::Other(Error::Conflict))
            }
            result => result,
        }
    }

    fn reserve_out(
        &self,
        action: u8,
        kind: Type,
        keys: [Key; 2],
        persists: bool,
    ) -> Result<(), Failure> {
        let flags = [0, 0, 0, 0, persists.into(), 0, 0, 0];
        let mut data = [keys[0].0.to_be_bytes(), keys[1].0.to_be_bytes(), flags].concat();
        let cdb = [RESERVE_OUT, action, kind.0, 0, 0, 0, 0, 0, 24, 0];
        self.send(cdb, &mut data).map(drop)
    }

    fn reserve_in(&self, action: u8, length: u16) -> Result<Vec<u8>, Error> {
        let mut data = vec![0; length.into()];
        let [high, low] = length.to_be_bytes();
        let length = self.send([RESERVE_IN, action, 0, 0, 0, 0, 0, high, low, 0], &mut data)?;
        data.truncate(length);
        Ok(data)
    }

    /// The keys are read last. If the target loses its state in between, this node's key is
    /// missing.
    fn read_state(&self) -> Result<Reservations, Error> {
        let reservation = self.reserve_in(READ_RESERVATION, 24)?;
        let capabilities = match self.reserve_in(REPORT_CAPABILITIES, 8) {
            Err(Error::Unsupported) => Vec::new(),
            result => result?,
        };
        let keys = self.reserve_in(READ_KEYS, KEYS_BYTES)?;
        decode(&keys, &reservation, &capabilities)
            .ok_or_else(|| Error::Failed("the list of keys is truncated or malformed".to_owned()))
    }

    /// Returns the number of bytes transferred.
    fn send(&self, cdb: [u8; 10], data: &mut [u8]) -> Result<usize, Failure> {
        for _ in 0..ATTEMPTS {
            let timeout_ms = self.timeout.next_ms().map_err(Failure::Other)?;
            let completion = ioctl::scsi(self.file, &cdb, data, cdb[0] == RESERVE_OUT, timeout_ms)
                .map_err(|error| Failure::Other(error.into()))?;
            if let Some(result) = judge(&completion) {
                return result;
            }
        }
        Err(Failure::Other(Error::Failed(
            "the target stays busy".to_owned(),
        )))
    }
}

/// Decodes the replies to READ KEYS, READ RESERVATION and REPORT CAPABILITIES.
#[must_use]
pub fn decode(keys: &[u8], reservation: &[u8], capabilities: &[u8]) -> Option<Reservations> {
    let (keys, []) = payload(keys)?.as_chunks() else {
        return None;
    };
    Some(Reservations {
        keys: keys.iter().map(|it| Key(u64::from_be_bytes(*it))).collect(),
        reserved: match payload(reservation)? {
            [] => None,
            descriptor => Some(Type(descriptor.get(13)? & 0xf)),
        },
        is_persistent: capabilities.get(3).is_some_and(|it| it & 1 != 0),
    })
}

fn payload(reply: &[u8]) -> Option<&[u8]> {
    let (length, rest) = reply.get(4..)?.split_first_chunk()?;
    rest.get(..u32::from_be_bytes(*length) as usize)
}

/// `None` if the command was not executed, and is worth repeating.
fn judge(completion: &Completion) -> Option<Result<usize, Failure>> {
    const GOOD: u8 = 0;
    const CHECK_CONDITION: u8 = 2;
    const BUSY: u8 = 0x08;
    const RESERVATION_CONFLICT: u8 = 0x18;
    const TASK_SET_FULL: u8 = 0x28;
    const TASK_ABORTED: u8 = 0x40;

    let Completion {
        status,
        host_status,
        length,
        ..
    } = *completion;
    let sense = Sense::parse(&completion.sense);
    Some(match (status, sense.key) {
        (RESERVATION_CONFLICT, _) => Err(Failure::Other(Error::Conflict)),
        (BUSY | TASK_SET_FULL | TASK_ABORTED, _) | (CHECK_CONDITION, UNIT_ATTENTION) => {
            return None;
        }
        (GOOD, _) | (CHECK_CONDITION, RECOVERED_ERROR) if host_status == 0 => Ok(length),
        (CHECK_CONDITION, _) => Err(Failure::Sense(sense)),
        _ => Err(Failure::Other(Error::Failed(format!(
            "transport error {host_status:#x}, status {status:#x}"
        )))),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncated_list_never_hides_a_key() {
        let keys = [16_u64, 0xa, 0xb].map(u64::to_be_bytes).concat();
        let reservation = [16_u64, 0, 7 << 16].map(u64::to_be_bytes).concat();
        let state = decode(&keys, &reservation, &[0, 8, 1, 0x81]).unwrap();
        assert_eq!(state.keys, [Key(0xa), Key(0xb)]);
        assert_eq!(
            (state.reserved, state.is_persistent),
            (Some(Type::ALL_REGISTRANTS), true)
        );
        for length in 0..24 {
            assert_eq!(decode(&keys[..length], &reservation, &[]), None);
            assert_eq!(decode(&keys, &reservation[..length], &[]), None);
        }
        assert_eq!(
            decode(&[0; 8], &[0; 8], &[0, 8, 1, 0x80]),
            Some(Reservations::default())
        );
    }

    #[test]
    fn completions_are_classified_in_both_sense_formats() {
        let of = |status, host_status, bytes: &[u8]| {
            let mut it = Completion {
                status,
                host_status,
                ..Completion::default()
            };
            it.sense[..bytes.len()].copy_from_slice(bytes);
            Some(judge(&it)?.map_err(Error::from))
        };
        assert_eq!(of(0, 0, &[]), Some(Ok(0)));
        assert_eq!(of(0x18, 0x11, &[]), Some(Err(Error::Conflict)));
        assert_eq!(of(2, 0, &[0xf0, 0, 6]), None);
        assert_eq!(of(2, 0, &[0x72, 6, 0x2a]), None);
        assert_eq!(of(2, 0, &[0x72, 5, 0x20]), Some(Err(Error::Unsupported)));
        let full = of(2, 0, &[0x72, 5, 0x55, 4]).unwrap().unwrap_err();
        assert!(
            full.to_string()
                .contains("no room for another registration")
        );
        // A lost connection, and a LUN that was unmapped.
        assert!(matches!(of(0, 0xf, &[]), Some(Err(Error::Failed(_)))));
        assert!(matches!(
            of(2, 0, &[0x72, 5, 0x25]),
            Some(Err(Error::Failed(_)))
        ));
    }
}
