// SPDX-License-Identifier: GPL-2.0-only
//! The kind of cluster that a seed selects, and its configuration.

use std::ops::RangeInclusive;
use std::path::Path;

use crate::network::address;

pub(crate) const DETECTION_MS: u64 = 1500;
pub(crate) const WATCHDOG_TIMEOUT_S: u64 = 2;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Shape {
    pub(crate) nodes: u8,
    pub(crate) has_witness: bool,
    /// Watchdogs replace the power switch.
    pub(crate) has_watchdog: bool,
    /// They share a poison-pill disk.
    pub(crate) has_pill: bool,
}

impl Shape {
    pub(crate) fn of(seed: u64) -> Self {
        let (nodes, has_witness) = (2 + (seed % 4) as u8, seed & 4 != 0);
        let has_pill = seed & 24 == 24;
        Self {
            // A witness has no effect on an odd number of votes.
            nodes: nodes - nodes % 2 * u8::from(has_witness),
            has_witness,
            has_watchdog: seed & 8 != 0 && (nodes > 2 || has_witness || has_pill),
            has_pill,
        }
    }

    pub(crate) fn ids(self) -> RangeInclusive<u8> {
        1..=self.nodes
    }

    pub(crate) fn has_fence_race(self) -> bool {
        self.nodes == 2 && !self.has_witness
    }

    /// The configuration without the witness. `shared` has the key, the agent and the watchdog.
    pub(crate) fn config(self, shared: &Path) -> String {
        let (shared, two_node) = (shared.display(), self.has_fence_race());
        let mut text = format!(
            "[cluster]\nname = 'nemesis'\nkey_file = '{shared}/key'\n\
             detection_ms = {DETECTION_MS}\n[quorum]\ntwo_node = {two_node}\n"
        );
        for id in self.ids() {
            text += &format!(
                "[[node]]\nid = {id}\nname = 'n{id}'\naddress = '{}'\n",
                address(id)
            );
            if !self.has_watchdog {
                for (device, more) in [("faulty", ", faulty = true"), ("spare", "")] {
                    text += &format!("[[node.fence]]\nname = '{device}'\n");
                    text +=
                        &format!("devices = [ {{ device = '{device}', plug = '{id}'{more} }} ]\n");
                }
            }
        }
        text
    }

    /// The section for fencing. Two nodes may have a watchdog only once they have a witness.
    pub(crate) fn fencing(self, shared: &Path) -> String {
        let shared = shared.display();
        if self.has_watchdog {
            format!(
                "\n[watchdog]\ndevice = '{shared}/watchdog'\nallow_guest = true\n\
                 timeout_s = {WATCHDOG_TIMEOUT_S}\n"
            )
        } else {
            let device = |name| {
                format!(
                    "[[fence_device]]\nname = '{name}'\nagent = '{shared}/agent'\ntimeout_s = 5\n\
                     monitor_s = 10\nask_early = true\n"
                )
            };
            // The default would cover the timeouts of both methods.
            device("faulty") + &device("spare") + "[fence]\ntie_delay_ms = 8000\n"
        }
    }
}
