// SPDX-License-Identifier: GPL-2.0-only
//! Which nodes reach each other.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

/// Partitions, one-way failures and failed links. Everything passes by default.
#[derive(Debug, Default)]
pub struct Network {
    sides: BTreeMap<u32, u32>,
    /// Directions that carry nothing on any link: from, to.
    directions: BTreeSet<(u32, u32)>,
    /// Directions that carry nothing on one link: link, from, to.
    links: BTreeSet<(u8, u32, u32)>,
}

impl Network {
    /// Whether a packet arrives.
    #[must_use]
    pub fn passes(&self, link: u8, from: u32, to: u32) -> bool {
        self.side(from) == self.side(to)
            && !self.directions.contains(&(from, to))
            && !self.links.contains(&(link, from, to))
    }

    /// A node's side of the partition, by default 0.
    #[must_use]
    pub fn side(&self, node: u32) -> u32 {
        self.sides.get(&node).copied().unwrap_or(0)
    }

    /// Moves a node to a side.
    pub fn set_side(&mut self, node: u32, side: u32) {
        self.sides.insert(node, side);
    }

    /// Cuts one direction on all links.
    pub fn cut(&mut self, from: u32, to: u32) {
        self.directions.insert((from, to));
    }

    /// Makes a node deaf or mute towards the nodes from 1 to `nodes`.
    pub fn cut_node(&mut self, node: u32, nodes: u32, is_deaf: bool, is_mute: bool) {
        for other in (1..=nodes).filter(|other| *other != node) {
            self.directions.extend(is_deaf.then_some((other, node)));
            self.directions.extend(is_mute.then_some((node, other)));
        }
    }

    /// Ends all failures except those of single links.
    pub fn reconnect(&mut self) {
        self.sides.clear();
        self.directions.clear();
    }

    /// Cuts one direction on one link.
    pub fn cut_link(&mut self, link: u8, from: u32, to: u32) {
        self.links.insert((link, from, to));
    }

    /// Ends the failures of single links.
    pub fn repair_links(&mut self) {
        self.links.clear();
    }
}
