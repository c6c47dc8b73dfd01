// SPDX-License-Identifier: GPL-2.0-only
//! Evidence that two nodes use the same pill disk, and not two copies of it.
//!
//! After each read of its mailbox, a node writes a [`Trace`] with a higher *mark* to its slot. It
//! announces the completed writes over the network, which gives its peers a [`Claim`]. A disk that
//! shows less than a claim has missed one of those writes, and so is a copy.

use std::collections::BTreeMap;

use cmand_view::BootId;
pub use cmand_view::watchdog::marks::Claim;
pub use cmand_view::watchdog::marks::ENDED_MAX;
pub use cmand_view::watchdog::marks::Evidence;
pub use cmand_view::watchdog::marks::Marks;
pub use cmand_view::watchdog::marks::Peer;
pub use cmand_view::watchdog::marks::Trace;

/// The peers with which this node shares one disk.
#[derive(Debug, Clone, Default)]
pub struct Sharing {
    /// The boot and mark of each peer whose last claim the disk has confirmed.
    confirmed: BTreeMap<String, (BootId, u64)>,
    missing: Vec<String>,
}

impl Sharing {
    /// Compares the claims of all peers with their slots. A confirmed claim stays confirmed: a
    /// slot lists only the last boots of a peer, and the survivor still needs its lease.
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
