// SPDX-License-Identifier: GPL-2.0-only
//! Reservation keys, and the nodes that they belong to.
//!
//! | Bits of a derived key | Content |
//! | --- | --- |
//! | 63 to 40 | a hash of the cluster's name and salt, with the top bit set |
//! | 39 to 24 | the node id, modulo 65536 |
//! | 23 to 0 | a hash of the boot id |
//!
//! Keys outlast an upgrade on the disks, so this layout and the hash must not change.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::fmt;

use cmand_view::BootId;
use cmand_view::NodeId;
use serde::Deserialize;
use serde::Serialize;

use crate::disk::Reservations;

/// Where a derived key has the hash of the cluster, and where the node id.
const CLUSTER_SHIFT: u32 = 40;
const NODE_SHIFT: u32 = 24;

/// The bits of a node id that a derived key has.
pub(crate) const NODE_MASK: u32 = 0xffff;

/// A reservation key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Key(pub u64);

impl Key {
    /// A key that no node has. Preempting it tests the target without changing anything.
    pub const UNUSED: Self = Self(0x7e57_7e57_7e57_7e57);

    /// Parses a hexadecimal key. Registering 0 would remove a registration, so that is none.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let digits = text
            .trim()
            .trim_start_matches("0x")
            .trim_start_matches("0X");
        u64::from_str_radix(digits, 16)
            .ok()
            .filter(|key| *key != 0)
            .map(Self)
    }

    /// The default key of a node with `fence_scsi`.
    #[must_use]
    pub fn of_fence_scsi(node: NodeId) -> Self {
        Self(0xc0de << 32 | u64::from(node.0))
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:#x}", self.0)
    }
}

/// How a cluster uses reservations, as one node needs to know it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scheme {
    /// The name of the cluster, followed by its salt.
    pub cluster: String,
    /// The configured nodes.
    pub nodes: BTreeSet<NodeId>,
    /// No device names a stock agent. Those keep their keys and reservation type.
    pub is_native: bool,
    /// The listed device files, each with this node's configured key for it.
    pub listed: BTreeMap<String, Option<Key>>,
    /// This node's key for other LUNs; `None` derives one for each boot.
    pub key: Option<Key>,
    /// The configured keys of all nodes.
    pub owners: BTreeMap<Key, NodeId>,
}

/// FNV-1a, folded to 24 bits.
fn hash(bytes: &[u8]) -> u64 {
    let step = |sum: u32, byte: &u8| (sum ^ u32::from(*byte)).wrapping_mul(0x0100_0193);
    let sum = bytes.iter().fold(0x811c_9dc5, step);
    u64::from((sum >> 24 ^ sum) & 0xff_ffff)
}

impl Scheme {
    fn prefix(&self) -> u64 {
        hash(self.cluster.as_bytes()) | 1 << 23
    }

    /// The key of one boot of a node.
    #[must_use]
    pub fn derive(&self, node: NodeId, boot: BootId) -> Key {
        let node = u64::from(node.0 & NODE_MASK);
        Key(self.prefix() << CLUSTER_SHIFT | node << NODE_SHIFT | hash(&boot.0))
    }

    /// Whether a node of this cluster has derived the key.
    pub(crate) fn is_derived(&self, key: Key) -> bool {
        key.0 >> CLUSTER_SHIFT == self.prefix()
    }

    /// Two nodes whose derived keys could not be told apart.
    #[must_use]
    pub fn collision(&self) -> Option<(NodeId, NodeId)> {
        let mut seen = BTreeMap::new();
        for &node in self.nodes.iter().filter(|node| !self.has_fixed_key(**node)) {
            if let Some(other) = seen.insert(node.0 & NODE_MASK, node) {
                return Some((other, node));
            }
        }
        None
    }

    fn has_fixed_key(&self, node: NodeId) -> bool {
        self.owners.values().any(|owner| *owner == node)
    }

    /// The node of a key, which may have been removed from the configuration since.
    #[must_use]
    pub fn owner(&self, key: Key) -> Option<NodeId> {
        if let Some(node) = self.owners.get(&key) {
            return Some(*node);
        }
        if !self.is_derived(key) {
            let node = NodeId(key.0 as u32);
            return (Key::of_fence_scsi(node) == key).then_some(node);
        }
        let low_bits = (key.0 >> NODE_SHIFT) as u32 & NODE_MASK;
        let nodes = self.nodes.iter().copied();
        let matching = nodes.filter(|node| node.0 & NODE_MASK == low_bits);
        // Of several, at most one derives its keys: see `collision`.
        let configured = matching.min_by_key(|node| self.has_fixed_key(*node));
        Some(configured.unwrap_or(NodeId(low_bits)))
    }

    /// Whether the LUN has a derived key, which no other cluster would use.
    pub(crate) fn has_derived_key(&self, state: &Reservations) -> bool {
        state.keys.iter().any(|key| self.is_derived(*key))
    }

    /// Whether the LUN has a derived or a configured key.
    pub(crate) fn has_joined(&self, state: &Reservations) -> bool {
        self.has_derived_key(state) || state.keys.iter().any(|key| self.owners.contains_key(key))
    }

    /// A key of another cluster or host. All clusters share the defaults of `fence_scsi`, so those
    /// count as this one's only beside a derived or a configured key.
    #[must_use]
    pub fn foreign_key(&self, state: &Reservations) -> Option<Key> {
        let has_joined = self.has_joined(state);
        state
            .keys
            .iter()
            .copied()
            .find(|key| !has_joined || self.owner(*key).is_none())
    }

    pub(crate) fn key_of(&self, node: NodeId, state: &Reservations) -> Option<Key> {
        state
            .keys
            .iter()
            .copied()
            .find(|key| self.owner(*key) == Some(node))
    }
}
