// SPDX-License-Identifier: GPL-2.0-only
//! The daemons' operations on one configured disk. Each checks the disk's identity first.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use cmand_view::BootId;
use uuid::Uuid;
use watchdog_core::marks::Claim;
use watchdog_core::marks::Evidence;
use watchdog_core::marks::Peer;
use watchdog_core::marks::Sharing;
use watchdog_core::marks::Trace;
use watchdog_core::pill::Command;
use watchdog_core::pill::Receipt;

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
    /// The time since the boot. Marks start from it, and so grow across a restart of the holder.
    pub uptime_ms: u64,
    /// The nodes that should share the disks.
    pub peers: Arc<[Peer]>,
}

/// The result of a poll.
#[derive(Debug, Clone)]
pub struct Reading {
    /// The message for the owner's boot.
    pub message: Message,
    /// The last mark that was written.
    pub mark: u64,
    /// The peers that share the disk.
    pub sharing: Sharing,
}

/// The open disk, kept between polls until a read fails.
#[derive(Debug)]
struct Attached {
    volume: Volume,
    header: Header,
    /// The number of slots up to the last one in use.
    span: usize,
}

impl Attached {
    /// Reads the slots in use, and the others only if a peer's is not among them.
    fn table(&mut self, peers: &[Peer]) -> Result<Table, Fault> {
        let mut table = Table::decode(self.header, &self.volume.records(1, 2 * self.span)?);
        if peers.iter().any(|peer| table.slot(&peer.node).is_err()) {
            table = self.volume.table()?;
            self.span = self.span.max(table.span());
        }
        if self.volume.header()? != self.header {
            return Err(Fault::Changed);
        }
        Ok(table)
    }
}

/// The state of a disk's thread.
#[derive(Debug)]
pub(super) struct Drive {
    path: PathBuf,
    uuid: Uuid,
    /// The disk's position in the order of UUIDs, which selects its mark in a claim.
    pub(super) rank: usize,
    attached: Option<Attached>,
    mark: u64,
    sharing: Sharing,
}

impl Drive {
    pub(super) fn new(path: PathBuf, uuid: Uuid, rank: usize) -> Self {
        Self {
            path,
            uuid,
            rank,
            attached: None,
            mark: 0,
            sharing: Sharing::default(),
        }
    }

    /// Reads the slot of a node whose fencing wait is `wait_ms`.
    pub(super) fn slot(&self, node: &str, wait_ms: u64) -> Result<Slot, Fault> {
        self.open(Access::Read, wait_ms)?.1.slot(node).cloned()
    }

    /// Fails unless the slot has evidence for the claim.
    pub(super) fn evidence(&self, slot: &Slot, claim: &Claim) -> Result<Evidence, Fault> {
        match claim.evidence(self.rank, slot.trace.as_ref()) {
            Evidence::Missing => Err(Fault::NotShared(slot.node.clone())),
            evidence @ (Evidence::Present | Evidence::Ended) => Ok(evidence),
        }
    }

    pub(super) fn deliver(
        &self,
        (victim, claim): (&str, &Claim),
        pill: &Message,
        deadline: Instant,
    ) -> Result<Receipt, Fault> {
        let (volume, table) = self.open(Access::Write, 0)?;
        let slot = table.slot(victim)?;
        if self.evidence(slot, claim)? == Evidence::Ended {
            return Ok(Receipt::Ended);
        }
        if table.slot(&pill.sender).is_ok_and(Slot::is_poisoned) {
            return Err(Fault::Poisoned);
        }
        // The attempt has failed, so nobody would wait for this pill.
        if Instant::now() >= deadline {
            return Err(Fault::Hung);
        }
        let written = volume.write(format::mailbox_sector(slot.index), &pill.encode());
        written.map_err(Fault::of_write)?;
        let after = volume.records(format::slot_sector(slot.index), 2)?;
        let after = Slot::decode(slot.index, &after[0], &after[1]).and_then(|slot| slot.trace);
        let mark = after.ok_or(Fault::Changed)?.mark;
        Ok(Receipt::Written { mark })
    }

    /// Makes the next poll check the whole disk.
    pub(super) fn detach(&mut self) {
        self.attached = None;
    }

    /// Reads the owner's mailbox and the peers' slots, and writes a mark unless it finds a pill.
    pub(super) fn poll(&mut self, owner: &Owner) -> Result<Reading, Fault> {
        let mut attached = match self.attached.take() {
            Some(attached) => attached,
            None => self.attach(owner)?,
        };
        let table = attached.table(&owner.peers)?;
        let slot = table.slot(&owner.node)?;
        let volume = &self.attached.insert(attached).volume;
        let trace = |peer: &Peer| table.slot(&peer.node).ok()?.trace.as_ref();
        let peers = owner.peers.iter().map(|peer| (peer, trace(peer)));
        self.sharing.update(self.rank, peers);
        let message = Message {
            command: slot.command_for(owner.boot),
            ..slot.message.clone()
        };
        if !message.command.is_pill() {
            let mark = (self.mark + 1).max(owner.uptime_ms);
            answer(volume, slot, owner.boot, mark).map_err(Fault::of_write)?;
            self.mark = mark;
        }
        Ok(Reading {
            message,
            mark: self.mark,
            sharing: self.sharing.clone(),
        })
    }

    fn attach(&self, owner: &Owner) -> Result<Attached, Fault> {
        // A wrong disk is tried at every poll, and udev rescans a disk after each writable open.
        self.slot(&owner.node, owner.wait_ms)?;
        let (volume, table) = self.open(Access::Write, owner.wait_ms)?;
        Ok(Attached {
            volume,
            header: table.header,
            span: table.span(),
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

/// Writes a mark. Before that, it clears a message that asks for it, or that predates this boot's
/// first mark. A pill for this boot is written only after that mark, so the latter erases none.
fn answer(volume: &Volume, slot: &Slot, boot: BootId, mark: u64) -> Result<(), Fault> {
    let clears = match slot.message.command {
        Command::Clear => false,
        Command::Test | Command::Exit => true,
        Command::Reset | Command::Off | Command::Crashdump | Command::Unknown(_) => {
            slot.boot() != Some(boot)
        }
    };
    if clears {
        volume.write(format::mailbox_sector(slot.index), &Message::CLEAR.encode())?;
    }
    let trace = Trace::after(slot.trace.as_ref(), boot, mark);
    let record = Slot::encode(&slot.node, Some(&trace));
    volume.write(format::slot_sector(slot.index), &record)
}
