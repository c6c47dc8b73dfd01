// SPDX-License-Identifier: GPL-2.0-only
//! Links, and the addresses of nodes on them.

use std::net::SocketAddr;

use crate::Incarnation;
use crate::NodeId;

/// The only link that the in-tree DLM uses.
pub(crate) const FIRST_LINK: LinkId = LinkId(0);

/// The number of a link, 0 to 7: the same network has the same number on all nodes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LinkId(pub u8);

impl std::fmt::Display for LinkId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

/// A node's address on a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Endpoint {
    /// The network on which the address is valid.
    pub link: LinkId,
    /// The node's address there.
    pub address: SocketAddr,
}

/// Some links of a node, as bits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LinkSet(pub u8);

impl LinkSet {
    /// Whether this one is among them.
    #[must_use]
    pub fn has(self, link: LinkId) -> bool {
        u32::from(link.0) < u8::BITS && self.0 >> link.0 & 1 == 1
    }
}

impl FromIterator<LinkId> for LinkSet {
    fn from_iter<T: IntoIterator<Item = LinkId>>(links: T) -> Self {
        let bit = |link: LinkId| 1_u8.checked_shl(u32::from(link.0)).unwrap_or(0);
        Self(links.into_iter().fold(0, |set, link| set | bit(link)))
    }
}

/// The links on which a node receives from a peer, as reported to that peer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HeardOn {
    /// Without a miss for long enough.
    pub steady: LinkSet,
    /// At all, within a detection time.
    pub any: LinkSet,
}

/// The sender of a packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Origin {
    pub(crate) at: Endpoint,
    pub(crate) node: NodeId,
    pub(crate) incarnation: Incarnation,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_set_has_what_was_put_in_and_no_number_too_large() {
        let set: LinkSet = [LinkId(0), LinkId(7), LinkId(8), LinkId(255)]
            .into_iter()
            .collect();
        assert_eq!(set, LinkSet(0x81));
        assert!(set.has(LinkId(7)) && !set.has(LinkId(1)) && !set.has(LinkId(8)));
    }
}
