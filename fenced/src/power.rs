// SPDX-License-Identifier: GPL-2.0-only
//! Runs the agents that switch fenced nodes on again, and stores which ones are still owed.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use cluster_rt::config::Action;
use cluster_rt::state_writer::StateWriter;
use fence_agent::AgentCall;
use fence_agent::Outcome;
use fence_agent::Plan;
use fenced_core::node;
use fenced_core::power::Input;
use fenced_core::power::Job;
use fenced_core::power::Output;
use fenced_core::power::Owed;
use fenced_core::power::Switch;
use tokio::sync::mpsc;
use tokio::task::AbortHandle;

use crate::agent::Report;
use crate::settings::Settings;

/// The name of the file in the state directory. It holds a JSON list of [`Owed`].
const FILE: &str = "fenced.off";

/// What a lost file means, for the log.
const COST: &str = "a fenced node may stay off if fenced exits before it has switched it on";
const REMEDY: &str = "run `fence_tool test` for each node, and switch on what is off";

#[derive(Debug)]
pub(crate) struct PowerOn {
    writer: StateWriter,
    /// The running jobs, by number.
    tasks: BTreeMap<u64, AbortHandle>,
    /// The supplies that are owed an `on`, but that a push has taken out of their method.
    removed: BTreeMap<Switch, Vec<AgentCall>>,
}

impl PowerOn {
    /// Also returns the debts of the previous daemon.
    pub(crate) fn open(directory: &Path) -> io::Result<(Self, Vec<Owed>)> {
        let path = directory.join(FILE);
        let saved = read(&path);
        let writer = match &saved {
            Ok(_) => StateWriter::start(path, COST)?,
            Err(error) => StateWriter::start_preserving(path, COST, &error.to_string(), REMEDY)?,
        };
        let power_on = Self {
            writer,
            tasks: BTreeMap::new(),
            removed: BTreeMap::new(),
        };
        Ok((power_on, saved.unwrap_or_default()))
    }

    /// Keeps the calls for these debts that the new plan lacks, unless their device is gone too.
    pub(crate) fn retain_supplies<'a>(
        &mut self,
        debts: impl Iterator<Item = &'a Switch>,
        old: &Plan,
        new: &Plan,
    ) {
        let mut removed = BTreeMap::new();
        for switch in debts {
            let current = new.power_on(switch.node, &switch.method);
            let mut calls = self.calls(switch, old);
            calls.retain(|call| !current.iter().any(|other| other.has_supply_of(call)));
            calls.retain(|call| {
                new.devices
                    .iter()
                    .any(|device| device.call.device == call.device)
            });
            removed.insert(switch.clone(), calls);
        }
        self.removed = removed;
    }

    /// Drops what was kept for debts that are paid.
    pub(crate) fn forget_paid(&mut self, is_owed: impl Fn(&Switch) -> bool) {
        self.removed.retain(|switch, _| is_owed(switch));
    }

    fn calls(&self, switch: &Switch, plan: &Plan) -> Vec<AgentCall> {
        let mut calls = plan.power_on(switch.node, &switch.method);
        calls.extend(self.removed.get(switch).into_iter().flatten().cloned());
        calls
    }

    pub(crate) fn execute(
        &mut self,
        output: Output,
        settings: &Settings,
        reports: &mpsc::Sender<Report>,
    ) {
        self.tasks.retain(|_, task| !task.is_finished());
        match output {
            Output::Start(job) => self.start(job, settings, reports.clone()),
            Output::Cancel(number) => {
                if let Some(task) = self.tasks.remove(&number) {
                    task.abort();
                }
            }
            Output::Save(owed) => match serde_json::to_vec(&owed) {
                Ok(text) => self.writer.keep(text),
                Err(error) => tracing::error!(%error, "cannot serialize {FILE}"),
            },
        }
    }

    fn start(&mut self, job: Job, settings: &Settings, reports: mpsc::Sender<Report>) {
        let node = job.switch.node;
        let name = settings.name_or_id(node);
        let mut calls = self.calls(&job.switch, &settings.plan);
        if calls.is_empty() {
            let method = &job.switch.method;
            tracing::warn!(%node, name, method, "the method was changed; check the power by hand");
        }
        // A node's only supply is on if the node runs, even if its device rejects the login.
        if job.is_node_running && calls.len() == 1 {
            calls.clear();
        }
        if job.only_reads {
            calls.retain(|call| settings.plan.has_status(call));
        }
        let number = job.number;
        let task = tokio::spawn(async move {
            let method = &job.switch.method;
            let action = if job.only_reads {
                Action::Status
            } else {
                Action::On
            };
            let ended = run_all(number, &calls, action).await;
            match &ended {
                Input::Ended(_, Ok(())) if !calls.is_empty() => {
                    tracing::info!(%node, name, method, "the power is on");
                }
                Input::Ended(_, Err(why)) if !job.only_reads => {
                    tracing::warn!(%node, name, method, why, "cannot switch the power on");
                }
                Input::Ended(..)
                | Input::StillOff(..)
                | Input::SwitchingOff(..)
                | Input::Off(_)
                | Input::FoundOff(_) => {}
            }
            // Sending fails only while the daemon exits.
            let _ = reports.send(Report::Input(node::Input::Power(ended))).await;
        });
        self.tasks.insert(number, task.abort_handle());
    }
}

impl Drop for PowerOn {
    fn drop(&mut self) {
        self.tasks.values().for_each(AbortHandle::abort);
    }
}

fn read(path: &Path) -> io::Result<Vec<Owed>> {
    match std::fs::read(path) {
        Ok(text) => Ok(serde_json::from_slice(&text)?),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

/// One failed device does not keep the others off: a node runs on one of its two supplies.
async fn run_all(job: u64, calls: &[AgentCall], action: Action) -> Input {
    let mut failures = Vec::new();
    let mut have_all_answered = true;
    for call in calls {
        let device = &call.device;
        match fence_agent::run(call, action).await {
            Outcome::Success => {}
            Outcome::Off if call.may_resume() => failures.push(format!(
                "device {device} reports off; the guest may be suspended, so discard any saved \
                 state before you start it"
            )),
            Outcome::Off => failures.push(format!("device {device} reports off")),
            Outcome::Failure(why) => {
                have_all_answered = false;
                failures.push(format!("device {device}: {action}: {why}"));
            }
        }
    }
    if failures.is_empty() {
        Input::Ended(job, Ok(()))
    } else if have_all_answered {
        Input::StillOff(job, failures.join("; "))
    } else {
        Input::Ended(job, Err(failures.join("; ")))
    }
}
