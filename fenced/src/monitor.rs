// SPDX-License-Identifier: GPL-2.0-only
//! Asks fence devices while nobody is being fenced: whether they answer, and what they say about
//! the nodes.

use std::collections::BTreeMap;

use cluster_rt::config::Action;
use fence_agent::AgentCall;
use fence_agent::Device;
use fence_agent::Outcome;
use fence_agent::Plan;
use fenced_core::NodeId;
use fenced_core::plugs;
use fenced_core::plugs::Reading;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::agent::Report;
use crate::queries::Cmand;
use crate::queries::Probe;

/// The periodic checks of a plan's devices. Dropping it ends them.
#[derive(Debug)]
pub(crate) struct Monitor {
    _tasks: JoinSet<()>,
}

impl Monitor {
    pub(crate) fn start(plan: &Plan, own: NodeId, reports: &mpsc::Sender<Report>) -> Self {
        let mut tasks = JoinSet::new();
        for device in plan
            .devices
            .iter()
            .filter(|device| !device.call.is_reservation())
        {
            tasks.spawn(watch(device.clone(), own, reports.clone()));
        }
        Self { _tasks: tasks }
    }
}

async fn watch(device: Device, own: NodeId, reports: mpsc::Sender<Report>) {
    let Some(interval) = device.interval else {
        return;
    };
    tokio::time::sleep(device.delay).await;
    while reports.send(check_device(&device, own).await).await.is_ok() {
        tokio::time::sleep(interval).await;
    }
}

async fn check_device(device: &Device, own: NodeId) -> Report {
    let mut failures = BTreeMap::new();
    let mut off = Vec::new();
    for check in device.checks(own) {
        match fence_agent::run(&check.call, device.action).await {
            Outcome::Success => {}
            Outcome::Off => off.extend(check.node()),
            Outcome::Failure(why) => {
                let about = check
                    .subject
                    .as_ref()
                    .map(|(_, name)| format!("for {name}: "));
                failures.insert(check.node(), about.unwrap_or_default() + &why);
            }
        }
    }
    Report::Device {
        device: device.call.device.clone(),
        at: cluster_rt::events::time_ms() / 1000,
        failures,
        off,
    }
}

/// Starts the check of a method that is in doubt.
pub(crate) fn check_plug(
    check: plugs::Check,
    plan: &Plan,
    cmand: &Cmand,
    reports: mpsc::Sender<Report>,
) {
    let plugs::Check { switch, boot } = check;
    let calls = plan.supplies(switch.node).remove(switch.method.as_str());
    let probe = Probe {
        cmand: cmand.clone(),
        node: switch.node,
        boot_id: boot,
    };
    tokio::spawn(async move {
        let reading = match calls {
            Some(calls) => read(&calls, &probe).await,
            None => Reading::On,
        };
        let checked = plugs::Input::Checked(switch, reading);
        // Sending fails only while the daemon exits.
        let _ = reports.send(Report::Plug(checked)).await;
    });
}

async fn read(calls: &[AgentCall], probe: &Probe) -> Reading {
    let mut are_all_off = true;
    for call in calls {
        match fence_agent::run(call, Action::Status).await {
            Outcome::Success => return Reading::On,
            Outcome::Off => {}
            Outcome::Failure(_) => are_all_off = false,
        }
    }
    if are_all_off && probe.boot_id.is_some() && probe.lives().await == Ok(true) {
        Reading::OffButRunning
    } else {
        Reading::Unknown
    }
}
