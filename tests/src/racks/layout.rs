// SPDX-License-Identifier: GPL-2.0-only
//! The fence methods that each node of a rack has.

use std::collections::BTreeMap;

use fenced_core::NodeId;
use fenced_core::plugs::Readable;
use fenced_core::power::Switch;
use fenced_core::sequence::{End, Method, Role, Step};
use kit::Random;

use super::steps::Device;

/// A method's name, and its devices.
pub(crate) type Wiring = (&'static str, &'static [Device]);

pub(crate) const CONTROLLER: Wiring = ("controller", &[Device::Controller]);
pub(crate) const PDUS: Wiring = ("pdus", &[Device::Left, Device::Right]);

/// The fence configuration.
#[derive(Debug, Clone)]
pub(crate) struct Layout {
    pub(crate) methods: Vec<Wiring>,
    /// The timeout of every device.
    pub(crate) timeout_ms: u64,
    /// The interval of the periodic check.
    pub(crate) monitor_ms: u64,
}

impl Layout {
    pub(crate) fn draw(random: &mut Random) -> Self {
        let all: [&[Wiring]; 3] = [&[CONTROLLER], &[CONTROLLER, PDUS], &[PDUS]];
        Self {
            methods: all[random.index(all.len())].to_vec(),
            timeout_ms: 2_000,
            monitor_ms: 10_000,
        }
    }

    pub(super) fn devices(&self, method: &str) -> &'static [Device] {
        let wiring = self.methods.iter().find(|(name, _)| *name == method);
        wiring.map_or(&[], |(_, devices)| devices)
    }

    /// The steps of a method, as fenced plans them for agents that know off, on and status.
    pub(super) fn steps(devices: &[Device], confirms: bool) -> Vec<(Role, Device)> {
        let for_each_device = |role| devices.iter().map(move |device| (role, *device));
        let reads = for_each_device(Role::Confirm)
            .rev()
            .filter(|_| confirms && devices.len() > 1);
        for_each_device(Role::PowerOff)
            .chain(reads)
            .chain(for_each_device(Role::PowerOn))
            .collect()
    }

    pub(super) fn for_core(&self, confirms: bool) -> Vec<Method> {
        let step = |(role, device)| Step {
            role,
            timeout_ms: self.timeout_ms,
            label: format!("{device:?}"),
        };
        let method = |(index, (name, devices)): (u32, &Wiring)| Method {
            index,
            name: (*name).to_owned(),
            end: Ok(End::Boot),
            steps: Self::steps(devices, confirms)
                .into_iter()
                .map(step)
                .collect(),
            attempts: 1,
            timeout_ms: None,
            may_resume: false,
            confirms_all_supplies: true,
            is_watchdog: false,
        };
        (0..).zip(&self.methods).map(method).collect()
    }

    /// The longest time of one pass through all methods.
    pub(crate) fn attempt_ms(&self) -> u64 {
        let steps = self
            .methods
            .iter()
            .flat_map(|(_, devices)| Self::steps(devices, true));
        steps.filter(|(role, _)| !role.is_after()).count() as u64 * self.timeout_ms
    }
}

/// The methods of all nodes. Each node's first one has `ask_early`.
pub(crate) fn readable(nodes: u32, layout: Option<&Layout>) -> BTreeMap<Switch, Readable> {
    let mut readable = BTreeMap::new();
    let methods = layout.iter().flat_map(|layout| &layout.methods);
    for (index, (name, _)) in (0..).zip(methods) {
        for node in (1..=nodes).map(NodeId) {
            let switch = Switch {
                node,
                method: (*name).to_owned(),
            };
            readable.insert(
                switch,
                Readable {
                    index,
                    asks_early: index == 0,
                    target: String::new(),
                },
            );
        }
    }
    readable
}
