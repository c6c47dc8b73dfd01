// SPDX-License-Identifier: GPL-2.0-only
//! The daemons' operations on one configured disk. Each checks the disk's identity first.

use std::path::PathBuf;
use std::time::Instant;

use cmand_view::BootId;
use uuid::Uuid;
use watchdog_core::pill::Command;

use crate::error::Fault;
use crate::format;
use crate::format::Header;
use crate::format::Message;
use crate::format::Slot;
use crate::format::Table;
use crate::volume::Access;
use crate::volume::Volume;

/// The node that reads a mailbox.
#[derive(Debug, Clone)]
pub struct Owner {
    /// Its name.
    pub node: String,
    /// Its current boot.
    pub boot: BootId,
    /// The wait of its terms, which a disk's msgwait must cover.
    pub wait_ms: u64,
}

/// What a disk showed when it took a pill.
#[derive(Debug, Clone, Copy)]
pub(super) struct Receipt {
    pub(super) boot: Option<BootId>,
}

/// The place of the owner's mailbox, kept between polls until an error.
#[derive(Debug)]
struct Attached {
    volume: Volume,
    header: Header,
    index: usize,
}

/// The state of a disk's thread.
#[derive(Debug)]
pub(super) struct Drive {
    path: PathBuf,
    uuid: Uuid,
    attached: Option<Attached>,
}

impl Drive {
    pub(super) fn new(path: PathBuf, uuid: Uuid) -> Self {
        let attached = None;
        Self {
            path,
            uuid,
            attached,
        }
    }

    /// Reads the slot of a node whose fencing wait is `wait_ms`.
    pub(super) fn slot(&self, node: &str, wait_ms: u64) -> Result<Slot, Fault> {
        self.open(Access::Read, wait_ms)?.1.slot(node).cloned()
    }

    pub(super) fn deliver(
        &self,
        victim: &str,
        pill: &Message,
        deadline: Instant,
    ) -> Result<Receipt, Fault> {
        let (volume, table) = self.open(Access::Write, 0)?;
        let slot = table.slot(victim)?;
        let own = table.slot(&pill.sender);
        if own.is_ok_and(|own| own.message.command.is_pill()) {
            return Err(Fault::Poisoned);
        }
        // After a hung read, the pill could reset a later boot of the victim.
        if Instant::now() >= deadline {
            return Err(Fault::Hung);
        }
        volume.write(format::mailbox_sector(slot.index), &pill.encode())?;
        Ok(Receipt { boot: slot.boot })
    }

    /// Makes the next poll check the whole disk.
    pub(super) fn detach(&mut self) {
        self.attached = None;
    }

    /// Reads the owner's mailbox, and clears a message that only needs an answer.
    ///
    /// Clearing can overwrite a new pill. Its sender then finds it lost and writes it again.
    pub(super) fn poll(&mut self, owner: &Owner) -> Result<Message, Fault> {
        let attached = match self.attached.take() {
            Some(attached) => attached,
            None => self.attach(owner)?,
        };
        let (volume, index) = (&attached.volume, attached.index);
        let records = volume.records(format::slot_sector(index), 2)?;
        let is_same_disk = volume.header()? == attached.header;
        let slot = Slot::decode(index, &records[0], &records[1])
            .filter(|slot| is_same_disk && slot.node.eq_ignore_ascii_case(&owner.node))
            .ok_or(Fault::Changed)?;
        if matches!(slot.message.command, Command::Test | Command::Exit) {
            volume.write(format::mailbox_sector(index), &Message::CLEAR.encode())?;
        }
        self.attached = Some(attached);
        Ok(slot.message)
    }

    /// At the first contact in a boot, clears the previous boot's pill and records this boot.
    fn attach(&self, owner: &Owner) -> Result<Attached, Fault> {
        // A wrong disk is tried at every poll, and udev rescans a disk after each writable open.
        self.slot(&owner.node, owner.wait_ms)?;
        let (volume, table) = self.open(Access::Write, owner.wait_ms)?;
        let slot = table.slot(&owner.node)?;
        if slot.boot != Some(owner.boot) {
            if slot.message.command != Command::Clear {
                volume.write(format::mailbox_sector(slot.index), &Message::CLEAR.encode())?;
            }
            let record = Slot::encode(&slot.node, Some(owner.boot));
            volume.write(format::slot_sector(slot.index), &record)?;
        }
        Ok(Attached {
            volume,
            header: table.header,
            index: slot.index,
        })
    }

    fn open(&self, access: Access, wait_ms: u64) -> Result<(Volume, Table), Fault> {
        let volume = Volume::open(&self.path, access)?;
        let table = volume.table()?;
        let (found, expected) = (table.header.uuid, self.uuid);
        if found != expected {
            return Err(Fault::Uuid { found, expected });
        }
        let msgwait_s = table.header.msgwait_s;
        if u64::from(msgwait_s) * 1000 < wait_ms {
            return Err(Fault::Msgwait { msgwait_s, wait_ms });
        }
        Ok((volume, table))
    }
}
