// SPDX-License-Identifier: GPL-2.0-only
//! Carries out the tasks of one fencing operation, which the core's [`Sequence`] chooses.

use std::sync::Arc;
use std::time::Duration;
use std::time::Instant;

use fence_agent::Level;
use fence_agent::Outcome;
use fence_agent::Progress;
use fence_agent::Step;
use fenced_core::sequence::Done;
use fenced_core::sequence::Notice;
use fenced_core::sequence::Position;
use fenced_core::sequence::Sequence;
use fenced_core::sequence::Task;
use tokio::sync::mpsc;

use super::Report;
use super::runner::Runner;
use crate::permit::Permit;
use crate::queries::Probe;
use crate::watchdog::Watchdog;
use crate::watchdog::armed_terms;
use crate::watchdog::elapsed_ms;

/// One fencing operation.
#[derive(Debug)]
pub(super) struct Operation {
    pub(super) victim: Probe,
    /// The victim's name.
    pub(super) name: String,
    pub(super) number: u64,
    /// The victim's methods, in the order in which they are tried.
    pub(super) levels: Vec<Level>,
    pub(super) watchdog: Option<Arc<Watchdog>>,
    pub(super) reports: mpsc::Sender<Report>,
}

impl Operation {
    /// Tries the methods until one succeeds and the node has stopped.
    pub(super) async fn run(&self) -> Result<Done, String> {
        if self.levels.is_empty() {
            return Err(format!(
                "no fence method is configured for {}; add [[node.fence]] to cluster.toml, or \
                 make sure that the node is off and run `fence_tool ack` for it",
                self.name
            ));
        }
        let methods = self.levels.iter().map(Level::for_core).collect();
        let mut sequence = Sequence::new(self.victim.node, methods);
        let (begun, mut outcome) = (Instant::now(), Outcome::Success);
        loop {
            let (notices, task) =
                sequence.advance(fenced_core::Instant(elapsed_ms(begun)), outcome);
            for notice in notices {
                self.pass_on(notice).await;
            }
            let result = match task {
                Task::Announce { at, limit_ms } => self.announce_step(at, limit_ms).await,
                Task::Run { at, timeout_ms } => Ok(self.run_step(at, timeout_ms).await),
                Task::Watchdog(index) => self.run_watchdog(index).await,
                Task::Probe => self.probe().await,
                Task::Pause(pause_ms) => {
                    tokio::time::sleep(Duration::from_millis(pause_ms)).await;
                    Ok(Outcome::Success)
                }
                Task::Finish(result) => return result,
            };
            outcome = result.unwrap_or_else(Outcome::Failure);
        }
    }

    async fn pass_on(&self, notice: Notice) {
        let (node, name) = (self.victim.node, &self.name);
        match notice {
            // Sending fails only while the daemon exits.
            Notice::Input(input) => drop(self.reports.send(Report::Input(input)).await),
            Notice::MethodFailed(method, why) => {
                crate::events::method_failure(node, name, &method, &why)
            }
            Notice::NotRestored(why) => tracing::warn!(
                %node, name, why,
                "the node is fenced, but a device was not switched on again; switch it on by hand"
            ),
        }
    }

    fn level(&self, index: u32) -> &Level {
        let level = self.levels.iter().find(|level| level.index == index);
        level.expect("the methods are made of the levels")
    }

    fn step(&self, at: Position) -> &Step {
        let step = self.level(at.method).used_steps().nth(at.step);
        step.expect("the methods are made of the levels")
    }

    async fn announce_step(&self, at: Position, limit_ms: u64) -> Result<Outcome, String> {
        let step = self.step(at);
        let progress = Progress {
            method: self.level(at.method).name.clone(),
            device: step.call.device.clone(),
            action: step.action,
            limit: Duration::from_millis(limit_ms),
        };
        self.announce(progress).await?;
        Ok(Outcome::Success)
    }

    /// Asks the daemon whether an agent may start, and waits.
    async fn announce(&self, progress: Progress) -> Result<(), String> {
        loop {
            let (permit, waiter) = Permit::new();
            let begin = Report::Begin {
                node: self.victim.node,
                run: self.number,
                progress: progress.clone(),
                permit,
            };
            let is_heard = self.reports.send(begin).await.is_ok();
            match waiter.wait().await {
                Some(true) if is_heard => return Ok(()),
                Some(_) => {}
                None => return Err("another fence daemon has taken over".to_owned()),
            }
        }
    }

    async fn run_step(&self, at: Position, timeout_ms: u64) -> Outcome {
        let (node, Step { call, action, .. }) = (self.victim.node, self.step(at));
        let mut limited = call.clone();
        limited.timeout = Duration::from_millis(timeout_ms);
        let runner = Runner {
            daemon: &self.reports,
            node,
        };
        let begun = Instant::now();
        let outcome = runner.fence(limited, *action).await;
        let (device, agent, ms) = (&call.device, &call.agent, elapsed_ms(begun));
        tracing::debug!(%node, device, agent, %action, ms, ?outcome, "agent exited");
        outcome
    }

    async fn run_watchdog(&self, index: u32) -> Result<Outcome, String> {
        let watchdog = self
            .watchdog
            .as_ref()
            .ok_or("[watchdog] is not configured")?;
        let mut level = self.level(index).clone();
        let armed = armed_terms(&self.victim.cmand, self.victim.node).await;
        level.watchdog = armed.or(level.watchdog);
        self.announce(watchdog.progress(&level)).await?;
        watchdog.fence(&self.name, &self.victim).await?;
        Ok(Outcome::Success)
    }

    async fn probe(&self) -> Result<Outcome, String> {
        let is_alive = self.victim.lives().await?;
        Ok(if is_alive {
            Outcome::Success
        } else {
            Outcome::Off
        })
    }
}
