// SPDX-License-Identifier: GPL-2.0-only
//! Machines that boot with a missing or damaged state file, and the operator who follows cmand's
//! advice afterwards.

use cmand_core::{NodeId, RememberedConfig};
use fenced_core::snapshot::Contents;

use super::{Event, World, trace};
use crate::Feature;
use crate::Mistake;
use crate::truth::Violation;

/// A node whose stored view number is this far behind has missed a skip of view numbers.
const SKIPPED_VIEWS: u64 = 500;

impl World {
    /// Perhaps a machine that is about to boot has lost its state.
    pub(super) fn lose_state(&mut self, node: u32) {
        if !self.plan.has(Feature::LostState) || self.healed || !self.may_lose_state(node) {
            return;
        }
        let (kind, mistake) = (self.random.below(4), self.mistake);
        let machine = self.machine(node);
        let config = match kind {
            0 => return,
            _ if mistake == Some(Mistake::LostStateTrusted) => machine.memory.1,
            1 => RememberedConfig::Unreadable,
            _ => RememberedConfig::Nothing,
        };
        // The planted mistake claims to have voted on the first view only.
        let floor = u64::from(matches!(config, RememberedConfig::Digest(_)));
        (machine.memory, machine.disk.half) = ((floor, config), None);
        if kind == 3 {
            machine.fence_files.state = Contents::default();
        }
        trace!(self, "node {node} has lost its state: {config:?}");
        self.summary.states_lost += 1;
    }

    /// View numbers can repeat if a majority has no history, or if it skips from the same number
    /// twice. Both limits are documented, so the faults stay within them.
    fn may_lose_state(&self, node: u32) -> bool {
        let floors = self.machines.values().map(|machine| machine.memory.0);
        let highest = floors.max().unwrap_or(0);
        let is_current = |(floor, config)| {
            matches!(config, RememberedConfig::Digest(_)) && highest - floor < SKIPPED_VIEWS
        };
        self.machines.values().all(|it| is_current(it.memory))
            && !self.file_of(node).is_majority([NodeId(node)].into_iter())
    }

    /// The quorate machines lose power together, while others may be cut off.
    pub(super) fn crash_quorate(&mut self) {
        for node in self.acting() {
            trace!(self, "node {node} crashes");
            self.power_off(node);
            let pause = self.random.within(100, 12_000);
            self.after(pause, Event::Boot { node });
        }
    }

    /// Does what the status of an inquorate node asks for because of lost state.
    pub(super) fn follow_advice(&mut self, node: u32) -> Result<(), Violation> {
        let cmand = self.machines[&node].cmand.as_ref();
        let Some(cmand) = cmand.filter(|it| self.healed && !it.is_quorate()) else {
            return Ok(());
        };
        let reason = cmand.core.status(self.clock(node)).reason;
        if reason.contains("cmand.view is unusable") {
            self.member(node, |core, now, fx| core.accept_config(now, fx))?;
        } else if reason.contains("`reboot -nf`") && !reason.contains("start the other nodes") {
            self.press_reset(node, &reason);
        }
        Ok(())
    }
}
