// SPDX-License-Identifier: GPL-2.0-only
//! The resets that the cluster cannot make itself. docs/after-a-failure.md lists each of them, and
//! the repairs in `files.rs`, `keys.rs` and `lost_state.rs`. Any other stuck node fails the run.

use fenced_core::NodeId;
use fenced_core::node::Request;

use super::Event;
use super::World;
use super::membership::boot;
use super::trace;

/// How often the operator checks a node that needs a reset or is fabric-fenced, ms.
const CHECK_MS: u64 = 12_000;

impl World {
    /// Only a reset helps this machine.
    pub(super) fn need_reset(&mut self, node: u32) {
        let boot = self.machine(node).boot;
        self.after(CHECK_MS, Event::Operator { node, boot });
    }

    pub(super) fn reset_by_hand(&mut self, node: u32) {
        let machine = &self.machines[&node];
        if machine.is_spared {
            self.press_reset(node, "its fencing has not reset it");
        } else if machine.cmand.is_none() && self.acting().is_empty() {
            self.press_reset(node, "it runs no cmand, and no node is quorate");
        } else {
            self.need_reset(node);
        }
    }

    pub(super) fn press_reset(&mut self, node: u32, why: &str) {
        trace!(self, "node {node} is reset by its operator: {why}");
        self.summary.manual_resets += 1;
        self.power_off(node);
        self.after(1_000, Event::Boot { node });
    }

    pub(super) fn unfence_later(&mut self, node: u32) {
        if !std::mem::replace(&mut self.machine(node).is_watched, true) {
            self.after(CHECK_MS, Event::Unfence { node });
        }
    }

    /// Resets a fabric-fenced boot, and runs `fence_tool unfence` wherever the node is barred.
    pub(super) fn unfence(&mut self, node: u32) {
        self.after(CHECK_MS, Event::Unfence { node });
        let id = NodeId(node);
        for on in 1..=self.plan.nodes {
            let Some(fenced) = &self.machines[&on].fenced else {
                continue;
            };
            let (domain, machine) = (fenced.core.domain(), &self.machines[&node]);
            let is_barred = domain.is_cut_off(id);
            let record = domain.record(id).filter(|it| it.cut_off.is_some());
            if machine.up && record.is_some_and(|it| it.boot_id == Some(boot(node, machine.boot))) {
                self.press_reset(node, "it is fabric-fenced");
            }
            if is_barred {
                let by_hand = self.random.percent(30);
                self.ask_fenced(on, Request::Unfence { node: id, by_hand });
            }
        }
    }
}
