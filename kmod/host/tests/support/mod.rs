// SPDX-License-Identifier: GPL-2.0-only
//! Shared support for the tests of the lock manager core: seeded randomness, and names for what
//! they say.

pub(crate) mod cluster;
pub(crate) mod model;
pub(crate) mod shard;

use dlm_core::lockcore::members::{Member, Members, NodeId};
use dlm_core::lockcore::mode::Mode;
use dlm_core::lockcore::name::ResourceName;
use dlm_core::platform::{Arc, GFP};

/// Random numbers from a seed.
pub(crate) struct Random(u64);

impl Random {
    pub(crate) fn new(seed: u64) -> Self {
        let mut random = Random(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1);
        for _ in 0..8 {
            random.next();
        }
        random
    }

    pub(crate) fn next(&mut self) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 >> 11
    }

    pub(crate) fn below(&mut self, n: usize) -> usize {
        (self.next() % n.max(1) as u64) as usize
    }

    pub(crate) fn one_in(&mut self, n: usize) -> bool {
        self.below(n) == 0
    }

    pub(crate) fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        from[self.below(from.len())]
    }

    pub(crate) fn mode(&mut self) -> Mode {
        self.pick(&Mode::ALL)
    }
}

pub(crate) fn name(n: usize) -> ResourceName {
    ResourceName::new(format!("resource-{n}").as_bytes()).unwrap()
}

pub(crate) fn members(own: u32, nodes: &[u32]) -> Arc<Members> {
    members_of(own, nodes, false)
}

/// The same of a lockspace that may have no directory.
pub(crate) fn members_of(own: u32, nodes: &[u32], nodir: bool) -> Arc<Members> {
    let list: Vec<Member> = nodes
        .iter()
        .map(|node| Member {
            node: NodeId(*node),
            weight: 1,
            // One of them is an in-tree node.
            forwards: own != 4 && *node != 4,
        })
        .collect();
    let mut members = Members::new(NodeId(own), &list).unwrap();
    if !nodes.contains(&4) {
        members = members.with_claims();
    }
    let members = if nodir {
        members.without_directory()
    } else {
        members
    };
    Arc::new(members, GFP).unwrap()
}
