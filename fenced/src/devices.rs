// SPDX-License-Identifier: GPL-2.0-only
//! The latest results of the fence devices' checks.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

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
    addresses: BTreeMap<String, Addresses>,
    failed_tests: FailedTests,
}

/// The addresses of a device that are not known to answer. Each is given by its node, or by `None`
/// if all nodes share it.
#[derive(Debug, Default)]
struct Addresses {
    untested: BTreeSet<Option<NodeId>>,
    failures: BTreeMap<Option<NodeId>, String>,
}

impl Devices {
    pub(crate) fn new(plan: &Plan, own: NodeId) -> Self {
        let addresses = plan.devices.iter().map(|device| {
            let untested = device
                .checks(own)
                .into_iter()
                .map(|check| check.node())
                .collect();
            (
                device.call.device.clone(),
                Addresses {
                    untested,
                    ..Addresses::default()
                },
            )
        });
        Self {
            addresses: addresses.collect(),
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
        Vec::from_iter(asked.filter_map(|test| {
            let addresses = self.addresses.get_mut(&test.device)?;
            for address in [None, Some(node)] {
                addresses.untested.remove(&address);
                addresses.failures.remove(&address);
            }
            self.update(&test.device, at)
        }))
    }

    /// Records a check of all of a device's addresses. Returns the device if its state has changed.
    pub(crate) fn record(
        &mut self,
        name: &str,
        at: u64,
        failures: BTreeMap<Option<NodeId>, String>,
    ) -> Option<Device> {
        *self.addresses.get_mut(name)? = Addresses {
            failures,
            ..Addresses::default()
        };
        self.update(name, at)
    }

    fn update(&mut self, name: &str, at: u64) -> Option<Device> {
        let (known, addresses) = (self.by_name.get_mut(name)?, self.addresses.get(name)?);
        let failure = addresses.failures.values().next().cloned();
        let result = failure.map_or_else(|| self.failed_tests.check(name), Err);
        if result.is_ok() && !addresses.untested.is_empty() {
            (known.at, known.failure) = (0, String::new());
            return None;
        }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_test_of_one_controller_says_nothing_about_another() {
        let node = |id| {
            format!(
                "[[node]]\nid = {id}\nname = 'n{id}'\naddress = '192.0.2.{id}'\n\
                 fence = [{{ name = 'm', devices = [{{ device = 'bmc', ip = 'b{id}' }}] }}]\n"
            )
        };
        let head = "[cluster]\nname = 'a'\n[[fence_device]]\nname = 'bmc'\nagent = 'fence_x'\n";
        let config =
            cluster_rt::config::parse(&(head.to_owned() + &[1, 2, 3].map(node).concat())).unwrap();
        let mut devices = Devices::new(&Plan::of_checker(&config), NodeId(1));
        let pass = |devices: &mut Devices, id| {
            let [method, device, agent, action, failure] =
                ["m", "bmc", "fence_x", "status", ""].map(String::from);
            devices.record_tests(
                NodeId(id),
                &[Tested {
                    method,
                    device,
                    agent,
                    action,
                    answer: Answer::On,
                    failure,
                    took_ms: 0,
                }],
            );
            let device = devices.all().remove(0);
            (device.at != 0).then_some(device.answers)
        };
        assert_eq!([2, 3].map(|id| pass(&mut devices, id)), [None, Some(true)]);
        devices.record("bmc", 1, [(Some(NodeId(3)), "dead".to_owned())].into());
        assert_eq!(
            [2, 3].map(|id| pass(&mut devices, id)),
            [Some(false), Some(true)]
        );
    }
}
