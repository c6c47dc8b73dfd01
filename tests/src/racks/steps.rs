// SPDX-License-Identifier: GPL-2.0-only
//! The events of a rack.

use std::collections::VecDeque;

use fenced_core::power::{Job, Switch};
use fenced_core::{Outcome, plugs};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Device {
    Controller,
    Left,
    Right,
}

/// A node, and the process of its fenced.
pub(crate) type Daemon = (u32, u64);

/// The part of fenced that waits for an agent or a probe.
#[derive(Debug, Clone)]
pub(crate) enum Owner {
    Operation(u64),
    Job(u64),
    Read(Switch),
    Probe(Switch),
    Monitor { switch: Switch, began_ms: u64 },
}

/// Something that fenced's shell does.
#[derive(Debug)]
pub(crate) enum Step {
    Ask(plugs::Output),
    Pay(Job),
    /// The periodic check.
    Monitor,
    Answer(Owner, Vec<Outcome>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    Status,
    Off,
    On,
}

/// One agent for each of several devices, one after the other.
#[derive(Debug)]
pub(crate) struct Call {
    pub(super) daemon: Daemon,
    pub(super) owner: Owner,
    pub(super) victim: u32,
    pub(super) action: Action,
    /// The devices that have not answered yet.
    pub(super) devices: VecDeque<Device>,
    pub(super) timeout_ms: u64,
    pub(super) outcomes: Vec<Outcome>,
}

/// An event in a rack.
#[derive(Debug)]
pub(crate) enum DeviceStep {
    /// The next device of a call gets its request.
    Request(Box<Call>),
    /// A device switches a machine, even if the sender is dead.
    Switch {
        victim: u32,
        device: Device,
        is_on: bool,
    },
    /// The operator looks at a device that was switched off.
    Inspect(u32, Device),
    /// cmand answers the probe with this number.
    Probed(u64, bool),
}
