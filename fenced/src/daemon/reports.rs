// SPDX-License-Identifier: GPL-2.0-only
//! Turns the reports of background tasks into inputs of the core, or into replies.

use std::time::Duration;

use cluster_rt::server::ClientId;
use fence_agent::Purpose;
use fenced_client::Answer;
use fenced_client::Device;
use fenced_client::Event;
use fenced_client::Refusal;
use fenced_client::RefusalKind;
use fenced_client::Reply;
use fenced_core::NodeId;
use fenced_core::node::Input;
use fenced_core::plugs;
use fenced_core::plugs::Reading;
use fenced_core::power::Switch;

use super::Daemon;
use super::DaemonError;
use crate::agent::Done;
use crate::agent::Report;
use crate::events;
use crate::queries::QUERY_LIMIT;
use crate::report;

/// How long after its time limit an agent may still count as running: until it is ended with all it
/// started, cmand was asked whether the victim is silent, and the others have heard of the end.
const AFTER_LIMIT: Duration = QUERY_LIMIT.saturating_add(Duration::from_secs(5));

impl Daemon {
    pub(super) async fn handle_report(
        &mut self,
        report: Report,
    ) -> Result<Option<Input>, DaemonError> {
        for switch in self.said_off(&report) {
            self.feed(Some(Input::Plug(plugs::Input::SaidOff(switch))))
                .await?;
        }
        Ok(self.input_of(report))
    }

    /// The methods with a device that says "off" in this report.
    fn said_off(&self, report: &Report) -> Vec<Switch> {
        let mut off: Vec<(NodeId, &str)> = Vec::new();
        if let Report::Device {
            device, off: nodes, ..
        } = report
        {
            off.extend(nodes.iter().map(|node| (*node, device.as_str())));
        } else if let Report::Tested {
            node,
            result: Ok(tests),
            ..
        } = report
        {
            let tests = tests.iter().filter(|test| test.answer == Answer::Off);
            off.extend(tests.map(|test| (*node, test.device.as_str())));
        }
        let mut switches = Vec::new();
        for (node, device) in off {
            for (method, calls) in self.settings.plan.supplies(node) {
                if calls.iter().any(|call| call.device == device) {
                    let method = method.to_owned();
                    switches.push(Switch { node, method });
                }
            }
        }
        switches
    }

    fn input_of(&mut self, report: Report) -> Option<Input> {
        match report {
            Report::Begin {
                node,
                run,
                progress,
                permit,
            } => {
                let limit = progress.limit.saturating_add(AFTER_LIMIT).as_millis();
                let (limit_ms, step) = (
                    u64::try_from(limit).unwrap_or(u64::MAX),
                    report::doing(&progress),
                );
                self.agents.operations.hold(run, progress, permit);
                return Some(Input::AgentReady {
                    node,
                    run,
                    limit_ms,
                    step,
                });
            }
            Report::Ended { node, run, result } => {
                return Some(self.end_operation(node, run, result));
            }
            Report::Unfenced(attempt, result) => {
                let result = result.map_err(|why| self.journal.record_unfencing_error(why));
                return Some(Input::Unfenced(attempt, result.is_ok()));
            }
            Report::Storage(node, request) => return self.handle_storage_request(node, request),
            Report::Refuted(node, method) => return Some(Input::Refuted(node, method)),
            Report::Power(input) => return Some(Input::Power(input)),
            Report::Plug(input) => {
                self.log_plug(&input);
                return Some(Input::Plug(input));
            }
            Report::Restored(number, result) => return Some(Input::Restored(number, result)),
            Report::Probed {
                number,
                client,
                lives,
            } => {
                // The disconnect of an interrupted command may still be queued.
                return self
                    .server
                    .is_connected(client)
                    .then_some(Input::Probed(number, lives));
            }
            Report::Settings { version, settings } => {
                return self.reload.prepared(version, settings);
            }
            Report::Device {
                device,
                at,
                failures,
                ..
            } => {
                let changed = self.devices.record(&device, at, failures)?;
                self.publish_device(&changed);
            }
            Report::Tested {
                node,
                requester,
                result,
            } => {
                if let Ok(tests) = &result {
                    for changed in self.devices.record_tests(node, tests) {
                        self.publish_device(&changed);
                    }
                }
                let busy = |why| Refusal::new(RefusalKind::Busy, why);
                self.reply(requester, result.map(Reply::Test).map_err(busy));
            }
            Report::Planned {
                node,
                requester,
                armed,
            } => self.reply(requester, Ok(Reply::Plan(self.plan(node, armed)))),
            Report::Validated { requester, errors } => {
                self.reply(requester, Ok(Reply::Validated(errors)))
            }
        }
        None
    }

    fn log_plug(&self, input: &plugs::Input) {
        let plugs::Input::Checked(switch, reading) = input else {
            return;
        };
        let (node, name, method) = (switch.node, self.name(switch.node), &switch.method);
        let was_wrong = self.node.wrong_plugs().any(|wrong| wrong == switch);
        match reading {
            Reading::OffButRunning if !was_wrong => tracing::error!(
                %node, name, method,
                "the method reports off, but the node runs; it is not used until it reports on"
            ),
            Reading::On if was_wrong => {
                tracing::info!(%node, name, method, "the method is used again")
            }
            Reading::OffButRunning | Reading::On | Reading::Unknown => {}
        }
    }

    fn publish_device(&self, device: &Device) {
        for client in self.node.subscribers() {
            self.server
                .event(ClientId(client), Event::Device(device.clone()));
        }
    }

    fn end_operation(&mut self, node: NodeId, run: u64, result: Result<Done, String>) -> Input {
        self.journal.record_result(node, &result, &self.settings);
        if let (Some(Purpose::Tie), Err(error)) = (self.agents.operations.remove(run), &result) {
            events::failure(node, self.settings.domain.node, error, &self.settings);
        }
        Input::Fenced {
            node,
            run,
            result: result.map(|done| done.success),
            at: cluster_rt::events::time_ms() / 1000,
        }
    }
}
