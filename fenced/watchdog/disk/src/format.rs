// SPDX-License-Identifier: GPL-2.0-only
//! sbd's disk format, version 2.1. Numbers are big-endian.
//!
//! The unit is the device's logical sector. Sector 0 is the header, sector 1 + 2i is slot i, and
//! sector 2 + 2i is its mailbox.
//!
//! | Offset | Header |
//! | --- | --- |
//! | 0 | `SBD_SBD_` |
//! | 8, 9 | major version, number of slots |
//! | 12 | sector size, u32 |
//! | 16, 20, 24, 28 | timeouts in seconds, u32: watchdog, allocate, loop, msgwait |
//! | 32, 33 | minor version, UUID |
//!
//! | Offset | Slot | Mailbox |
//! | --- | --- | --- |
//! | 0 | not zero if in use | command |
//! | 1 | node name, padded with NUL to 64 bytes | sender's name |
//! | 128 | the node's last armed boot id | random id of the message |
//! | 144 | its mark, u64 | the boot id that the message is for |
//! | 152 | its eight previous boot ids | |
//!
//! The bytes from offset 128 are an extension that sbd ignores, and release 0.2.0 ignores those
//! from offset 144. Zero means none.

use cmand_view::BootId;
use uuid::Uuid;
use watchdog_core::marks::ENDED_MAX;
use watchdog_core::marks::Trace;
use watchdog_core::pill::Command;

use crate::error::Fault;

pub(crate) const MAGIC: &[u8; 8] = b"SBD_SBD_";
const NAME_LIMIT: usize = 63;
const EXTENSION: usize = 128;
const MARK: usize = 144;
const ENDED: usize = 152;
const ADDRESSEE: usize = 144;

/// The part of a sector that is used.
pub type Record = [u8; ENDED + 16 * ENDED_MAX];

/// The first sector.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Header {
    /// The number of slots.
    pub slots: u8,
    /// Bytes in a sector.
    pub sector_size: u32,
    /// The watchdog timeout of sbd's daemon.
    pub watchdog_s: u32,
    /// How long `sbd message` waits before it reports success.
    pub msgwait_s: u32,
    /// The disk's identity.
    pub uuid: Uuid,
}

impl Header {
    /// Decodes the header of a device with this sector size.
    ///
    /// # Errors
    /// Other data, another version or another sector size.
    pub fn decode(record: &Record, sector_size: usize) -> Result<Self, Fault> {
        let number = |at| u32::from_be_bytes(field(record, at));
        if !record.starts_with(MAGIC) {
            return Err(Fault::Foreign);
        }
        if record[8] != 2 || record[32] == 0 {
            return Err(Fault::Version(record[8], record[32]));
        }
        if number(12) as usize != sector_size {
            return Err(Fault::SectorSize(number(12), sector_size));
        }
        Ok(Self {
            slots: record[9],
            sector_size: number(12),
            watchdog_s: number(16),
            msgwait_s: number(28),
            uuid: Uuid::from_bytes(field(record, 33)),
        })
    }

    /// Encodes the header, with sbd's default allocate and loop timeouts.
    #[must_use]
    pub fn encode(&self) -> Record {
        let numbers = [self.sector_size, self.watchdog_s, 2, 1, self.msgwait_s];
        let mut record: Record = [0; _];
        record[..8].copy_from_slice(MAGIC);
        (record[8], record[9], record[32]) = (2, self.slots, 1);
        record[12..32].copy_from_slice(numbers.map(u32::to_be_bytes).as_flattened());
        record[33..49].copy_from_slice(self.uuid.as_bytes());
        record
    }
}

/// A slot that is in use, with its mailbox.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Slot {
    /// Its position, from 0.
    pub index: usize,
    /// The node's name. Case is ignored.
    pub node: String,
    /// What the node has written since it first armed.
    pub trace: Option<Trace>,
    /// The content of the mailbox.
    pub message: Message,
}

impl Slot {
    /// Decodes a slot and its mailbox; none if the slot is free.
    #[must_use]
    pub fn decode(index: usize, slot: &Record, mailbox: &Record) -> Option<Self> {
        (slot[0] != 0).then(|| Self {
            index,
            node: name(slot),
            trace: boot(slot, EXTENSION).map(|last| Trace {
                boot: last,
                mark: u64::from_be_bytes(field(slot, MARK)),
                ended: Vec::from_iter((0..ENDED_MAX).map_while(|at| boot(slot, ENDED + 16 * at))),
            }),
            message: Message::decode(mailbox),
        })
    }

    /// Encodes the slot of a node.
    #[must_use]
    pub fn encode(node: &str, trace: Option<&Trace>) -> Record {
        let mut record = named_record(1, node, trace.map_or([0; 16], |it| it.boot.0));
        if let Some(trace) = trace {
            record[MARK..ENDED].copy_from_slice(&trace.mark.to_be_bytes());
            let fields = record[ENDED..].as_chunks_mut().0.iter_mut();
            fields.zip(&trace.ended).for_each(|(to, boot)| *to = boot.0);
        }
        record
    }

    /// The boot in which the node last armed.
    #[must_use]
    pub fn boot(&self) -> Option<BootId> {
        self.trace.as_ref().map(|trace| trace.boot)
    }

    pub(crate) fn command_for(&self, reader: BootId) -> Command {
        let Message { command, boot, .. } = self.message;
        command.meaning(boot, self.boot(), reader)
    }

    /// Whether the mailbox holds a pill for the boot in the slot.
    pub(crate) fn is_poisoned(&self) -> bool {
        self.boot()
            .is_some_and(|boot| self.command_for(boot).is_pill())
    }
}

pub(crate) fn slot_sector(index: usize) -> usize {
    1 + 2 * index
}

pub(crate) fn mailbox_sector(index: usize) -> usize {
    2 + 2 * index
}

/// The content of a mailbox.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    /// What the node is to do.
    pub command: Command,
    /// The sender's name.
    pub sender: String,
    /// Distinguishes a pill that stayed from one that was cleared and written again.
    pub id: Uuid,
    /// The boot that is to obey. sbd names none.
    pub boot: Option<BootId>,
}

impl Message {
    /// An empty mailbox.
    pub const CLEAR: Self = Self {
        command: Command::Clear,
        sender: String::new(),
        id: Uuid::nil(),
        boot: None,
    };

    fn decode(record: &Record) -> Self {
        let command = match record[0] {
            0 => Command::Clear,
            1 => Command::Test,
            2 => Command::Reset,
            3 => Command::Off,
            4 => Command::Exit,
            5 => Command::Crashdump,
            code => Command::Unknown(code),
        };
        Self {
            command,
            sender: name(record),
            id: Uuid::from_bytes(field(record, EXTENSION)),
            boot: boot(record, ADDRESSEE),
        }
    }

    /// Encodes the mailbox.
    #[must_use]
    pub fn encode(&self) -> Record {
        let code = match self.command {
            Command::Clear => 0,
            Command::Test => 1,
            Command::Reset => 2,
            Command::Off => 3,
            Command::Exit => 4,
            Command::Crashdump => 5,
            Command::Unknown(code) => code,
        };
        let mut record = named_record(code, &self.sender, self.id.into_bytes());
        record[ADDRESSEE..][..16].copy_from_slice(&self.boot.map_or([0; 16], |boot| boot.0));
        record
    }
}

/// The content of a disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Table {
    /// The header.
    pub header: Header,
    /// The slots in use.
    pub slots: Vec<Slot>,
}

impl Table {
    /// Decodes the sectors that follow the header.
    #[must_use]
    pub fn decode(header: Header, records: &[Record]) -> Self {
        let pairs = records.as_chunks().0.iter().enumerate();
        let slots = pairs.filter_map(|(index, [slot, mailbox])| Slot::decode(index, slot, mailbox));
        let slots = slots.collect();
        Self { header, slots }
    }

    /// The number of slots up to the last one in use.
    pub(crate) fn span(&self) -> usize {
        self.slots.last().map_or(0, |slot| slot.index + 1)
    }

    /// The slot of a node.
    ///
    /// # Errors
    /// The node has no slot, or several, so that a pill could go to one that it does not read.
    pub fn slot(&self, node: &str) -> Result<&Slot, Fault> {
        let slots = self.slots.iter();
        let mut found = slots.filter(|slot| slot.node.eq_ignore_ascii_case(node));
        match (found.next(), found.next()) {
            (Some(slot), None) => Ok(slot),
            (Some(_), Some(_)) => Err(Fault::TwoSlots(node.to_owned())),
            (None, _) => Err(Fault::NoSlot(node.to_owned())),
        }
    }
}

pub(crate) fn check_name(node: &str) -> Result<(), Fault> {
    if (1..=NAME_LIMIT).contains(&node.len()) && node.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Ok(());
    }
    Err(Fault::Name(node.to_owned()))
}

fn field<const N: usize>(record: &Record, at: usize) -> [u8; N] {
    std::array::from_fn(|index| record[at + index])
}

fn boot(record: &Record, at: usize) -> Option<BootId> {
    Some(BootId(field(record, at))).filter(|boot| boot.0 != [0; 16])
}

/// The name in a slot or mailbox, safe to print.
fn name(record: &Record) -> String {
    let bytes = record[1..=NAME_LIMIT].iter().take_while(|byte| **byte != 0);
    let printable = |byte: &u8| match byte.is_ascii_graphic() {
        true => char::from(*byte),
        false => '?',
    };
    bytes.map(printable).collect()
}

fn named_record(first: u8, name: &str, extension: [u8; 16]) -> Record {
    let name = &name.as_bytes()[..name.len().min(NAME_LIMIT)];
    let mut record: Record = [0; _];
    record[0] = first;
    record[1..][..name.len()].copy_from_slice(name);
    record[EXTENSION..][..16].copy_from_slice(&extension);
    record
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_header_has_the_layout_of_sbd() {
        let header = Header {
            slots: 255,
            sector_size: 512,
            watchdog_s: 5,
            msgwait_s: 10,
            uuid: Uuid::from_bytes(*b"0123456789abcdef"),
        };
        let bytes = b"SBD_SBD_\x02\xff\0\0\0\0\x02\0\0\0\0\x05\0\0\0\x02\0\0\0\x01\0\0\0\x0a\
                      \x010123456789abcdef\0";
        assert!(header.encode().starts_with(bytes));
        assert_eq!(Header::decode(&header.encode(), 512).unwrap(), header);
    }

    #[test]
    fn the_extension_keeps_the_offsets_of_release_0_2_0() {
        let [old, boot] = [1, 2].map(|byte| BootId([byte; 16]));
        let (mark, ended) = (0x0304, vec![old]);
        let slot = Slot::encode("n1", Some(&Trace { boot, mark, ended }));
        let expected = [&[2; 16][..], &[0, 0, 0, 0, 0, 0, 3, 4], &[1; 16], &[0]];
        assert!(slot[128..].starts_with(&expected.concat()));
        let message = Message {
            id: Uuid::from_bytes([9; 16]),
            boot: Some(boot),
            ..Message::CLEAR
        };
        assert_eq!(message.encode()[128..160], [[9; 16], [2; 16]].concat());
    }

    #[test]
    fn names_from_a_disk_are_printable() {
        let mailbox = named_record(2, "n\x1b[2J\n", [0; 16]);
        let slot = Slot::decode(0, &[b'x'; _], &mailbox).unwrap();
        assert_eq!(slot.node.len(), NAME_LIMIT);
        assert_eq!(slot.message.sender, "n?[2J?");
        assert_eq!(slot.message.command, Command::Reset);
    }
}
