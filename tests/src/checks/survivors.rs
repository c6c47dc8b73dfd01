// SPDX-License-Identifier: GPL-2.0-only
//! One fault gets no healthy node reset, and the faulty one only once.

use crate::violation::Violation;
use crate::violation::broken;

#[derive(Default)]
pub(crate) struct Survivors {
    /// The nodes that must not be affected.
    pub(crate) healthy: Vec<u32>,
    resets: u32,
    /// The faulty node has booted after a device had accepted a request. That request hits the
    /// new boot, which is a new failure.
    is_overtaken: bool,
    /// The requests that fence devices have accepted. They cannot be recalled.
    pub(crate) pending_resets: u32,
    violation: Option<String>,
}

impl Survivors {
    pub(crate) fn note_power_off(&mut self, node: u32) {
        if self.healthy.contains(&node) {
            self.violation = Some(format!("one fault gets the healthy node {node} reset"));
        }
    }

    pub(crate) fn note_boot(&mut self) {
        self.is_overtaken |=
            !self.healthy.is_empty() && self.pending_resets > 0 && self.resets == 0;
    }

    pub(crate) fn note_agent(&mut self, victim: u32) {
        self.pending_resets -= 1;
        self.resets += u32::from(!self.healthy.is_empty());
        if self.resets > 1 + u32::from(self.is_overtaken) {
            self.violation = Some(format!("one fault gets node {victim} reset twice"));
        }
    }

    pub(crate) fn check(&mut self) -> Result<(), Violation> {
        self.violation.take().map_or(Ok(()), broken)
    }
}
