// SPDX-License-Identifier: GPL-2.0-only
//! Runs of agents, between the domain that wants them and [`Agents`](crate::agent::Agents) that has
//! them: when one may begin, and what it came to.

use std::hash::BuildHasher;
use std::hash::Hasher;
use std::hash::RandomState;
use std::time::Duration;
use std::time::Instant;
use std::time::SystemTime;

use fence_agent::Purpose;
use fenced_client::Answer;
use fenced_client::Refusal;
use fenced_client::RefusalKind;
use fenced_client::Reply;
use fenced_client::Tested;
use fenced_core::Domain;
use fenced_core::Effect;
use fenced_core::NodeId;
use fenced_core::Wait;
use fenced_core::wire::Message;

use super::Daemon;
use super::DaemonError;
use crate::agent::Done;
use crate::agent::Report;
use crate::events;
use crate::report;
use crate::witness::WITNESS_LIMIT;

/// How long after its time limit an agent may still count as running: until it is ended with all it
/// started, cmand was asked whether the victim is silent, and the others have heard of the end.
const AFTER_LIMIT: Duration = WITNESS_LIMIT.saturating_add(Duration::from_secs(5));

impl Daemon {
    pub(super) fn fence(
        &mut self,
        purpose: Purpose,
        node: NodeId,
        run: u64,
        (first, attempt): (u32, u32),
    ) {
        let name = self.name(node).to_owned();
        let mut course = self.settings.plan.course(purpose, node, first);
        if self.reload.renamed.contains(&node) {
            // They are the methods of the node that had this id before.
            course.levels.clear();
        }
        let boot_id = self.domain.boot_of(node);
        // In a tie the delay is part of the domain's timetable.
        let delay = match (purpose, attempt) {
            (Purpose::Victim, 1) => course.delay.at(RandomState::new().build_hasher().finish()),
            (Purpose::Victim | Purpose::Tie, _) => Duration::ZERO,
        };
        self.note_step(node, Wait::Delay, delay);
        self.agents
            .fence(purpose, (node, boot_id), name, run, (delay, course));
    }

    /// All daemons know that an agent is about to start.
    pub(super) fn let_begin(&mut self, node: NodeId, run: u64) {
        let heard = Instant::now();
        let asked = self.asks.remove(&run);
        let Some((_, progress, leave)) = asked.filter(|(victim, ..)| *victim == node) else {
            return;
        };
        if !self.agents.is_against(node, run) {
            return;
        }
        let name = self.name(node);
        let (method, device, action) = (&progress.method, &progress.device, progress.action);
        let limit_s = progress.limit.as_secs();
        tracing::debug!(%node, name, run, method, device, %action, limit_s, "starting agent");
        let doing = format!("{name}: {}", report::doing(&progress));
        // The domain announces all other attempts.
        if self.domain.is_in_tie(node) {
            let own = self.settings.domain.node;
            events::attempt(node, own, &report::doing(&progress), &self.settings);
        }
        self.doing.insert(node, doing);
        self.note_step(node, Wait::Fencing, progress.limit);
        leave.give(heard);
    }

    pub(super) async fn handle_report(&mut self, report: Report) -> Result<(), DaemonError> {
        match report {
            Report::Ended { node, run, result } => {
                self.doing.remove(&node);
                self.handle_agent(node, run, result).await
            }
            Report::Begin {
                node,
                run,
                progress,
                leave,
            } => {
                let limit = progress.limit.saturating_add(AFTER_LIMIT).as_millis();
                let limit_ms = u64::try_from(limit).unwrap_or(u64::MAX);
                let doing = report::doing(&progress);
                let agents = &self.agents;
                self.asks
                    .retain(|run, (node, ..)| agents.is_against(*node, *run));
                self.asks.insert(run, (node, progress, leave));
                let now = self.now();
                let begin = |domain: &mut Domain, fx: &mut Vec<Effect>| {
                    domain.handle_begin(now, node, run, (limit_ms, doing), fx);
                };
                self.domain_step(begin).await
            }
            Report::Open { calls, .. } if !self.storage.awaits(&calls) => Ok(()),
            Report::Open { leave, .. } => {
                let number = self.next_request;
                self.next_request += 1;
                self.storage.announce(number, leave);
                self.send(&Message::Open { number }).await
            }
            Report::Storage { calls, .. } if !self.storage.awaits(&calls) => Ok(()),
            Report::Storage { result, .. } => {
                match result {
                    Ok(()) => {
                        self.storage.opened();
                        tracing::info!("this node is unfenced");
                    }
                    Err(why) => self.journal.record_unfencing_error(why),
                }
                Ok(())
            }
            Report::Unfenced {
                node,
                asker: (client, id),
                result,
            } => match result {
                Ok(()) => self.unfence(node, client, id).await,
                Err(why) => {
                    self.server.reply(
                        client,
                        id,
                        Err::<Reply, _>(report::still_cut_off(node, &why)),
                    );
                    Ok(())
                }
            },
            Report::Probed { request, lives } => {
                self.handle_probe(request, lives);
                Ok(())
            }
            Report::Device { device, at, result } => {
                self.handle_device(device, at, result);
                Ok(())
            }
            Report::Tested {
                node,
                asker: (client, id),
                result,
            } => {
                if let Ok(tests) = &result {
                    self.handle_tests(node, tests);
                }
                let busy = |why| Refusal::new(RefusalKind::Busy, why);
                let reply = result.map(Reply::Test).map_err(busy);
                self.server.reply(client, id, reply);
                Ok(())
            }
            Report::Planned { node, asker, armed } => {
                self.tell_plan(asker, node, armed);
                Ok(())
            }
            Report::Validated {
                asker: (client, id),
                errors,
            } => {
                self.server.reply(client, id, Ok(Reply::Validated(errors)));
                Ok(())
            }
            Report::Settings { version, settings } => {
                self.reload.prepared(version, settings);
                if let Some(obstacle) = self.reload.obstacle(&self.domain, &self.settings) {
                    tracing::warn!(
                        version,
                        "the new configuration is deferred until {obstacle}"
                    );
                }
                Ok(())
            }
            Report::Looked { node, asker, lives } => self.acknowledge(node, asker, &lives).await,
        }
    }

    /// An operator's test counts as a check.
    fn handle_tests(&mut self, node: NodeId, tests: &[Tested]) {
        self.failed_tests.record(node, tests);
        let at = cluster_rt::events::time_ms() / 1000;
        for test in tests.iter().filter(|it| it.answer != Answer::NotAsked) {
            self.handle_device(test.device.clone(), at, Ok(()));
        }
    }

    /// A watched device answered, or did not. Only a change is worth a line and an event.
    pub(super) fn handle_device(&mut self, name: String, at: u64, result: Result<(), String>) {
        let Some(known) = self.devices.get_mut(&name) else {
            return;
        };
        let result = result.and(self.failed_tests.check(&name));
        let was = (known.answers, known.at != 0);
        known.at = at;
        known.answers = result.is_ok();
        known.failure = result.err().unwrap_or_default();
        if was == (known.answers, true) {
            return;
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
        let event = fenced_client::Event::Device(known.clone());
        for client in &self.subscribers {
            self.server.event(*client, event.clone());
        }
    }

    pub(super) async fn handle_agent(
        &mut self,
        node: NodeId,
        run: u64,
        result: Result<Done, String>,
    ) -> Result<(), DaemonError> {
        self.journal.record_result(node, &result, &self.settings);
        if let Err(error) = &result
            && self.domain.is_in_tie(node)
        {
            events::failure(node, self.settings.domain.node, error, &self.settings);
        }
        let now = self.now();
        let at = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
        let at = at.map_or(0, |since| since.as_secs());
        let result = result.map(|done| done.success);
        self.domain_step(|domain, fx| domain.handle_agent(now, node, run, result, at, fx))
            .await
    }
}
