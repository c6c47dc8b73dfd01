// SPDX-License-Identifier: GPL-2.0-only
//! Persistent reservations in SCSI, as in SPC-4.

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

const READ_10: u8 = 0x28;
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

/// The error with which LIO answers if it cannot write its file of reservations.
const COMMUNICATION_FAILURE: &str = "the target reports a communication failure";

pub(crate) fn execute(file: &File, block_size: usize, vendor: &str, command: Command) -> Outcome {
    let change = |action, kind, keys| reserve_out(file, action, kind, keys, false);
    match command {
        Command::ReadKeys => return read_state(file).map(Answer::Keys),
        Command::ReadBlock => send(
            file,
            [READ_10, 0, 0, 0, 0, 0, 0, 0, 1, 0],
            &mut vec![0; block_size],
        )
        .map(drop),
        Command::Verify(key) => register(file, vendor, REGISTER, [key, key]),
        Command::Register(key) => register(file, vendor, REGISTER_AND_IGNORE, [Key(0), key]),
        Command::Reserve(key, kind) => match change(RESERVE, kind, [key, Key(0)]) {
            Err(Error::Unsupported) => change(RESERVE, Type::REGISTRANTS_ONLY, [key, Key(0)]),
            result => result,
        },
        Command::Preempt(key, victim, kind) => change(PREEMPT_AND_ABORT, kind, [key, victim]),
        Command::Clear(key) => change(CLEAR, Type(0), [key, Key(0)]),
    }?;
    Ok(Answer::Done)
}

/// Registers with persistence if the target can provide it.
fn register(file: &File, vendor: &str, action: u8, keys: [Key; 2]) -> Result<(), Error> {
    match reserve_out(file, action, Type(0), keys, true) {
        Err(Error::Unsupported) => {}
        Err(Error::Failed(why)) if why == COMMUNICATION_FAILURE => {}
        result => return result,
    }
    match reserve_out(file, action, Type(0), keys, false) {
        // LIO has registered the key by then.
        Err(Error::Failed(why)) if why == COMMUNICATION_FAILURE && vendor == "LIO-ORG" => Ok(()),
        result => result,
    }
}

fn reserve_out(
    file: &File,
    action: u8,
    kind: Type,
    keys: [Key; 2],
    persists: bool,
) -> Result<(), Error> {
    let flags = [0, 0, 0, 0, persists.into(), 0, 0, 0];
    let mut data = [keys[0].0.to_be_bytes(), keys[1].0.to_be_bytes(), flags].concat();
    send(
        file,
        [RESERVE_OUT, action, kind.0, 0, 0, 0, 0, 0, 24, 0],
        &mut data,
    )
    .map(drop)
}

fn reserve_in(file: &File, action: u8, length: u16) -> Result<Vec<u8>, Error> {
    let (mut data, [high, low]) = (vec![0; length.into()], length.to_be_bytes());
    let length = send(
        file,
        [RESERVE_IN, action, 0, 0, 0, 0, 0, high, low, 0],
        &mut data,
    )?;
    data.truncate(length);
    Ok(data)
}

/// The keys are read last. If the target loses its state in between, this node's key is missing.
fn read_state(file: &File) -> Result<Reservations, Error> {
    let reservation = reserve_in(file, READ_RESERVATION, 24)?;
    let capabilities = match reserve_in(file, REPORT_CAPABILITIES, 8) {
        Err(Error::Unsupported) => Vec::new(),
        result => result?,
    };
    decode(
        &reserve_in(file, READ_KEYS, KEYS_BYTES)?,
        &reservation,
        &capabilities,
    )
    .ok_or_else(|| Error::Failed("the list of keys is truncated or malformed".to_owned()))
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

fn send(file: &File, cdb: [u8; 10], data: &mut [u8]) -> Result<usize, Error> {
    for _ in 0..ATTEMPTS {
        if let Some(result) = judge(&ioctl::scsi(file, &cdb, data, cdb[0] == RESERVE_OUT)?) {
            return result;
        }
    }
    Err(Error::Failed("the target stays busy".to_owned()))
}

/// `None` if the command was not executed, and is worth repeating.
fn judge(
    Completion {
        status,
        host_status,
        sense,
        length,
    }: &Completion,
) -> Option<Result<usize, Error>> {
    let is_descriptor = sense[0] & 0x7f >= 0x72;
    let [key, code, qualifier] = if is_descriptor {
        [1, 2, 3]
    } else {
        [2, 12, 13]
    }
    .map(|at| sense[at]);
    let failed = |text: String| Err(Error::Failed(text));
    Some(match (status, key & 0xf, code) {
        (0x18, ..) => Err(Error::Conflict),
        // Busy, task set full, task aborted; unit attention.
        (0x08 | 0x28 | 0x40, ..) | (2, 6, _) => return None,
        // Illegal request: the operation, a field of the command, or one of its parameters.
        (2, 5, 0x20 | 0x24 | 0x26) => Err(Error::Unsupported),
        // Good; recovered error.
        (0, ..) | (2, 1, _) if *host_status == 0 => Ok(*length),
        (2, _, 0x08) => failed(COMMUNICATION_FAILURE.to_owned()),
        (2, key, _) => failed(format!(
            "sense key {key:#x}, code {code:#04x}/{qualifier:#04x}"
        )),
        _ => failed(format!(
            "transport error {host_status:#x}, status {status:#x}"
        )),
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
            judge(&it)
        };
        assert_eq!(of(0, 0, &[]), Some(Ok(0)));
        assert_eq!(of(0x18, 0x11, &[]), Some(Err(Error::Conflict)));
        assert_eq!(of(2, 0, &[0xf0, 0, 6]), None);
        assert_eq!(of(2, 0, &[0x72, 6, 0x2a]), None);
        assert_eq!(of(2, 0, &[0x72, 5, 0x20]), Some(Err(Error::Unsupported)));
        // A lost connection, and a LUN that was unmapped.
        assert!(matches!(of(0, 0xf, &[]), Some(Err(Error::Failed(_)))));
        assert!(matches!(
            of(2, 0, &[0x72, 5, 0x25]),
            Some(Err(Error::Failed(_)))
        ));
    }
}
