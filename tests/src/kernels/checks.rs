// SPDX-License-Identifier: GPL-2.0-only
//! The invariants of recovery and of the connections.

use std::collections::BTreeMap;

use dlm_core::lockcore::connection::ConnectionId;
use dlm_core::lockcore::recovery::State;
use dlm_core::lockcore::shard::Sweep;

use super::tcp::Socket;
use super::{Kernels, Mount};
use crate::env::{Env, trace};
use crate::violation::{Violation, broken};

impl Kernels {
    /// Locking goes on at a node: nobody else may rely on locks that it does not know of.
    pub(super) fn check_enabled(&self, env: &mut Env, node: u32) -> Result<(), Violation> {
        trace!(env, "node {node} goes on");
        let Some(space) = &self.nodes[node].space else {
            return Ok(());
        };
        let members: Vec<u32> = space.recovery.slots().map(|slot| slot.node.0).collect();
        // Nobody waits for the last member to stop. It has no clients, and serves no other node.
        if self.nodes[node].mount == Mount::Leaving && members == [node] {
            return Ok(());
        }
        for (other, machine) in env.machines.iter() {
            let uses = machine.up && self.nodes[*other].mount == Mount::In;
            let holds = env.checks.locks.of_node(*other).next().is_some();
            if uses && holds && !members.contains(other) && !env.checks.locks.is_split {
                return broken(format!(
                    "node {node} goes on with {members:?} while node {other} has power and locks"
                ));
            }
        }
        Ok(())
    }

    pub(super) fn check_done(
        &mut self,
        env: &mut Env,
        node: u32,
        slots: Vec<(u32, u16)>,
        own_slot: u16,
        generation: u32,
    ) -> Result<(), Violation> {
        trace!(
            env,
            "node {node} has recovered: generation {generation}, slots {slots:?}"
        );
        if self.nodes[node].holds {
            return broken(format!(
                "node {node}: recovery is over and callbacks are kept back"
            ));
        }
        if generation <= self.nodes[node].generation {
            return broken(format!(
                "node {node}: generation {generation} follows {}",
                self.nodes[node].generation
            ));
        }
        let before = self.nodes[node].slots.get(&node).copied();
        let given = slots
            .iter()
            .find(|(of, _)| *of == node)
            .map(|(_, slot)| *slot);
        let stays = before.is_none_or(|before| before == own_slot);
        if own_slot == 0 || given != Some(own_slot) || !stays {
            return broken(format!(
                "node {node}: own slot {own_slot}, before {before:?}, table {slots:?}"
            ));
        }
        let mut numbers: Vec<u16> = slots.iter().map(|(_, slot)| *slot).collect();
        numbers.sort_unstable();
        numbers.dedup();
        if numbers.len() != slots.len() || numbers.first() == Some(&0) {
            return broken(format!("node {node}: slots {slots:?}"));
        }
        self.nodes[node].generation = generation;
        self.nodes[node].slots = slots.iter().copied().collect();
        self.nodes[node].done = true;
        let own_table = self.nodes[node].slots.clone();
        for other in env.machines.keys() {
            let same = self.nodes[*other].done && self.nodes[*other].generation == generation;
            let both =
                self.nodes[*other].slots.contains_key(&node) && own_table.contains_key(other);
            if same && both && self.nodes[*other].slots != own_table {
                let others = &self.nodes[*other].slots;
                return broken(format!(
                    "generation {generation}: node {node} has slots {own_table:?}, node {other} \
                     {others:?}"
                ));
            }
        }
        Ok(())
    }

    /// Checkers that look at everything.
    pub(crate) fn inspect(&self, env: &Env) -> Result<(), Violation> {
        let mut masters: BTreeMap<Vec<u8>, u32> = BTreeMap::new();
        for (node, machine) in env.machines.iter() {
            let Some(space) = self.nodes[*node].space.as_ref().filter(|_| machine.up) else {
                continue;
            };
            if space.recovery.state() != State::Running || self.nodes[*node].mount != Mount::In {
                continue;
            }
            if env.checks.locks.is_split {
                masters.clear();
            }
            let mut twice = None;
            space.each(|shard, _| {
                if shard.is_broken() {
                    twice = Some(format!("node {node}: a shard is broken"));
                }
                let mut sweep = Sweep::default();
                while let Some((name, _)) = shard.next_mastered(&mut sweep) {
                    if let Some(other) = masters.insert(name.as_bytes().to_vec(), *node) {
                        twice = Some(format!("nodes {other} and {node} both master {name:?}"));
                    }
                }
            });
            if let Some(what) = twice {
                return broken(what);
            }
        }
        Ok(())
    }

    /// A connection of a forger must not take a place among those that count.
    pub(super) fn check_place(&mut self, node: u32, with: u32) -> Result<(), Violation> {
        let Some(link) = self.link(node, with) else {
            return Ok(());
        };
        let used = [link.machine.sending(), link.machine.receiving()];
        let sockets: Vec<Socket> = used
            .into_iter()
            .flatten()
            .filter_map(|id: ConnectionId| link.sockets.get(&id).copied())
            .collect();
        for (connection, _) in sockets {
            if self
                .connections
                .get(&connection)
                .is_some_and(|c| c.is_forged)
            {
                return broken(format!(
                    "node {node} takes a forger's connection for one of node {with}"
                ));
            }
        }
        Ok(())
    }
}

/// A node grants a lock or starts a recovery: not after the dead node was heard, once that news
/// had the time to reach its kernel.
pub(crate) fn check_may_go_on(env: &Env, node: u32, what: &str) -> Result<(), Violation> {
    let belief = env.checks.deceit.believers.get(&node);
    let Some(heard_ms) = belief.and_then(|belief| belief.heard_ms) else {
        return Ok(());
    };
    let machine = &env.machines[node];
    let stops = machine.hangs.values().copied();
    let awake_ms = stops.fold(heard_ms.max(machine.paused_until), u64::max);
    if env.now_ms > awake_ms.saturating_add(3 * env.plan.daemon_ms) {
        return broken(format!(
            "node {node} {what}, and has heard the dead node at {heard_ms}"
        ));
    }
    Ok(())
}
