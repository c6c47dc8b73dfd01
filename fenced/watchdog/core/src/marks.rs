// SPDX-License-Identifier: GPL-2.0-only
//! Evidence that two nodes use the same pill disk, and not two copies of it.
//!
//! After each read of its mailbox, a node writes a [`Trace`] with a higher *mark* to its slot. It
//! announces the completed writes over the network, which gives its peers a [`Claim`]. A disk that
//! shows less than a claim has missed one of those writes, and so is a copy.

use std::collections::BTreeMap;

use cmand_view::BootId;

use crate::pill::DISKS_MAX;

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
    /// Grows by one with each write of a holder. Release 0.2.0 writes zero, once in a boot.
    pub mark: u64,
    /// The boots that wrote before it, newest first. Release 0.2.0 lists none.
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

/// The peers with which this node shares one disk.
#[derive(Debug, Clone, Default)]
pub struct Sharing {
    /// The boot and mark of each peer whose last claim the disk has confirmed.
    confirmed: BTreeMap<String, (BootId, u64)>,
    missing: Vec<String>,
}

impl Sharing {
    /// Compares the claims of all peers with their slots. A confirmed claim stays confirmed: a
    /// 0.2.0 peer erases the evidence when it reboots, and the survivor still needs its lease.
    pub fn update<'a>(
        &mut self,
        disk: usize,
        peers: impl IntoIterator<Item = (&'a Peer, Option<&'a Trace>)>,
    ) {
        let before = std::mem::take(self).confirmed;
        for (Peer { node, claim }, trace) in peers {
            let claimed = (claim.boot, claim.marks.0[disk]);
            if before.get(node) == Some(&claimed)
                || claim.evidence(disk, trace) != Evidence::Missing
            {
                self.confirmed.insert(node.clone(), claimed);
            } else {
                self.missing.push(node.clone());
            }
        }
    }

    /// The peers whose writes the disk lacks.
    #[must_use]
    pub fn missing(&self) -> &[String] {
        &self.missing
    }

    /// Whether most nodes, counting this one, share the disk. One node with a copy thus loses its
    /// own lease, but not those of the others.
    #[must_use]
    pub fn gives_lease(&self) -> bool {
        self.confirmed.len() + 1 > self.missing.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLAIM: Claim = Claim {
        boot: BootId([2; 16]),
        marks: Marks([0, 50, 0]),
    };

    /// The slot after these boots have written to it.
    fn trace(boots: &[u8], mark: u64) -> Option<Trace> {
        let write = |found: Option<Trace>, boot: &u8| {
            Some(Trace::after(found.as_ref(), BootId([*boot; 16]), mark))
        };
        boots.iter().fold(None, write)
    }

    #[test]
    fn a_disk_must_show_the_claimed_boot_and_mark_or_a_later_boot() {
        for (boots, mark, evidence) in [
            (&[1, 2][..], 50, Evidence::Present),
            (&[1, 2], 51, Evidence::Present),
            (&[1, 2, 2], 49, Evidence::Missing),
            (&[], 0, Evidence::Missing),
            (&[1], 99, Evidence::Missing),
            (&[1, 3], 99, Evidence::Missing),
            (&[2, 3, 3, 4], 1, Evidence::Ended),
        ] {
            let found = CLAIM.evidence(1, trace(boots, mark).as_ref());
            assert_eq!(found, evidence, "{boots:?} {mark}");
        }
        let unmarked = trace(&[2], 0);
        assert_eq!(CLAIM.evidence(0, unmarked.as_ref()), Evidence::Present);
    }

    #[test]
    fn a_disk_gives_a_lease_only_if_most_nodes_share_it() {
        let (current, stale) = (trace(&[2], 50), trace(&[2], 49));
        for (sharers, others, gives_lease) in [
            (0, 0, true),
            (0, 1, false),
            (1, 1, true),
            (0, 2, false),
            (1, 2, false),
        ] {
            let peers = Vec::from_iter((0..sharers + others).map(|id| Peer {
                node: id.to_string(),
                claim: CLAIM,
            }));
            let traces = (0..).map(|id| if id < sharers { &current } else { &stale });
            let mut sharing = Sharing::default();
            sharing.update(1, peers.iter().zip(traces.map(Option::as_ref)));
            assert_eq!(sharing.missing().len(), others);
            assert_eq!(sharing.gives_lease(), gives_lease, "{sharers} {others}");
        }
    }

    #[test]
    fn only_a_new_claim_needs_new_evidence() {
        let mut peer = Peer {
            node: "n2".to_owned(),
            claim: CLAIM,
        };
        let mut sharing = Sharing::default();
        sharing.update(1, [(&peer, trace(&[2], 50).as_ref())]);
        sharing.update(1, [(&peer, trace(&[3], 0).as_ref())]);
        assert!(sharing.gives_lease());
        peer.claim.marks.0[1] += 1;
        sharing.update(1, [(&peer, trace(&[2], 50).as_ref())]);
        assert!(!sharing.gives_lease());
    }
}
