// SPDX-License-Identifier: GPL-2.0-only
//! Orderly shutdowns, which can leave a remnant without quorum that still grants locks. The stopped
//! machines often boot behind a partition, where they form a majority of their own.

use dlm_controld_core::OWN_GROUP;

use super::machine::Mount;
use super::process::{End, Who};
use super::{Event, World, trace};
use crate::truth::Violation;

/// The interval between the steps of a shutdown, ms.
const STEP_MS: u64 = 100;

/// Longer than startup fencing waits for an absent node, ms.
const APART_MS: u64 = 14_000;

impl World {
    /// Shuts most machines down one after another, or boots them when that is done.
    pub(super) fn cycle_machines(&mut self) {
        let stopped = self.machines.iter().filter(|(_, it)| !it.up);
        let stopped = Vec::from_iter(stopped.map(|(node, _)| *node));
        if stopped.len() * 2 > self.machines.len() && self.random.percent(60) {
            let side = u32::from(self.random.percent(70));
            for node in stopped {
                self.machine(node).side = side;
                self.boot(node);
            }
            return self.after(APART_MS, Event::Mend);
        }
        let running = self
            .machines
            .iter()
            .filter(|(_, it)| it.generation > 0 && !it.is_stopping);
        let running = Vec::from_iter(running.map(|(node, _)| *node));
        if let Some(node) = self.random.pick(&running).filter(|_| running.len() > 1) {
            self.begin_shutdown(node);
        }
    }

    pub(super) fn begin_shutdown(&mut self, node: u32) {
        trace!(self, "node {node} shuts down");
        let boot = self.machine(node).boot;
        self.machine(node).is_stopping = true;
        self.after(0, Event::Shutdown { node, boot });
    }

    /// Takes the next step of a shutdown, in the order of the units.
    pub(super) fn shut_down(&mut self, node: u32, boot: u32) -> Result<(), Violation> {
        if !self.is_current_boot(node, boot) {
            return Ok(());
        }
        self.after(STEP_MS, Event::Shutdown { node, boot });
        if self.machine(node).mount != Mount::Out {
            return self.mount(node, boot);
        }
        let Some(cmand) = &self.machine(node).cmand else {
            self.halt(node);
            return Ok(());
        };
        let groups = cmand.core.groups();
        for (who, group) in [
            (None, dlm_controld_core::waits::exchange::GROUP),
            (Some(Who::Controld), OWN_GROUP),
            (Some(Who::Fenced), fenced_core::node::GROUP),
        ] {
            if groups.iter().any(|it| it == group) {
                // It is refused while the leave is under way.
                let _ = self.member(node, |core, now, fx| core.leave_group(now, group, fx))?;
                return Ok(());
            }
            if let Some(who) = who {
                self.end(node, who, End::Failed);
            }
        }
        let _ = self.member(node, |core, now, fx| core.leave(now, false, fx))?;
        Ok(())
    }

    /// Whether clean leaves have taken this node's view below quorum.
    pub(super) fn is_remnant(&self, node: u32) -> bool {
        let view = self.machines[&node]
            .cmand
            .as_ref()
            .and_then(|it| it.view.as_ref());
        view.is_some_and(|view| !view.quorate)
    }

    /// The end of a shutdown.
    pub(super) fn halt(&mut self, node: u32) {
        self.power_off(node);
        if self.healed {
            self.after(1_000, Event::Boot { node });
        }
    }
}
