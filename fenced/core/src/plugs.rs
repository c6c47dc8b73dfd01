// SPDX-License-Identifier: GPL-2.0-only
//! Finds the power methods whose devices say "off" for a node that runs.
//!
//! That happens with a wrong plug, or when a guest has moved to another host. Such a method would
//! succeed at once, and in a network partition nothing would show that the node still writes. So it
//! is not used until a device says "on".
//!
//! An "off" in a device's periodic check only raises a suspicion: the node may be down, or run on
//! its second supply. A [`Check`] then asks all devices of the method, and afterwards the node.
//!
//! A suspended guest is "off" too. If a method has found it so, and somebody resumes it, the method
//! is refuted although its plug is right. It gets one more try when a device says "on".
//!
//! Each daemon asks for itself, so none of this is replicated.

use std::collections::BTreeMap;

use crate::BootId;
use crate::Domain;
use crate::Instant;
use crate::power::Switch;

/// The pause between two checks of a method.
pub const RECHECK_MS: u64 = 30_000;

/// Asks all power devices of a method for their status, and then whether the node answers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Check {
    /// The method.
    pub switch: Switch,
    /// The boot that ran before the devices were asked. A later one would prove nothing.
    pub boot: Option<BootId>,
}

/// The result of a [`Check`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reading {
    /// A device says "on", or the method has none that can be asked.
    On,
    /// All devices say "off", and the node has answered afterwards.
    OffButRunning,
    /// A device has failed, or the node may be off.
    Unknown,
}

/// What the agents report.
#[derive(Debug, Clone)]
pub enum Input {
    /// A device of this method has said "off" in a periodic check or a test.
    SaidOff(Switch),
    /// The method with this index has succeeded, and has found a device off already.
    FoundOff(Switch, u32),
    /// The result of the method's [`Check`].
    Checked(Switch, Reading),
}

/// What speaks against a method.
#[derive(Debug, Default)]
struct Doubt {
    is_suspect: bool,
    is_wrong: bool,
    /// The method's index, and the boot for which it has succeeded without switching.
    found_off: Option<(u32, BootId)>,
    is_being_checked: bool,
    not_before: Instant,
}

impl Doubt {
    /// The index of the method, if the boot that it found off has returned.
    fn refuted_index(&self, switch: &Switch, domain: &Domain) -> Option<u32> {
        let (index, boot) = self.found_off?;
        let has_returned =
            domain.boot_of(switch.node) == Some(boot) && domain.is_refuted(switch.node, index);
        has_returned.then_some(index)
    }

    fn due(&self, switch: &Switch, domain: &Domain) -> Option<Instant> {
        let is_member = domain.member_boot(switch.node).is_some();
        let has_question = self.is_wrong
            || self.is_suspect && is_member
            || self.refuted_index(switch, domain).is_some();
        (has_question && !self.is_being_checked).then_some(self.not_before)
    }
}

/// The methods that this daemon has doubts about.
#[derive(Debug, Default)]
pub(crate) struct Plugs(BTreeMap<Switch, Doubt>);

impl Plugs {
    pub(crate) fn handle(&mut self, now: Instant, input: Input, domain: &mut Domain) {
        match input {
            Input::SaidOff(switch) => self.0.entry(switch).or_default().is_suspect = true,
            Input::FoundOff(switch, index) => {
                let boot = domain.boot_of(switch.node);
                self.0.entry(switch).or_default().found_off = boot.map(|boot| (index, boot));
            }
            Input::Checked(switch, reading) => self.finish(now, &switch, reading, domain),
        }
    }

    fn finish(&mut self, now: Instant, switch: &Switch, reading: Reading, domain: &mut Domain) {
        let Some(doubt) = self.0.get_mut(switch) else {
            return;
        };
        doubt.is_being_checked = false;
        doubt.not_before = now.after(RECHECK_MS);
        match reading {
            Reading::On => {
                doubt.is_suspect = false;
                doubt.is_wrong = false;
                doubt.not_before = now;
                if let Some(index) = doubt.refuted_index(switch, domain) {
                    domain.allow_method(switch.node, index);
                    doubt.found_off = None;
                }
            }
            Reading::OffButRunning => doubt.is_wrong = true,
            Reading::Unknown => {}
        }
    }

    /// A new configuration may have corrected a plug, and has its own indexes.
    pub(crate) fn note_reconfigured(&mut self, now: Instant) {
        for doubt in self.0.values_mut() {
            doubt.found_off = None;
            doubt.not_before = now;
        }
    }

    /// Starts the checks that are due.
    pub(crate) fn poll(&mut self, now: Instant, domain: &Domain) -> Vec<Check> {
        let mut checks = Vec::new();
        for (switch, doubt) in &mut self.0 {
            if doubt.due(switch, domain).is_some_and(|due| due <= now) {
                doubt.is_being_checked = true;
                checks.push(Check {
                    switch: switch.clone(),
                    boot: domain.member_boot(switch.node),
                });
            }
        }
        checks
    }

    pub(crate) fn next_timeout(&self, domain: &Domain) -> Option<Instant> {
        let dues = self
            .0
            .iter()
            .filter_map(|(switch, doubt)| doubt.due(switch, domain));
        dues.min()
    }

    /// The methods that must not be used.
    pub(crate) fn wrong(&self) -> impl Iterator<Item = &Switch> {
        let wrong = self.0.iter().filter(|(_, doubt)| doubt.is_wrong);
        wrong.map(|(switch, _)| switch)
    }
}
