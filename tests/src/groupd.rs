// SPDX-License-Identifier: GPL-2.0-only
//! Simulates groupd on cmand, with cpg clients, and checks the rules in `groupd_core`'s head.
//!
//! The cluster runs no fenced, so partitioned nodes survive and merge. Nodes reboot, the network
//! partitions and loses packets, and both daemons stall and restart.

mod client;
mod cmand;
pub(crate) mod daemon;
pub mod host;
mod node;
pub mod services;

use std::collections::BTreeMap;

use cmand_core::{Instant, NodeId};
use kit::Random;

use crate::Violation;
use node::Node;

const TICK_MS: u64 = 10;

/// Faults occur for this long, and the cluster then has as long again to recover.
const PHASE_MS: u64 = 25_000;

/// What the nodes share.
#[derive(Debug)]
struct World {
    now: Instant,
    random: Random,
    count: u32,
    loss_percent: u64,
    routes: kit::Network,
    /// Datagrams with their sender and recipient.
    network: Vec<(NodeId, NodeId, Vec<u8>)>,
    histories: daemon::Histories,
}

impl World {
    fn new(seed: u64, nodes: Option<u32>) -> Self {
        let mut random = Random::new(seed);
        Self {
            now: Instant(0),
            count: nodes.unwrap_or(random.within(2, 5) as u32),
            loss_percent: random.below(4),
            routes: kit::Network::default(),
            random,
            network: Vec::new(),
            histories: BTreeMap::new(),
        }
    }

    fn is_faulty(&self) -> bool {
        self.now.0 < PHASE_MS
    }

    /// Advances the time and the partition. Returns the index of a node that must fail.
    fn tick(&mut self) -> Option<usize> {
        self.now = self.now.after(TICK_MS);
        match self.random.below(1000) {
            _ if !self.is_faulty() => self.routes.reconnect(),
            0 => (1..=self.count)
                .for_each(|node| self.routes.set_side(node, self.random.below(4) as u32)),
            1 => {
                self.routes.reconnect();
                self.routes
                    .set_side(self.random.within(1, self.count.into()) as u32, 1);
            }
            2..5 => self.routes.reconnect(),
            5..9 => return Some(self.random.index(self.count as usize)),
            _ => {}
        }
        None
    }

    /// Takes the datagrams that survive the network.
    fn arrivals(&mut self) -> Vec<(NodeId, NodeId, Vec<u8>)> {
        let (mut datagrams, is_faulty) = (std::mem::take(&mut self.network), self.is_faulty());

        datagrams.retain(|(from, to, _)| {
            self.routes.passes(0, from.0, to.0)
                && !(is_faulty && self.random.percent(self.loss_percent))
        });
        datagrams
    }
}

fn require(holds: bool, rule: &str) -> Result<(), Violation> {
    holds
        .then_some(())
        .ok_or_else(|| Violation(rule.to_owned()))
}

/// Runs one seed.
///
/// # Errors
/// The rule that was violated.
pub fn run(seed: u64) -> Result<(), Violation> {
    let mut world = World::new(seed, None);
    let count = world.count;
    let mut nodes: Vec<Node> = (1..=count)
        .map(|id| Node::new(NodeId(id), &mut world))
        .collect();
    while world.now.0 < 2 * PHASE_MS {
        if let Some(victim) = world.tick() {
            nodes[victim].fail(&mut world);
        }
        let is_faulty = world.is_faulty();
        for (from, to, bytes) in world.arrivals() {
            nodes[to.0 as usize - 1]
                .cmand
                .receive(from, &bytes, world.now);
        }
        for (id, node) in (1..).zip(&mut nodes) {
            node.step(is_faulty, &mut world)
                .map_err(|Violation(rule)| {
                    Violation(format!("groupd of node {id} at {} ms: {rule}", world.now.0))
                })?;
        }
        if !is_faulty && nodes.iter().all(|node| node.daemon.has_recovered(count)) {
            return Ok(());
        }
    }
    require(
        false,
        "groupd did not form a full ring and deliver all messages after the faults",
    )
}
