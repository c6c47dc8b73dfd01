// SPDX-License-Identifier: GPL-2.0-only
//! Turns the reports of background tasks into inputs of the core, or into replies.

use std::time::Duration;

use cluster_rt::server::ClientId;
use fence_agent::Outcome;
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
use fenced_core::power::Switch;
use fenced_core::sequence::Done;

use super::Daemon;
use super::DaemonError;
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
        for input in self.checks_in(&report) {
            self.feed(Some(Input::Plug(input))).await?;
        }
        Ok(self.input_of(report))
    }

    /// What a report says about the status of power methods.
    fn checks_in(&self, report: &Report) -> Vec<plugs::Input> {
        let mut checks = Vec::new();
        let mut add = |node: NodeId, device: &str, outcome: &Outcome, took_ms: u64| {
            for (method, calls) in self.settings.plan.supplies(node) {
                if calls.iter().any(|call| call.device == device) {
                    let switch = Switch {
                        node,
                        method: method.to_owned(),
                    };
                    checks.push(plugs::Input::Checked {
                        switch,
                        outcome: outcome.clone(),
                        took_ms,
                    });
                }
            }
        };
        if let Report::Status {
            node,
            device,
            outcome,
            took_ms,
        } = report
        {
            add(*node, device, outcome, *took_ms);
        } else if let Report::Tested {
            node,
            result: Ok(tests),
            ..
        } = report
        {
            for test in tests {
                let outcome = match test.answer {
                    Answer::On => Outcome::Success,
                    Answer::Off => Outcome::Off,
                    Answer::Failed => Outcome::Failure(test.failure.clone()),
                    Answer::Answers | Answer::NotAsked => continue,
                };
                add(*node, &test.device, &outcome, test.took_ms);
            }
        }
        checks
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
            Report::Input(input) => {
                self.log_plug(&input);
                return Some(input);
            }
            Report::Status { .. } => {}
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

    fn log_plug(&self, input: &Input) {
        let is_wrong = |switch: &Switch| self.node.wrong_plugs().any(|wrong| wrong == switch);
        if let Input::Plug(plugs::Input::Probed(switch @ Switch { node, method }, true)) = input
            && !is_wrong(switch)
        {
            tracing::error!(
                %node, name = self.name(*node), method,
                "the method reports off, but the node runs; it is not used until it reports on"
            );
        } else if let Input::Plug(plugs::Input::Read(switch @ Switch { node, method }, outcomes)) =
            input
            && is_wrong(switch)
            && outcomes.contains(&Outcome::Success)
        {
            tracing::info!(%node, name = self.name(*node), method, "the method is used again");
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
