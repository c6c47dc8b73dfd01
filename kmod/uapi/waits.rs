// SPDX-License-Identifier: GPL-2.0 WITH Linux-syscall-note
//! The lock record and the counter arrays of the netlink family.
//!
//! A record is in host byte order. A later version may append fields.
//!
//! | Offset | Size | Content |
//! |---|---|---|
//! | 0 | 10 × 4 | master, node, id, master id, flags, pid, age in ms, stamp, process, 0 |
//! | 40 | 2 × 8 | open file (0: none), xid |
//! | 56 | 3 × 1 | queue, granted mode, requested mode (255: none) |
//! | 59 | 4 × 1 | user, orphan, busy (each 0 or 1), 0 |
//! | 63 | 1 + 64 | length of the resource name, the name |

/// The size of an encoded [`Lock`] in bytes.
pub const RECORD_LEN: usize = 128;

/// The maximum number of records in a reply, and of lock ids in a request.
pub const RECORDS_MAX: usize = 48;

/// The inclusive upper bounds of the wait histogram. One more bucket counts longer waits.
pub const WAIT_BOUNDS_MS: [u32; 9] = [10, 30, 100, 300, 1_000, 3_000, 10_000, 30_000, 100_000];

/// The number of buckets of the wait histogram.
pub const WAIT_BUCKETS: usize = WAIT_BOUNDS_MS.len() + 1;

/// The rows of the operation counters.
pub const OPERATIONS: [&str; 4] = ["request", "convert", "unlock", "cancel"];

/// The columns of the operation counters: a local lock with a local master, another node's lock,
/// and a local lock with a remote master.
pub const DIRECTIONS: [&str; 3] = ["local", "in", "out"];

const NAME_MAX: usize = 64;
const NO_MODE: u8 = u8::MAX;

/// A resource name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Name {
    len: u8,
    bytes: [u8; NAME_MAX],
}

impl Name {
    /// Copies `name`, up to the 64 bytes that a resource name can have.
    pub fn new(name: &[u8]) -> Self {
        let len = name.len().min(NAME_MAX);
        let mut bytes = [0; NAME_MAX];
        bytes[..len].copy_from_slice(&name[..len]);
        let len = len as u8;
        Self { len, bytes }
    }
}

impl core::ops::Deref for Name {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes[..usize::from(self.len)]
    }
}

/// The program that owns a local lock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Program {
    /// Identifies the open device file. It is never 0, and not reused while the module is loaded.
    pub file: u64,
    /// The transaction id of the request, or 0.
    pub xid: u64,
    /// The process that opened the file.
    pub process: u32,
}

/// A lock as one node sees it: a local lock, or the master's copy of another node's lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lock {
    /// The name of the resource.
    pub resource: Name,
    /// The master of the resource, or 0 if it is unknown.
    pub master: u32,
    /// The node of the lock's owner.
    pub node: u32,
    /// The lock's id on `node`.
    pub id: u32,
    /// The lock's id on `master`, or 0 before the master has replied.
    pub master_id: u32,
    /// The queue, as in debugfs: 0 none yet, 1 waiting, 2 granted, 3 converting.
    pub queue: u8,
    /// The granted mode, from 0 (NL) to 5 (EX).
    pub granted: Option<u8>,
    /// The requested mode.
    pub requested: Option<u8>,
    /// The `DLM_LKF_*` flags of the last operation. `DLM_LKF_NOORDER` is also set for a conversion
    /// that may overtake others because a recovery lost their order.
    pub flags: u32,
    /// Whether a program requested the lock, as opposed to a kernel user.
    pub user: bool,
    /// Whether the lock has outlived its program.
    pub orphan: bool,
    /// Whether an operation on this local lock waits for another node's reply.
    pub busy: bool,
    /// The thread that made the request.
    pub pid: u32,
    /// The time since `stamp` was set. For a waiting lock, this is the age of the wait.
    pub age_ms: u32,
    /// Set when the lock enters a queue, and by every grant on the master of a contended resource.
    /// If `age_ms` is not 0, the next stamp for this id differs.
    pub stamp: u32,
    /// The owner, if this is a local lock of a running program.
    pub program: Option<Program>,
}

impl Lock {
    /// Encodes the record.
    pub fn encode(&self) -> [u8; RECORD_LEN] {
        let program = self.program.unwrap_or_default();
        let words = [
            self.master,
            self.node,
            self.id,
            self.master_id,
            self.flags,
            self.pid,
            self.age_ms,
            self.stamp,
            program.process,
        ];
        let mut bytes = [0; RECORD_LEN];
        bytes[..36].copy_from_slice(words.map(u32::to_ne_bytes).as_flattened());
        bytes[40..48].copy_from_slice(&program.file.to_ne_bytes());
        bytes[48..56].copy_from_slice(&program.xid.to_ne_bytes());
        bytes[56..64].copy_from_slice(&[
            self.queue,
            self.granted.unwrap_or(NO_MODE),
            self.requested.unwrap_or(NO_MODE),
            self.user.into(),
            self.orphan.into(),
            self.busy.into(),
            0,
            self.resource.len,
        ]);
        bytes[64..].copy_from_slice(&self.resource.bytes);
        bytes
    }

    /// Decodes a record. Returns `None` if it is too short or its name is too long.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let bytes: &[u8; RECORD_LEN] = bytes.first_chunk()?;
        let word = |at: usize| bytes[at..].first_chunk().copied().map(u32::from_ne_bytes);
        let long = |at: usize| bytes[at..].first_chunk().copied().map(u64::from_ne_bytes);
        let mode = |at: usize| Some(bytes[at]).filter(|mode| *mode != NO_MODE);
        let program = Program {
            file: long(40)?,
            xid: long(48)?,
            process: word(32)?,
        };
        Some(Self {
            resource: Name::new(bytes[64..].get(..usize::from(bytes[63]))?),
            master: word(0)?,
            node: word(4)?,
            id: word(8)?,
            master_id: word(12)?,
            queue: bytes[56],
            granted: mode(57),
            requested: mode(58),
            flags: word(16)?,
            user: bytes[59] != 0,
            orphan: bytes[60] != 0,
            busy: bytes[61] != 0,
            pid: word(20)?,
            age_ms: word(24)?,
            stamp: word(28)?,
            program: (program.file != 0).then_some(program),
        })
    }
}
