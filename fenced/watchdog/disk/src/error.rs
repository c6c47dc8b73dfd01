// SPDX-License-Identifier: GPL-2.0-only
//! Why a disk, or a set of disks, cannot be used.

use std::io;
use std::path::Path;
use std::path::PathBuf;

use uuid::Uuid;

/// A failed operation.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// One disk failed.
    #[error("pill disk {}: {}", .0.display(), .1)]
    Disk(PathBuf, Fault),
    /// Fewer than this number of disks worked. Those that did may have been written.
    #[error("too few usable pill disks ({} needed): {}", .0, join(.1))]
    TooFew(usize, Vec<Error>),
    /// The list of disks is invalid.
    #[error("there must be one to three pill disks, each with a valid UUID of its own")]
    List,
}

fn join(errors: &[Error]) -> String {
    let messages: Vec<String> = errors.iter().map(Error::to_string).collect();
    messages.join("; ")
}

/// What is wrong with one disk. Only the first four can follow a write.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum Fault {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("cannot write: {0}; check its write protection, reservations and paths")]
    Unwritable(io::Error),
    #[error("I/O timed out")]
    Hung,
    #[error(
        "a write was not read back; the disk is faulty, another node wrote at the same time, or a \
         hypervisor emulates its sectors on larger ones"
    )]
    Mismatch,
    #[error("not a block device")]
    NotADisk,
    #[error("too small; it needs 4 MiB")]
    TooSmall,
    #[error("no sbd header; check the path, or format a blank disk with `fence_tool disk create`")]
    Foreign,
    #[error("unsupported sbd format {0}.{1}; version 2.1 is needed")]
    Version(u8, u8),
    #[error("formatted for sectors of {0} bytes, but the device has {1}; create it again")]
    SectorSize(u32, usize),
    #[error("its UUID is {found}, but {expected} is configured; check the path")]
    Uuid { found: Uuid, expected: Uuid },
    #[error("no slot for node {0:?}; run `fence_tool disk add`")]
    NoSlot(String),
    #[error("node {0:?} has two slots; create the disk again")]
    TwoSlots(String),
    #[error(
        "its msgwait of {msgwait_s} s is shorter than the fencing wait of {wait_ms} ms; shorten \
         the watchdog's times, or create the disk with a longer --msgwait"
    )]
    Msgwait { msgwait_s: u32, wait_ms: u64 },
    #[error(
        "not shared with {0}, whose latest writes it lacks; check that all nodes use the same LUN, \
         not a clone, a snapshot or half of a mirror, and that they can write to it"
    )]
    NotShared(String),
    #[error("its header or a slot changed while it was in use")]
    Changed,
    #[error("this node's own mailbox holds a pill")]
    Poisoned,
    #[error(
        "it contains {0}, and was not changed. If no node uses it, erase it with \
         `blkdiscard --zeroout` first"
    )]
    InUse(&'static str),
    #[error("all slots are in use")]
    Full,
    #[error("{0:?} is not a node name of 1 to 63 printable ASCII characters")]
    Name(String),
}

impl Fault {
    pub(crate) fn of_write(self) -> Self {
        if let Self::Io(error) = self {
            return Self::Unwritable(error);
        }
        self
    }

    pub(crate) fn at(self, path: &Path) -> Error {
        Error::Disk(path.to_owned(), self)
    }
}
