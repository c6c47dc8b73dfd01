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

/// A reservation key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Key(pub u64);

impl Key {
    /// Parses a hexadecimal key. Registering 0 would remove a registration, so that is none.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let digits = text
            .trim()
            .trim_start_matches("0x")
            .trim_start_matches("0X");
        u64::from_str_radix(digits, 16)
            .ok()
            .filter(|it| *it != 0)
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

/// Keys, each with the number of its registrations on a LUN.
pub(crate) type KeyCounts = BTreeMap<Key, usize>;

/// How a cluster uses reservations, as one node needs to know it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scheme {
    /// The name of the cluster, followed by its salt.
    pub cluster: String,
    /// The configured nodes.
    pub nodes: BTreeSet<NodeId>,
    /// No device names a stock agent. Those keep their reservation type, and tolerate more.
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
        Key(self.prefix() << 40 | u64::from(node.0 & 0xffff) << 24 | hash(&boot.0))
    }

    /// Two nodes whose derived keys could not be told apart.
    #[must_use]
    pub fn collision(&self) -> Option<(NodeId, NodeId)> {
        let mut seen = BTreeMap::new();
        let mut derived = self.nodes.iter().filter(|it| !self.has_fixed_key(**it));
        derived.find_map(|node| Some((seen.insert(node.0 & 0xffff, *node)?, *node)))
    }

    fn has_fixed_key(&self, node: NodeId) -> bool {
        self.owners.values().any(|it| *it == node)
    }

    /// The node of a key, which may have been removed from the configuration since.
    #[must_use]
    pub fn owner(&self, key: Key) -> Option<NodeId> {
        if let Some(node) = self.owners.get(&key) {
            Some(*node)
        } else if key.0 >> 40 == self.prefix() {
            let low = (key.0 >> 24) as u32 & 0xffff;
            let matching = self.nodes.iter().copied().filter(|it| it.0 & 0xffff == low);
            matching
                .min_by_key(|it| self.has_fixed_key(*it))
                .or(Some(NodeId(low)))
        } else {
            Some(NodeId(key.0 as u32)).filter(|it| Key::of_fence_scsi(*it) == key)
        }
    }

    /// Whether the LUN has a derived key, which no other cluster would use.
    pub(crate) fn has_marked(&self, state: &Reservations) -> bool {
        state.keys.iter().any(|key| key.0 >> 40 == self.prefix())
    }

    /// Whether the LUN has a derived or a configured key.
    pub(crate) fn has_joined(&self, state: &Reservations) -> bool {
        self.has_marked(state) || state.keys.iter().any(|key| self.owners.contains_key(key))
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

    /// The keys on a LUN that belong to no node.
    pub(crate) fn unknown_keys(&self, state: &Reservations) -> KeyCounts {
        let mut counts = KeyCounts::new();
        for key in &state.keys {
            if self.owner(*key).is_none() {
                *counts.entry(*key).or_default() += 1;
            }
        }
        counts
    }

    pub(crate) fn key_of(&self, node: NodeId, state: &Reservations) -> Option<Key> {
        state
            .keys
            .iter()
            .copied()
            .find(|key| self.owner(*key) == Some(node))
    }
}
