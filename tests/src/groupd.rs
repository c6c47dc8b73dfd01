// SPDX-License-Identifier: GPL-2.0-only
//! Simulates groupd on cmand, with cpg clients, and checks the rules in `groupd_core`'s head.
//!
//! The cluster runs no fenced, so partitioned nodes survive and merge. Nodes reboot, the network
//! partitions and loses packets, and both daemons stall and restart.

mod client;
pub mod host;
mod node;

use std::collections::BTreeMap;

use cmand_core::{Instant, NodeId};

use crate::Violation;
use crate::random::Random;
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
    /// Datagrams with their sender and recipient.
    network: Vec<(NodeId, NodeId, Vec<u8>)>,
    /// Digests of the events of each ring, by view tag, group view and withdrawals.
    histories: BTreeMap<[u64; 3], Vec<u64>>,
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
    let mut random = Random::new(seed);
    let (count, loss) = (random.within(2, 5) as u32, random.below(4));
    let mut world = World {
        now: Instant(0),
        random,
        count,
        network: Vec::new(),
        histories: BTreeMap::new(),
    };
    let mut nodes: Vec<Node> = (1..=count)
        .map(|id| Node::new(NodeId(id), &mut world))
        .collect();
    // Two bits for each node name its side of the partition.
    let mut sides = 0;
    while world.now.0 < 2 * PHASE_MS {
        world.now = world.now.after(TICK_MS);
        let is_faulty = world.now.0 < PHASE_MS;
        match world.random.below(1000) {
            _ if !is_faulty => sides = 0,
            0 => sides = world.random.next_u64(),
            1 => sides = 1 << (2 * world.random.within(1, count.into())),
            2..5 => sides = 0,
            5..9 => nodes[world.random.index(count as usize)].fail(&mut world),
            _ => {}
        }
        for (from, to, bytes) in std::mem::take(&mut world.network) {
            let is_cut = (sides >> (2 * from.0)) & 3 != (sides >> (2 * to.0)) & 3;
            if !(is_cut || (is_faulty && world.random.percent(loss))) {
                nodes[to.0 as usize - 1].receive(from, &bytes, world.now);
            }
        }
        for (id, node) in (1..).zip(&mut nodes) {
            node.step(is_faulty, &mut world)
                .map_err(|Violation(rule)| {
                    Violation(format!("groupd of node {id} at {} ms: {rule}", world.now.0))
                })?;
        }
        if !is_faulty && nodes.iter().all(|node| node.has_recovered(count)) {
            return Ok(());
        }
    }
    require(
        false,
        "groupd did not form a full ring and deliver all messages after the faults",
    )
}
