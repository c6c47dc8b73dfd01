// SPDX-License-Identifier: GPL-2.0-only
//! One node: the cores of cmand and groupd.

use std::collections::BTreeMap;

use cmand_core::{Instant, NodeId};
use groupd_core::GROUP;

use super::cmand::Cmand;
use super::daemon::Daemon;
use super::host::{self, DETECTION_MS, HOLD_MS};
use super::{World, require};
use crate::Violation;

#[derive(Debug)]
pub(super) struct Node {
    pub(super) cmand: Cmand,
    pub(super) daemon: Daemon,
    stalled_until: Instant,
    /// cmand answers no polls, which makes groupd withdraw although the view stays.
    unpolled_until: Instant,
    ran_at: Instant,
}

impl Node {
    pub(super) fn new(id: NodeId, world: &mut World) -> Self {
        Self {
            cmand: Cmand::new(id, GROUP, world),
            daemon: Daemon::new(id, host::cluster(world.count), world.now),
            stalled_until: world.now,
            unpolled_until: world.now,
            ran_at: world.now,
        }
    }

    pub(super) fn fail(&mut self, world: &mut World) {
        let (fault, until) = (
            world.random.below(6),
            world.now.after(world.random.below(4000)),
        );
        match fault {
            0 => self.cmand.stalled_until = until,
            1 => self.stalled_until = until,
            2 => self.unpolled_until = until.after(HOLD_MS.into()),
            3 => {}
            _ => self.cmand.restart(world),
        }
        if matches!(fault, 3 | 4) {
            self.cmand.replace_client(world.now);
            self.daemon = Daemon::new(self.cmand.id, host::cluster(world.count), world.now);
            [self.stalled_until, self.unpolled_until, self.ran_at] = [world.now; 3];
        }
    }

    pub(super) fn step(&mut self, has_load: bool, world: &mut World) -> Result<(), Violation> {
        let now = world.now;
        self.cmand.step(&mut self.daemon.host.messages, world)?;
        if now < self.stalled_until {
            return Ok(());
        }
        self.run_daemon(has_load, world)?;
        let may_be_quorate = now.since(self.cmand.ran_at) < DETECTION_MS.into()
            && now.since(self.cmand.quorate_at) <= (DETECTION_MS + HOLD_MS).into();
        require(
            may_be_quorate || !self.daemon.core.ring().is_quorate,
            "quorum expires in time",
        )
    }

    fn run_daemon(&mut self, has_load: bool, world: &mut World) -> Result<(), Violation> {
        let (now, daemon) = (world.now, &mut self.daemon);
        for event in std::mem::take(&mut self.cmand.events) {
            daemon.handle(now, event);
            if world.random.percent(50) {
                daemon.core.advance(now, &mut daemon.host);
            }
            daemon.check(&mut world.histories)?;
        }
        let polled_at = std::mem::replace(&mut self.ran_at, now);
        if self.cmand.ran_at == now && self.unpolled_until <= now {
            daemon
                .core
                .handle_poll(polled_at, BTreeMap::new(), &mut daemon.host);
        }
        if has_load && world.random.percent(5) {
            daemon.act(&mut world.random);
        }
        daemon.core.advance(now, &mut daemon.host);
        daemon.check(&mut world.histories)
    }
}
