// SPDX-License-Identifier: GPL-2.0-only
//! The runs of fence agents that the daemon has under way. They report to the daemon's loop;
//! dropping a run ends its agent.

mod candidate;
mod operation;
pub(crate) mod runner;

use std::collections::BTreeMap;
use std::path::Path;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::time::Instant;

use cluster_rt::config::Action;
use cluster_rt::server::ClientId;
use fence_agent::AgentCall;
use fence_agent::Level;
use fence_agent::Outcome;
use fence_agent::Progress;
use fence_agent::Purpose;
use fence_agent::Question;
use fenced_client::Answer;
use fenced_client::Finding;
use fenced_client::Tested;
use fenced_core::BootId;
use fenced_core::NodeId;
use fenced_core::node::Input;
use fenced_core::sequence::Done;
use tokio::sync::mpsc;
use tokio::sync::watch;
use watchdog_core::Terms;
use watchdog_core::protocol::DAEMON;

use crate::operations::Operations;
use crate::permit::Permit;
use crate::queries::Cmand;
use crate::queries::Probe;
use crate::settings::Settings;
use crate::watchdog::Watchdog;
use crate::watchdog::armed_terms;
use operation::Operation;
use runner::Runner;

/// Reports that may wait for the daemon's loop. Agents wait when it is full.
const REPORTS: usize = 64;

/// A report from the agents to the daemon's loop.
#[derive(Debug)]
pub(crate) enum Report {
    /// A run against a node wants to start an agent, and waits until it may.
    Begin {
        node: NodeId,
        run: u64,
        progress: Progress,
        permit: Permit,
    },
    /// A run against a node has ended: the method that succeeded, or why none did.
    Ended {
        node: NodeId,
        run: u64,
        result: Result<Done, String>,
    },
    /// An input for the core.
    Input(Input),
    /// A device has answered the periodic question for a node's status.
    Status {
        node: NodeId,
        device: String,
        outcome: Outcome,
        took_ms: u64,
    },
    /// A task needs the reservations of a node.
    Storage(NodeId, runner::Request),
    /// A device was asked whether it answers.
    Device {
        device: String,
        /// Seconds since the epoch.
        at: u64,
        /// The error of each address that failed, by its node if each has its own.
        failures: BTreeMap<Option<NodeId>, String>,
    },
    /// The result of an attempt to unfence this node.
    Unfenced(u64, Result<(), String>),
    /// The result of restoring another node's storage access, for the request with this number.
    Restored(u64, Result<(), String>),
    /// cmand was asked which watchdog terms a node has armed, for its plan.
    Planned {
        node: NodeId,
        requester: (ClientId, u64),
        armed: Option<Terms>,
    },
    /// The devices of a node were asked how it is.
    Tested {
        node: NodeId,
        /// The client that asked, and the number of the request.
        requester: (ClientId, u64),
        /// Or why that was given up.
        result: Result<Vec<Tested>, String>,
    },
    /// A candidate configuration was validated.
    Validated {
        /// The client that asked, and the number of the request.
        requester: (ClientId, u64),
        errors: Vec<Finding>,
    },
    /// The result of a liveness probe for a client's request.
    Probed {
        number: u64,
        client: ClientId,
        lives: Result<bool, String>,
    },
    /// Another configuration can be taken: its agents have given their metadata.
    Settings {
        /// Its `config_version`.
        version: u32,
        settings: Box<Settings>,
    },
}

/// The runs under way.
#[derive(Debug)]
pub(crate) struct Agents {
    sender: mpsc::Sender<Report>,
    receiver: mpsc::Receiver<Report>,
    pub(crate) cmand: Cmand,
    /// The socket of fenced-watchdog.
    holder: PathBuf,
    watchdog: Option<Arc<Watchdog>>,
    pub(crate) operations: Operations,
    /// Counts runs against nodes; an operator's device test gives way to the next run.
    begun: watch::Sender<u64>,
}

impl Agents {
    /// None under way. `socket` is that of any daemon on this node.
    pub(crate) fn new(cmand: Cmand, socket: &Path) -> Self {
        let (sender, receiver) = mpsc::channel(REPORTS);
        Self {
            sender,
            receiver,
            cmand,
            holder: socket.with_file_name(format!("{DAEMON}.sock")),
            watchdog: None,
            operations: Operations::default(),
            begun: watch::Sender::new(0),
        }
    }

    /// Sets the method of `[watchdog]` for later runs.
    pub(crate) fn set_watchdog(&mut self, watchdog: Option<Arc<Watchdog>>) {
        // A new instance would lose one more thread to a disk that hangs.
        let config = Watchdog::config;
        if self.watchdog.as_deref().map(config) != watchdog.as_deref().map(config) {
            self.watchdog = watchdog;
        }
    }

    /// Waits for the next report.
    pub(crate) async fn next(&mut self) -> Option<Report> {
        self.receiver.recv().await
    }

    /// Begins a run against a node after a delay. One against it for the same purpose that is under
    /// way is ended first: the domain begins another only when it no longer counts.
    pub(crate) fn fence(
        &mut self,
        purpose: Purpose,
        (node, boot_id): (NodeId, Option<BootId>),
        name: String,
        run: u64,
        (delay, levels): (Duration, Vec<Level>),
    ) {
        self.begun.send_modify(|count| *count += 1);
        let operation = Operation {
            victim: Probe {
                cmand: self.cmand.clone(),
                node,
                boot_id,
            },
            name,
            number: run,
            levels,
            watchdog: self.watchdog.clone(),
            reports: self.sender.clone(),
        };
        let task = tokio::spawn(async move {
            tokio::time::sleep(delay).await;
            let result = operation.run().await;
            // The daemon is gone when nobody receives this.
            let _ = operation
                .reports
                .send(Report::Ended { node, run, result })
                .await;
        });
        let task = task.abort_handle();
        self.operations.add(run, (purpose, node), delay, task);
    }

    /// Asks devices about a node, one after the other, for somebody who wants to know whether they
    /// would work. Many devices serve one login at a time, so that this is given up when a node is
    /// to be fenced.
    pub(crate) fn test(
        &self,
        (node, name): (NodeId, String),
        questions: Vec<Question>,
        requester: (ClientId, u64),
    ) {
        let (mut begun, sender) = (self.begun.subscribe(), self.sender.clone());
        let is_busy = !self.operations.is_empty();
        let (cmand, watchdog) = (self.cmand.clone(), self.watchdog.clone());
        let (daemon, holder) = (sender.clone(), self.holder.clone());
        let all = async move {
            let mut answers = test(
                questions,
                Runner {
                    daemon: &daemon,
                    node,
                },
            )
            .await;
            if let Some(watchdog) = watchdog {
                answers.push(watchdog.test(&cmand, holder, node, name).await);
            }
            answers
        };
        tokio::spawn(async move {
            let busy = async {
                if !is_busy {
                    // Without agents there is no sender, and nobody to tell.
                    let _ = begun.changed().await;
                }
            };
            let result = tokio::select! {
                biased;
                () = busy => Err("this node is fencing another node; try again later".to_owned()),
                answers = all => Ok(answers),
            };
            // The daemon is gone when nobody receives this.
            let _ = sender
                .send(Report::Tested {
                    node,
                    requester,
                    result,
                })
                .await;
        });
    }

    /// Finds the watchdog terms that a node has armed, for somebody who wants its plan.
    pub(crate) fn plan(&self, node: NodeId, requester: (ClientId, u64)) {
        let (cmand, sender) = (self.cmand.clone(), self.sender.clone());
        tokio::spawn(async move {
            let armed = armed_terms(&cmand, node).await;
            // The daemon is gone when nobody receives this.
            let _ = sender
                .send(Report::Planned {
                    node,
                    requester,
                    armed,
                })
                .await;
        });
    }

    /// Validates a candidate configuration.
    pub(crate) fn validate(
        &self,
        text: String,
        own: NodeId,
        scheme: Option<storage_core::Scheme>,
        requester: (ClientId, u64),
    ) {
        let (sender, active) = (self.sender.clone(), self.watchdog.clone());
        tokio::spawn(async move {
            let errors = candidate::errors(&text, own, active.as_deref(), scheme).await;
            // The daemon is gone when nobody receives this.
            let _ = sender.send(Report::Validated { requester, errors }).await;
        });
    }

    /// Checks whether a node is running, for a client's request.
    pub(crate) fn probe(
        &self,
        node: NodeId,
        boot_id: Option<BootId>,
        client: ClientId,
        number: u64,
    ) {
        let (cmand, sender) = (self.cmand.clone(), self.sender.clone());
        tokio::spawn(async move {
            let probe = Probe {
                cmand,
                node,
                boot_id,
            };
            let lives = probe.lives().await;
            // Sending fails only while the daemon exits.
            let _ = sender
                .send(Report::Probed {
                    number,
                    client,
                    lives,
                })
                .await;
        });
    }

    /// Restores another node's storage access, for the request with this number.
    pub(crate) fn restore(&self, number: u64, calls: Vec<AgentCall>) {
        let sender = self.sender.clone();
        tokio::spawn(async move {
            let result = if calls.is_empty() {
                Err("no configured agent can unfence it from this node".to_owned())
            } else {
                switch_on(&calls).await
            };
            // Sending fails only while the daemon exits.
            let _ = sender.send(Report::Restored(number, result)).await;
        });
    }

    /// The channel for reports, for callers that run their own agents.
    pub(crate) fn sender(&self) -> &mpsc::Sender<Report> {
        &self.sender
    }
}

/// Runs the action `on` of each call, in order.
///
/// # Errors
/// The error of the first device that failed.
pub(crate) async fn switch_on(calls: &[AgentCall]) -> Result<(), String> {
    for call in calls {
        if let Outcome::Failure(why) = fence_agent::run(call, Action::On).await {
            let (device, agent) = (&call.device, &call.agent);
            return Err(format!("device {device}: agent {agent}: on: {why}"));
        }
    }
    Ok(())
}

/// Asks devices; only with actions that their agents say they know, and that change nothing.
async fn test(questions: Vec<Question>, runner: Runner<'_>) -> Vec<Tested> {
    let mut answers = Vec::new();
    for Question {
        method,
        call,
        action,
    } in questions
    {
        let begun = Instant::now();
        let (answer, failure) = match action {
            None => (
                Answer::NotAsked,
                "the agent's metadata is unavailable, or lists neither status nor monitor"
                    .to_owned(),
            ),
            Some(action) => match (runner.test(&call, action).await, action) {
                (Outcome::Success, Action::Status) => (Answer::On, String::new()),
                (Outcome::Success, _) => (Answer::Answers, String::new()),
                (Outcome::Off, _) => (Answer::Off, String::new()),
                (Outcome::Failure(why), _) => (Answer::Failed, why),
            },
        };
        answers.push(Tested {
            method,
            device: call.device,
            agent: call.agent,
            action: action.map_or_else(String::new, |action| action.name().to_owned()),
            answer,
            failure,
            took_ms: u64::try_from(begun.elapsed().as_millis()).unwrap_or(u64::MAX),
        });
    }
    answers
}

#[cfg(test)]
mod tests;
