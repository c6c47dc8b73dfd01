// SPDX-License-Identifier: GPL-2.0-only
//! Asks fence devices whether they answer, and what they say about the nodes.

use std::collections::BTreeMap;
use std::time::Instant;

use cluster_rt::config::Action;
use fence_agent::AgentCall;
use fence_agent::Check;
use fence_agent::Device;
use fence_agent::Outcome;
use fence_agent::Plan;
use fenced_core::NodeId;
use fenced_core::node::Input;
use fenced_core::plugs;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::agent::Report;
use crate::queries::Cmand;
use crate::queries::Probe;
use crate::watchdog::elapsed_ms;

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
    let mut checks = device.checks(own);
    tokio::time::sleep(device.delay).await;
    loop {
        let failures = check_device(&mut checks, device.action, &reports).await;
        let report = Report::Device {
            device: device.call.device.clone(),
            at: cluster_rt::events::time_ms() / 1000,
            failures,
        };
        if reports.send(report).await.is_err() {
            return;
        }
        tokio::time::sleep(interval).await;
    }
}

/// Returns the errors, by node. An address gets no second call after a failure, because a wrong
/// password for each node would lock the account. The failed call goes last in the next round, so
/// that one wrong plug does not hide the others.
async fn check_device(
    checks: &mut [Check],
    action: Action,
    reports: &mpsc::Sender<Report>,
) -> BTreeMap<Option<NodeId>, String> {
    let mut failures = BTreeMap::new();
    let mut failed: Vec<AgentCall> = Vec::new();
    for Check { subject, call } in &*checks {
        if failed.iter().any(|other| other.place() == call.place()) {
            continue;
        }
        let begun = Instant::now();
        let outcome = fence_agent::run(call, action).await;
        let node = subject.as_ref().map(|(node, _)| *node);
        if let Outcome::Failure(why) = &outcome {
            let about = subject.as_ref().map(|(_, name)| format!("for {name}: "));
            failures.insert(node, about.unwrap_or_default() + why);
            failed.push(call.clone());
        }
        if let Some(node) = node.filter(|_| action == Action::Status) {
            let (device, took_ms) = (call.device.clone(), elapsed_ms(begun));
            // Sending fails only while the daemon exits.
            let _ = reports
                .send(Report::Status {
                    node,
                    device,
                    outcome,
                    took_ms,
                })
                .await;
        }
    }
    checks.sort_by_key(|check| failed.contains(&check.call));
    failures
}

/// Carries out what the core wants to know about a method, or has found out.
pub(crate) fn execute(
    output: plugs::Output,
    plan: &Plan,
    cmand: &Cmand,
    reports: mpsc::Sender<Report>,
) {
    // Sending fails only while the daemon exits.
    let report = async move |input| drop(reports.send(Report::Input(Input::Plug(input))).await);
    match output {
        plugs::Output::Read(switch) => {
            let calls = plan.supplies(switch.node).remove(switch.method.as_str());
            tokio::spawn(async move {
                let mut outcomes = Vec::new();
                for call in calls.unwrap_or_default() {
                    outcomes.push(fence_agent::run(&call, Action::Status).await);
                }
                tracing::debug!(?switch, ?outcomes, "power status");
                report(plugs::Input::Read(switch, outcomes)).await;
            });
        }
        plugs::Output::Probe(switch, boot) => {
            let probe = Probe {
                cmand: cmand.clone(),
                node: switch.node,
                boot_id: Some(boot),
            };
            tokio::spawn(async move {
                let is_alive = probe.lives().await == Ok(true);
                report(plugs::Input::Probed(switch, is_alive)).await;
            });
        }
        plugs::Output::ReportOff(node) => cmand.tell(cmand_client::Request::ReportedOff { node }),
    }
}
