// SPDX-License-Identifier: GPL-2.0-only
//! The jobs that touch a node's disks, and their results.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::fmt;

use serde::Deserialize;
use serde::Serialize;

use crate::Key;

/// A LUN's WWID. A disk without one is named after its user.
pub type LunId = String;

/// The name that stands for all shared volume groups, whether or not they have a lockspace.
pub const ALL_GROUPS: &str = "*";

/// The command set of a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Protocol {
    /// Each path has its own registration.
    Scsi,
    /// The host has one registration.
    Nvme,
    /// It has no reservations.
    Other,
}

/// A block device that leads directly to a LUN.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Path {
    /// The kernel's name, such as `sda`.
    pub name: String,
    /// The kernel's disk sequence number. Unlike the name, it is not reused.
    pub sequence: u64,
    /// Its command set.
    pub protocol: Protocol,
}

/// A LUN as one node sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Disk {
    /// All its paths.
    pub paths: BTreeSet<Path>,
    /// The name of its dm-multipath map.
    pub map: Option<String>,
    /// The names of the paths to which that map sends no I/O.
    pub unused: BTreeSet<String>,
    /// That map is suspended, so all its I/O queues.
    pub is_suspended: bool,
    /// The controllers behind a native NVMe multipath device, and whether each is live.
    pub controllers: BTreeMap<String, bool>,
    /// The names by which the target knows this host.
    pub initiators: BTreeSet<String>,
    /// Its target is LIO, which refuses all writes of an initiator once any of its keys is removed.
    pub keeps_old_keys: bool,
    /// The lockspaces whose data it holds, each with a description.
    pub users: BTreeMap<String, String>,
    /// A file system, an array or an active logical volume is on it.
    pub is_active: bool,
    /// It is in an array that has no I/O in flight. If it fails, md drops it at the next write.
    pub is_idle_mirror: bool,
    /// The device file by which the configuration lists it.
    pub listed: Option<String>,
}

/// The disks of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Survey {
    /// All SCSI and NVMe disks, and any other disk that is used or listed.
    pub disks: BTreeMap<LunId, Disk>,
    /// Why listed device files are unusable.
    pub errors: Vec<String>,
    /// The lockspaces whose disks are still being looked up.
    pub unresolved: BTreeSet<String>,
    /// The starting lockspaces whose disks are unsafe to share, each with the reason.
    pub refusals: BTreeMap<String, String>,
}

/// What a survey includes, beside the kernel's lockspaces.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scope {
    /// The listed device files; `None` if the cluster uses no reservations.
    pub listed: Option<BTreeSet<String>>,
    /// Whether a listed partition or volume is an error, or stands for the LUNs below it.
    pub needs_whole: bool,
    /// The lockspaces that are about to start.
    pub starting: BTreeSet<String>,
    /// The volume groups whose physical volumes count as used, even without an active volume.
    pub groups: BTreeSet<String>,
}

/// A reservation type, in SCSI's numbering.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Type(pub u8);

impl Type {
    /// Write exclusive, registrants only: the type of the stock agents.
    pub const REGISTRANTS_ONLY: Self = Self(5);
    /// Write exclusive, all registrants. It survives the loss of any one registration.
    pub const ALL_REGISTRANTS: Self = Self(7);

    /// Whether exactly the registered hosts can write.
    #[must_use]
    pub fn is_shared(self) -> bool {
        (5..=8).contains(&self.0)
    }
}

/// The reservation state of a LUN.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reservations {
    /// The key of each registration.
    pub keys: Vec<Key>,
    /// The reservation, if there is one.
    pub reserved: Option<Type>,
    /// Whether the target keeps this state through a power loss.
    pub is_persistent: bool,
}

/// A command on one path. The first key is the sender's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Read the first block.
    ReadBlock,
    /// Read the [`Reservations`].
    ReadKeys,
    /// Replace the key with itself, and request persistence. This cannot create a registration.
    Verify(Key),
    /// Register the path, replacing any key that it has.
    Register(Key),
    /// Reserve the LUN.
    Reserve(Key, Type),
    /// Remove the second key, and abort its commands.
    Preempt(Key, Key, Type),
    /// Remove all keys and the reservation.
    Clear(Key),
}

/// Work that may hang, and so runs outside the daemon.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Job {
    /// Find the disks.
    Survey(Scope),
    /// Send a command.
    Command(Path, Command),
    /// Have multipathd register this key on the new and restored paths of a map, with or without
    /// persistence.
    Multipath(String, Key, bool),
}

/// The result of a successful [`Job`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// It returns nothing.
    Done,
    /// Of [`Job::Survey`].
    Survey(Survey),
    /// Of [`Command::ReadKeys`].
    Keys(Reservations),
}

/// Why a [`Job`] has failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Error {
    /// The target reported a reservation conflict.
    Conflict,
    /// The disk does not have the command, or one of its options.
    Unsupported,
    /// multipathd has this key instead of the node's, and does not accept another.
    OtherKey(Key),
    /// The command may or may not have taken effect.
    Failed(String),
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Conflict => f.write_str("reservation conflict"),
            Self::Unsupported => f.write_str("it does not support persistent reservations"),
            Self::OtherKey(key) => write!(
                f,
                "multipathd has the key {key}, which is not this node's; set `reservation_key \
                 file` in multipath.conf, and run `multipathd reconfigure`"
            ),
            Self::Failed(why) => f.write_str(why),
        }
    }
}

impl std::error::Error for Error {}

impl From<std::io::Error> for Error {
    fn from(error: std::io::Error) -> Self {
        Self::Failed(error.to_string())
    }
}

/// The result of a [`Job`].
pub type Outcome = Result<Answer, Error>;
