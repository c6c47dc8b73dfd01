// SPDX-License-Identifier: GPL-2.0-only
//! The rules of the crate's documentation, tested against what really happens
//! in the simulated kernels, not against what the cores believe.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use dlm_controld_core::NodeId;
use dlm_controld_core::Start;

use crate::kernel::State;

/// Members of a change, their shares of the directory, and whether there is none.
type Agreed = (Vec<NodeId>, BTreeMap<NodeId, u32>, bool);

/// The state of the checker.
#[derive(Default)]
pub(crate) struct Checker {
    /// The parameters that each change was started with, by lockspace and number.
    changes: BTreeMap<(String, u64), Agreed>,
    /// The nodes that may hold locks of a lockspace: each from its first start until it has left or
    /// its boot was ended.
    holders: BTreeSet<(String, NodeId)>,
}

impl Checker {
    /// A kernel starts; `state` tells what another node's kernel does now.
    pub(crate) fn start(
        &mut self,
        node: NodeId,
        start: &Start,
        state: impl Fn(NodeId) -> State,
    ) -> Result<(), String> {
        let name = &start.lockspace;
        let what = format!("node {node} starts {name} with change {}", start.change);
        let known = self.changes.entry((name.clone(), start.change));
        let own = (start.members.clone(), start.weights.clone(), start.nodir);
        let others = known.or_insert_with(|| own.clone());
        if *others != own {
            return Err(format!("{what}: {own:?}, other members {others:?}"));
        }
        for (_, holder) in self.holders.iter().filter(|(held, _)| held == name) {
            if !start.members.contains(holder) {
                return Err(format!("{what}: node {holder} is unfenced"));
            }
        }
        for member in start.members.iter().filter(|member| **member != node) {
            if let State::Running(change) = state(*member)
                && change != start.change
            {
                return Err(format!("{what}: node {member} still runs change {change}"));
            }
        }
        self.holders.insert((name.clone(), node));
        Ok(())
    }

    /// The node's locks of this lockspace are gone cleanly.
    pub(crate) fn left(&mut self, node: NodeId, lockspace: &str) {
        self.holders.remove(&(lockspace.to_owned(), node));
    }

    /// The node's boot was ended for sure.
    pub(crate) fn ended(&mut self, node: NodeId) {
        self.holders.retain(|(_, holder)| *holder != node);
    }
}
