// SPDX-License-Identifier: GPL-2.0-only
//! The latest results of the fence devices' checks.

use std::collections::BTreeMap;

use fence_agent::Plan;
use fenced_client::Answer;
use fenced_client::Device;
use fenced_client::Tested;
use fenced_core::NodeId;

use crate::events;
use crate::failed_tests::FailedTests;
use crate::report;

#[derive(Debug)]
pub(crate) struct Devices {
    by_name: BTreeMap<String, Device>,
    failed_tests: FailedTests,
}

impl Devices {
    pub(crate) fn new(plan: &Plan) -> Self {
        Self {
            by_name: report::devices(plan),
            failed_tests: FailedTests::default(),
        }
    }

    pub(crate) fn all(&self) -> Vec<Device> {
        self.by_name.values().cloned().collect()
    }

    /// An operator's test counts as a check. Returns the devices whose state has changed.
    pub(crate) fn record_tests(&mut self, node: NodeId, tests: &[Tested]) -> Vec<Device> {
        self.failed_tests.record(node, tests);
        let at = cluster_rt::events::time_ms() / 1000;
        let asked = tests.iter().filter(|it| it.answer != Answer::NotAsked);
        Vec::from_iter(asked.filter_map(|test| self.record(&test.device, at, Ok(()))))
    }

    /// Records a check. Logs and returns the device if its state has changed.
    pub(crate) fn record(
        &mut self,
        name: &str,
        at: u64,
        result: Result<(), String>,
    ) -> Option<Device> {
        let known = self.by_name.get_mut(name)?;
        let result = result.and(self.failed_tests.check(name));
        let was = (known.answers, known.at != 0);
        known.at = at;
        known.answers = result.is_ok();
        known.failure = result.err().unwrap_or_default();
        if was == (known.answers, true) {
            return None;
        }
        if was.1 || !known.answers {
            events::device(known);
        }
        if known.answers {
            tracing::info!(device = name, "fence device responds");
        } else {
            tracing::error!(
                device = name,
                why = known.failure,
                "fence device does not respond; check the device and its options"
            );
        }
        Some(known.clone())
    }
}
