// SPDX-License-Identifier: GPL-2.0-only
//! The layout of requests, responses and events, as corosync 3's libraries use them on 64-bit
//! little-endian machines.
//!
//! A message starts with its id at offset 0 and its size at offset 8. Responses and events have
//! a status at offset 16. Most fields occupy a *slot* of eight bytes, whatever their type; the
//! libraries leave the unused bytes uninitialized. A name is a slot with its length, followed by
//! a fixed amount of room.

use crate::NodeId;
use crate::Rejected;
use crate::Ring;

/// The largest message that the libraries send or receive.
pub const MESSAGE_LIMIT: usize = 1 << 20;

/// One of corosync's client libraries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Service {
    /// The configuration map.
    Cmap,
    /// Administration.
    Cfg,
    /// Closed process groups.
    Cpg,
    /// Quorum state and membership.
    Quorum,
    /// Votes.
    Votequorum,
}

impl Service {
    /// All services.
    pub const ALL: [Self; 5] = [
        Self::Cmap,
        Self::Cfg,
        Self::Cpg,
        Self::Quorum,
        Self::Votequorum,
    ];

    /// The name of its abstract socket.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Cmap => "cmap",
            Self::Cfg => "cfg",
            Self::Cpg => "cpg",
            Self::Quorum => "quorum",
            Self::Votequorum => "votequorum",
        }
    }
}

/// The values of `cs_error_t` that groupd returns for a failed call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Error {
    TryAgain = 6,
    InvalidParam = 7,
    BadHandle = 9,
    Busy = 10,
    Access = 11,
    NotExist = 12,
    NameTooLong = 13,
    Exist = 14,
    Interrupt = 16,
    NoResources = 18,
    NotSupported = 19,
    FailedOperation = 21,
    TooBig = 26,
    NoSections = 27,
}

/// The fields of a response, or the error that the library call returns.
pub(crate) type Outcome = Result<Fields, Error>;

/// Success without fields.
pub(crate) const DONE: Outcome = Ok(Fields::new());

/// `CS_OK`.
const OK: u64 = 1;

/// The size of the header of a response or event.
const HEADER: usize = 24;

/// A received message. Accessors take byte offsets, and fail beyond its end.
#[derive(Debug, Clone, Copy)]
pub struct Message<'a>(pub &'a [u8]);

impl<'a> Message<'a> {
    /// `length` bytes.
    pub fn bytes(self, at: usize, length: usize) -> Result<&'a [u8], Rejected> {
        let bytes = self.0.get(at..).and_then(|rest| rest.get(..length));
        bytes.ok_or(Rejected::Invalid("a request is shorter than its fields"))
    }

    /// A 32-bit field.
    pub fn u32(self, at: usize) -> Result<u32, Rejected> {
        let bytes = self.bytes(at, 4)?.try_into();
        Ok(u32::from_le_bytes(bytes.expect("the slice has four bytes")))
    }

    /// A 64-bit field.
    pub fn u64(self, at: usize) -> Result<u64, Rejected> {
        Ok(u64::from(self.u32(at)?) | u64::from(self.u32(at + 4)?) << 32)
    }

    /// A name with a 16-bit length, up to its first zero byte.
    pub(crate) fn text(self, at: usize) -> Result<String, Rejected> {
        let length = (self.u32(at)? & 0xffff).min(256) as usize;
        Ok(String::from_utf8_lossy(until_zero(self.bytes(at + 8, length)?)).into_owned())
    }

    /// A node id, where zero stands for the local node.
    pub(crate) fn node(self, at: usize, local: NodeId) -> Result<NodeId, Rejected> {
        let id = self.u32(at)?;
        Ok(if id == 0 { local } else { NodeId(id) })
    }
}

/// The content of a C string.
pub(crate) fn until_zero(bytes: &[u8]) -> &[u8] {
    bytes.split(|byte| *byte == 0).next().unwrap_or_default()
}

/// Builds the fields that follow a header.
#[derive(Debug, Clone, Default)]
#[must_use]
pub struct Fields(Vec<u8>);

impl Fields {
    /// No fields.
    pub const fn new() -> Self {
        Self(Vec::new())
    }

    /// Appends a slot.
    pub fn slot(self, value: impl Into<u64>) -> Self {
        self.bytes(&value.into().to_le_bytes())
    }

    /// Appends a slot with a length or count.
    pub fn count(self, count: usize) -> Self {
        self.slot(count as u64)
    }

    /// Appends a packed 32-bit field.
    pub fn u32(self, value: u32) -> Self {
        self.bytes(&value.to_le_bytes())
    }

    /// Appends packed node ids.
    pub(crate) fn nodes(self, nodes: &[NodeId]) -> Self {
        nodes.iter().fold(self, |fields, node| fields.u32(node.0))
    }

    /// Appends a packed count, and then the node ids.
    pub(crate) fn node_list(self, nodes: &[NodeId]) -> Self {
        self.u32(nodes.len() as u32).nodes(nodes)
    }

    /// Appends a ring's id: its lowest node and its number.
    pub(crate) fn ring_id(self, ring: &Ring) -> Self {
        self.slot(ring.members[0].0).slot(ring.number)
    }

    /// Appends bytes.
    pub fn bytes(mut self, bytes: &[u8]) -> Self {
        self.0.extend_from_slice(bytes);
        self
    }

    /// Appends exactly `room` bytes.
    pub fn padded(mut self, bytes: &[u8], room: usize) -> Self {
        let end = self.0.len() + room;
        self.0.extend_from_slice(bytes);
        self.0.resize(end, 0);
        self
    }

    /// Appends a name.
    pub fn name(self, name: &[u8], room: usize) -> Self {
        self.count(name.len()).padded(name, room)
    }

    /// A message without a status, such as a request.
    #[must_use]
    pub fn request(&self, id: u32) -> Vec<u8> {
        Self::new()
            .slot(id)
            .count(16 + self.0.len())
            .bytes(&self.0)
            .0
    }

    /// An event, without the `payload` bytes that will follow.
    pub(crate) fn event(&self, id: u32, payload: usize) -> Vec<u8> {
        let size = HEADER + self.0.len();
        let header = Self(Vec::with_capacity(size)).slot(id);
        header.count(size + payload).slot(OK).bytes(&self.0).0
    }
}

/// Encodes a response.
pub(crate) fn response(id: u32, outcome: Outcome) -> Vec<u8> {
    match outcome {
        Ok(fields) => fields.event(id, 0),
        Err(error) => Fields::new().slot(error as u64).request(id),
    }
}
