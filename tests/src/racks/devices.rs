// SPDX-License-Identifier: GPL-2.0-only
//! The power devices of one machine. It runs while its controller and one of its PDUs are on.

use std::collections::BTreeSet;

use kit::Random;

use super::steps::Device;
use crate::env::machine::Machine;

/// How long a device takes, ms.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Speed {
    /// From the start of an agent until the device has its request.
    pub(crate) login_ms: u64,
    /// From then until the power changes.
    pub(crate) switch_ms: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Devices {
    /// Those that are switched off.
    pub(crate) off: BTreeSet<Device>,
    pub(crate) controller: Speed,
    pub(crate) pdus: Speed,
    /// The share of the calls that get no answer until the faults are healed, percent.
    pub(crate) lost_percent: u64,
    /// The controller does not answer.
    pub(crate) is_silent: bool,
    /// The machine has moved, so its controller always says "off" and switches nothing.
    pub(crate) has_moved: bool,
    /// A manager starts the machine again soon after its controller has switched it off.
    pub(crate) restarts: bool,
    /// A machine that crashes switches itself off, instead of hanging.
    pub(crate) halts: bool,
}

impl Devices {
    /// A call always fits into the timeout of 2 s.
    pub(super) fn draw(random: &mut Random) -> Self {
        let mut speed = || Speed {
            login_ms: random.pick(&[10, 10, 100, 900]).unwrap_or(10),
            switch_ms: random.pick(&[0, 100, 900]).unwrap_or(0),
        };
        Self {
            controller: speed(),
            pdus: speed(),
            lost_percent: random.pick(&[0, 0, 25]).unwrap_or(0),
            restarts: random.percent(20),
            halts: random.percent(70),
            ..Self::default()
        }
    }

    pub(super) fn speed(&self, device: Device) -> Speed {
        match device {
            Device::Controller => self.controller,
            Device::Left | Device::Right => self.pdus,
        }
    }

    pub(super) fn has_power(&self) -> bool {
        let has_feed = [Device::Left, Device::Right]
            .iter()
            .any(|feed| !self.off.contains(feed));
        has_feed && !self.off.contains(&Device::Controller)
    }

    pub(super) fn says_off(&self, device: Device, machine: &Machine) -> bool {
        let is_stopped = self.has_moved || !self.has_power() || self.halts && !machine.up;
        self.off.contains(&device) || device == Device::Controller && is_stopped
    }
}
