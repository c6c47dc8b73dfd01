// SPDX-License-Identifier: GPL-2.0-only
//! What nodes announce about their poison-pill disks, and what they write to them.

use crate::BootId;

/// The most disks that a cluster can use.
pub const DISKS_MAX: usize = 3;

/// The number of ended boots that a slot lists.
pub const ENDED_MAX: usize = 8;

/// A node's last mark on each disk, in the order of the disks' UUIDs. Zero means none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Marks(pub [u64; DISKS_MAX]);

impl Marks {
    /// The higher mark for each disk.
    #[must_use]
    pub fn merge(self, other: Self) -> Self {
        Self(std::array::from_fn(|disk| self.0[disk].max(other.0[disk])))
    }
}

/// What a node has written to its slot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Trace {
    /// The boot that wrote last.
    pub boot: BootId,
    /// Grows by one with each write of a holder.
    pub mark: u64,
    /// The boots that wrote before it, newest first.
    pub ended: Vec<BootId>,
}

impl Trace {
    /// The trace with which a boot replaces the one that it has found.
    #[must_use]
    pub fn after(found: Option<&Self>, boot: BootId, mark: u64) -> Self {
        let boots = found
            .iter()
            .flat_map(|it| [&it.boot].into_iter().chain(&it.ended));
        let ended = boots.copied().filter(|it| *it != boot).take(ENDED_MAX);
        let ended = ended.collect();
        Self { boot, mark, ended }
    }
}

/// What the network says about a node's slots.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Claim {
    /// The boot in which the node has armed.
    pub boot: BootId,
    /// The highest marks that it has announced.
    pub marks: Marks,
}

/// What a disk proves about a [`Claim`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Evidence {
    /// The disk has every write that the boot has announced.
    Present,
    /// A later boot of the node has written to the disk.
    Ended,
    /// The disk is a copy, or the boot has never written to it.
    Missing,
}

impl Claim {
    /// Judges a slot that was read after this claim had arrived.
    #[must_use]
    pub fn evidence(&self, disk: usize, trace: Option<&Trace>) -> Evidence {
        match trace {
            Some(it) if it.boot == self.boot && it.mark >= self.marks.0[disk] => Evidence::Present,
            Some(it) if it.ended.contains(&self.boot) => Evidence::Ended,
            Some(_) | None => Evidence::Missing,
        }
    }
}

/// Another node that has armed with the same disks.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Peer {
    /// Its name, which selects its slot.
    pub node: String,
    /// What it has announced.
    pub claim: Claim,
}
