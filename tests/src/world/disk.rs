// SPDX-License-Identifier: GPL-2.0-only
//! The disk under cmand's state file: a write takes time, and is lost if the machine loses power or
//! cmand dies before it is synced.

use cmand_core::RememberedConfig;

use super::process::Who;
use super::{Event, World, trace};
use crate::truth::Violation;

impl World {
    /// cmand starts a write. The configuration digest is stored at once, because the simulator
    /// completes `Action::SyncState` without waiting for this write.
    pub(super) fn begin_write(&mut self, node: u32, view_floor: u64, config: RememberedConfig) {
        self.machine(node).memory.1 = config;
        if let Some((_, process)) = self.running(node, Who::Cmand) {
            let delay = self.random.within(0, self.plan.sync_ms);
            let synced = Event::Synced {
                node,
                process,
                view_floor,
            };
            self.after(delay, synced);
        }
    }

    pub(super) fn synced(
        &mut self,
        node: u32,
        process: u64,
        view_floor: u64,
    ) -> Result<(), Violation> {
        if self.running(node, Who::Cmand) != Some((Who::Cmand, process)) {
            trace!(self, "node {node}: the write of view {view_floor} is lost");
            return Ok(());
        }
        let stored = &mut self.machine(node).memory.0;
        *stored = view_floor.max(*stored);
        self.member(node, |core, now, fx| core.stored(now, Ok(view_floor), fx))?;
        Ok(())
    }
}
