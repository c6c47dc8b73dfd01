// SPDX-License-Identifier: GPL-2.0-only
//! The runs of fence agents that the daemon has under way. They report to the daemon's loop;
//! dropping a run ends its agent.

mod candidate;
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
use fence_agent::Course;
use fence_agent::End;
use fence_agent::Fenced;
use fence_agent::Outcome;
use fence_agent::Progress;
use fence_agent::Purpose;
use fence_agent::Question;
use fenced_client::Answer;
use fenced_client::Finding;
use fenced_client::Tested;
use fenced_core::BootId;
use fenced_core::NodeId;
use fenced_core::Success;
use fenced_core::plugs;
use fenced_core::power;
use fenced_core::power::Switch;
use fenced_core::victim::CutOff;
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
use runner::Runner;

/// Reports that may wait for the daemon's loop. Agents wait when it is full.
const REPORTS: usize = 64;

const REFUTED: &str = "the agent reported success, but the node still answers heartbeats; check \
                       that the plug belongs to the node";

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
    /// A node still runs after its power method with this index has reported success.
    Refuted(NodeId, u32),
    /// An agent switches power.
    Power(power::Input),
    /// A power method has said something about a node.
    Plug(plugs::Input),
    /// A task needs the reservations of a node.
    Storage(NodeId, runner::Request),
    /// A device was asked whether it answers.
    Device {
        device: String,
        /// Seconds since the epoch.
        at: u64,
        /// The error of each address that failed, by its node if each has its own.
        failures: BTreeMap<Option<NodeId>, String>,
        /// The nodes for which it says "off".
        off: Vec<NodeId>,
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

/// The method that fenced a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Done {
    /// Name of the method in the configuration.
    pub(crate) name: String,
    /// The result for the domain.
    pub(crate) success: Success,
    /// The errors of the methods tried before, which are worth a look before those are needed
    /// again.
    pub(crate) failures: Vec<String>,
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
        (delay, course): (Duration, Course),
    ) {
        self.begun.send_modify(|count| *count += 1);
        let probe = Probe {
            cmand: self.cmand.clone(),
            node,
            boot_id,
        };
        let (sender, watchdog) = (self.sender.clone(), self.watchdog.clone());
        let task = tokio::spawn(async move {
            tokio::time::sleep(delay).await;
            let permit = |progress| permit(sender.clone(), (node, run), progress);
            let result = fence(&name, &course, &probe, watchdog.as_deref(), &sender, permit).await;
            // The daemon is gone when nobody receives this.
            let _ = sender.send(Report::Ended { node, run, result }).await;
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

    /// Ends any maintenance window.
    pub(crate) fn end_maintenance(&self) {
        let (cmand, nodes) = (self.cmand.clone(), Vec::new());
        let request = cmand_client::Request::Maintenance { nodes, seconds: 0 };
        tokio::spawn(async move { cmand.ask(request).await });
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

/// Asks the daemon whether a run may start an agent, and waits.
async fn permit(
    sender: mpsc::Sender<Report>,
    (node, run): (NodeId, u64),
    progress: Progress,
) -> Result<(), String> {
    loop {
        let (permit, waiter) = Permit::new();
        let begin = Report::Begin {
            node,
            run,
            progress: progress.clone(),
            permit,
        };
        let is_heard = sender.send(begin).await.is_ok();
        match waiter.wait().await {
            Some(true) if is_heard => return Ok(()),
            Some(_) => {}
            None => return Err("another fence daemon has taken over".to_owned()),
        }
    }
}

/// Tries the methods in their order until one succeeds and the node has stopped. The error says
/// what each of them said.
async fn fence<F>(
    node: &str,
    course: &Course,
    probe: &Probe,
    watchdog: Option<&Watchdog>,
    reports: &mpsc::Sender<Report>,
    permit: impl Fn(Progress) -> F,
) -> Result<Done, String>
where
    F: Future<Output = Result<(), String>>,
{
    if course.levels.is_empty() {
        return Err(format!(
            "no fence method is configured for {node}; add [[node.fence]] to cluster.toml, or \
             make sure that the node is off and run `fence_tool ack` for it"
        ));
    }
    let mut failures = Vec::new();
    let runner = Runner {
        daemon: reports,
        node: probe.node,
    };
    for level in &course.levels {
        let name = &level.name;
        let end = match level.end {
            Ok(end) => end,
            Err(why) => {
                failures.push(format!("method {name}: {why}"));
                continue;
            }
        };
        let switch = Switch {
            node: probe.node,
            method: name.clone(),
        };
        // Sending fails only while the daemon exits.
        let report = async |report| drop(reports.send(report).await);
        let leave = async |progress: Progress| {
            let cut = progress.cut;
            permit(progress).await?;
            if let Some(cut) = cut {
                let input = power::Input::SwitchingOff(switch.clone(), cut);
                report(Report::Power(input)).await;
            }
            Ok(())
        };
        let mut result = match watchdog.filter(|_| level.watchdog.is_some()) {
            Some(watchdog) => {
                let mut level = level.clone();
                let armed = armed_terms(&probe.cmand, probe.node).await;
                level.watchdog = armed.or(level.watchdog);
                watchdog
                    .fence(node, probe, permit(watchdog.progress(&level)))
                    .await
                    .map(|()| Fenced::default())
            }
            None => {
                level
                    .run(node, leave, |call, action| runner.fence(call, action))
                    .await
            }
        };
        if let (Ok(fenced), End::Boot) = (result.clone(), end) {
            if fenced.found_off {
                let input = plugs::Input::FoundOff(switch.clone(), level.index);
                report(Report::Plug(input)).await;
            }
            let lives = probe.lives().await;
            if lives == Ok(true) && level.watchdog.is_none() {
                report(Report::Refuted(probe.node, level.index)).await;
            }
            // This also restores the power of a machine behind a wrong plug.
            if level.power_on().next().is_some() {
                let input = match fenced.found_off {
                    true => power::Input::FoundOff(switch.clone()),
                    false => power::Input::Off(switch.clone()),
                };
                report(Report::Power(input)).await;
            }
            result = match lives {
                Ok(true) => Err(REFUTED.to_owned()),
                Ok(false) => Ok(fenced),
                Err(why) => Err(why),
            };
        }
        match result {
            Ok(_) => {
                let name = name.clone();
                let success = success(level.index, end);
                return Ok(Done {
                    name,
                    success,
                    failures,
                });
            }
            Err(why) => {
                crate::events::method_failure(probe.node, node, name, &why);
                failures.push(format!("method {name}: {why}"));
            }
        }
    }
    Err(failures.join("; "))
}

/// The domain's record of a method that succeeded.
fn success(method: u32, end: End) -> Success {
    let cut_off = match end {
        End::Boot => None,
        End::CutOff {
            unfences_at_start: true,
        } => Some(CutOff::Unfenced),
        End::CutOff {
            unfences_at_start: false,
        } => Some(CutOff::Fenced),
    };
    Success { method, cut_off }
}

#[cfg(test)]
mod tests;
