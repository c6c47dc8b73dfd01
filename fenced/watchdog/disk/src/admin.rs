// SPDX-License-Identifier: GPL-2.0-only
//! An operator's actions on one disk. They block while the disk hangs.

use std::path::Path;

use uuid::Uuid;

use crate::error::Error;
use crate::error::Fault;
use crate::format;
use crate::format::Header;
use crate::format::Message;
use crate::format::Slot;
use crate::format::Table;
use crate::volume::Access;
use crate::volume::Volume;

/// The bytes at each end of a disk that must be zero before it is formatted. They cover the slots,
/// and the signatures of file systems, partition tables, LVM and RAID.
const BLANK: usize = 4 << 20;

/// Reads a disk.
///
/// # Errors
/// The disk is unreadable, or is not an sbd disk.
pub fn read(path: &Path) -> Result<Table, Error> {
    on(path, Access::Read, |_| Ok(()))
}

/// Formats a blank disk with a slot for each node, and returns its content.
///
/// # Errors
/// The disk is not blank, a name is invalid, or I/O failed.
pub fn create(path: &Path, msgwait_s: u32, nodes: &[impl AsRef<str>]) -> Result<Table, Error> {
    on(path, Access::Exclusive, |volume| {
        check_blank(volume)?;
        let header = Header {
            slots: u8::MAX,
            sector_size: volume.sector_size() as u32,
            // Only sbd's daemon uses this, and it needs msgwait to be twice as long.
            watchdog_s: (msgwait_s / 2).max(1),
            msgwait_s,
            uuid: Uuid::new_v4(),
        };
        allocate(volume, Table::decode(header, &[]), nodes)?;
        volume.write(0, &header.encode())
    })
}

/// Allocates a slot for each node that has none. Only one node may do so at a time.
///
/// # Errors
/// As [`read`]; or a name is invalid, or the disk is full.
pub fn add(path: &Path, nodes: &[impl AsRef<str>]) -> Result<Table, Error> {
    on(path, Access::Write, |volume| {
        allocate(volume, volume.table()?, nodes)
    })
}

fn on(
    path: &Path,
    access: Access,
    action: impl FnOnce(&Volume) -> Result<(), Fault>,
) -> Result<Table, Error> {
    let volume = Volume::open(path, access);
    let table = volume.and_then(|volume| action(&volume).and_then(|()| volume.table()));
    table.map_err(|fault| fault.at(path))
}

fn check_blank(volume: &Volume) -> Result<(), Fault> {
    let count = BLANK / volume.sector_size();
    let tail = volume.sectors()?.checked_sub(count);
    for first in [0, tail.ok_or(Fault::TooSmall)?] {
        let bytes = volume.bytes(first, count)?;
        if bytes.starts_with(format::MAGIC) {
            return Err(Fault::InUse("an sbd header"));
        }
        if bytes != vec![0; BLANK] {
            return Err(Fault::InUse("a file system or other data"));
        }
    }
    Ok(())
}

/// Writes nothing unless all names are valid and fit.
fn allocate(volume: &Volume, mut table: Table, nodes: &[impl AsRef<str>]) -> Result<(), Fault> {
    let existing = table.slots.len();
    for node in nodes.iter().map(AsRef::as_ref) {
        format::check_name(node)?;
        match table.slot(node) {
            Ok(_) => continue,
            Err(Fault::NoSlot(_)) => {}
            Err(fault) => return Err(fault),
        }
        let is_free = |index: &usize| table.slots.iter().all(|slot| slot.index != *index);
        let index = (0..table.header.slots.into()).find(is_free);
        table.slots.push(Slot {
            index: index.ok_or(Fault::Full)?,
            node: node.to_owned(),
            trace: None,
            message: Message::CLEAR,
        });
    }
    table.slots[existing..].iter().try_for_each(|slot| {
        let record = Slot::encode(&slot.node, None);
        volume.write(format::slot_sector(slot.index), &record)
    })
}
