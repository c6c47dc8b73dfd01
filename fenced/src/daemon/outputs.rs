// SPDX-License-Identifier: GPL-2.0-only
//! Carries out the core's outputs.

use std::hash::BuildHasher;
use std::hash::Hasher;
use std::hash::RandomState;
use std::time::Duration;

use cluster_rt::server::ClientId;
use cmand_client::Ended;
use cmand_client::Kept;
use cmand_client::Request;
use fence_agent::Course;
use fence_agent::Level;
use fence_agent::Purpose;
use fenced_core::Effect;
use fenced_core::NodeId;
use fenced_core::node::Input;
use fenced_core::node::Output;
use fenced_core::plugs;

use super::Daemon;
use super::DaemonError;
use crate::devices::Devices;
use crate::events;
use crate::monitor;
use crate::monitor::Monitor;
use crate::replies;
use crate::report;

impl Daemon {
    pub(super) async fn feed(&mut self, mut next: Option<Input>) -> Result<(), DaemonError> {
        while let Some(input) = next {
            let (mut outputs, mut checks_file) = (Vec::new(), false);
            let now = self.now();
            self.node.handle(now, input, &mut outputs);
            for output in outputs {
                // The file may have changed before cmand could report it, or have conflicted only
                // with the previous settings.
                checks_file |= matches!(&output, Output::Domain(it) if **it == Effect::Known)
                    || matches!(output, Output::Reconfigured);
                if let Some(request) = self.execute(output, now) {
                    self.cmand.0.send(&request).await?;
                }
            }
            self.power_on
                .forget_paid(|switch| self.node.debts().any(|owed| owed == switch));
            if checks_file {
                self.reload.look(&self.settings, self.agents.sender());
            }
            next = self.reload.news.take();
        }
        Ok(())
    }

    /// Returns the request to cmand, if the output needs one.
    fn execute(&mut self, output: Output, now: fenced_core::Instant) -> Option<Request> {
        let plan = &self.settings.plan;
        match output {
            Output::Domain(effect) => return self.execute_effect(*effect),
            Output::WatchEnded(all) => {
                let ended = Vec::from_iter(
                    all.into_iter()
                        .map(|(node, boot_id)| Ended { node, boot_id }),
                );
                return Some(Request::WatchEnded { ended });
            }
            Output::KeepOut(all) => {
                let nodes = Vec::from_iter(
                    all.into_iter()
                        .map(|(node, boot_id)| Kept { node, boot_id }),
                );
                return Some(Request::KeepOut { nodes });
            }
            Output::KeepListed(state) => {
                let (view, nodes) = (state.view, state.victims);
                return Some(Request::KeepListed { view, nodes });
            }
            Output::State {
                client,
                state,
                awaits_unfencing,
                stopping,
            } => {
                let state = fenced_client::State {
                    view: state.view,
                    victims: state.victims,
                    needs_cover: true,
                    stopping,
                    awaits_unfencing,
                };
                self.server
                    .event(ClientId(client), fenced_client::Event::State(state));
            }
            Output::Reply(caller, reply) => {
                let reply = replies::convert(reply, &self.settings);
                self.server.reply(ClientId(caller.client), caller.id, reply);
            }
            Output::Probe {
                number,
                client,
                node,
                boot_id,
            } => self.agents.probe(node, boot_id, ClientId(client), number),
            Output::Restore {
                number,
                node,
                method,
            } => self.agents.restore(number, plan.unfencing(node, method)),
            Output::Unfence(attempt) => {
                let calls = plan.unfencing_at_start(self.settings.domain.node);
                self.unfencing
                    .start(attempt, calls, self.agents.sender().clone());
            }
            Output::Storage(output) => self.execute_storage(output, now),
            Output::Power(output) => {
                self.power_on
                    .execute(output, &self.settings, self.agents.sender())
            }
            Output::Plug(output) => {
                if let plugs::Output::ReportOff(node) = output {
                    tracing::info!(%node, name = self.name(node), "the fence device reports off");
                }
                monitor::execute(
                    output,
                    plan,
                    &self.agents.cmand,
                    self.agents.sender().clone(),
                );
            }
            Output::EndWindow => {
                let nodes = Vec::new();
                self.agents
                    .cmand
                    .tell(Request::Maintenance { nodes, seconds: 0 });
            }
            Output::CancelUnfencing => self.unfencing.cancel(),
            Output::Save(state) => self.state_file.keep(state),
            Output::SaveTie(start) => self.tie_mark.keep(start),
            Output::SaveUnfencing(done) => self.unfencing.save(done),
            Output::Reconfigured => return self.activate_settings(),
            Output::Deferred(obstacle) => self.reload.log_deferral(obstacle),
            Output::SelfAccused(reason) => tracing::error!(%reason, "this node must be fenced"),
        }
        None
    }

    fn activate_settings(&mut self) -> Option<Request> {
        let (version, settings) = self.reload.take().expect("the core has them too");
        tracing::info!(version, "new configuration applied");
        settings.complain();
        self.monitor = Monitor::start(&settings.plan, settings.domain.node, self.agents.sender());
        self.power_on
            .retain_supplies(self.node.debts(), &self.settings.plan, &settings.plan);
        self.agents.set_watchdog(settings.watchdog.clone());
        self.devices = Devices::new(&settings.plan, settings.domain.node);
        let previous = std::mem::replace(&mut self.settings, *settings);
        if self.settings.storage.scheme != previous.storage.scheme {
            self.storage.reconfigure(&previous);
        }
        (self.settings.two_node && !previous.two_node).then_some(Request::WatchTies)
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "the rest is only logged")]
    fn execute_effect(&mut self, effect: Effect) -> Option<Request> {
        self.journal
            .record(&effect, self.node.domain(), &self.settings);
        events::record(&effect, &self.settings);
        let operations = &mut self.agents.operations;
        let log = |node, text| tracing::info!(%node, name = self.settings.name(node), "{text}");
        match effect {
            Effect::Send(message) => match message.encode() {
                Ok(payload) => return self.session.send(payload),
                Err(error) => tracing::error!(%error, "cannot encode a group message"),
            },
            Effect::TieBroken { tie, fencing } => return Some(Request::TieBroken { tie, fencing }),
            Effect::Fence {
                node,
                run,
                attempt,
                is_tie,
                ..
            } => self.start_operation(node, run, is_tie, attempt),
            Effect::Begin { node, run } => self.start_agent(node, run),
            Effect::Spare { node } if operations.cancel(Purpose::Tie, node) => {
                log(node, "tie ended: fencing operation cancelled")
            }
            Effect::Cleared { node, .. } if operations.cancel(Purpose::Victim, node) => {
                log(node, "fencing operation cancelled")
            }
            Effect::Abandon { node, run } if operations.remove(run).is_some() => log(
                node,
                "fencing operation cancelled, or taken over by another node",
            ),
            _ => {}
        }
        None
    }

    /// A node's methods as the next operation would try them.
    pub(super) fn usable_course(&self, purpose: Purpose, node: NodeId) -> Course {
        let mut course = self.settings.plan.course(purpose, node);
        let mut methods = Vec::from_iter(course.levels.iter().map(Level::for_core));
        self.node.arrange(self.now(), node, &mut methods);
        let levels = &mut course.levels;
        levels.sort_by_key(|level| {
            methods
                .iter()
                .position(|method| method.index == level.index)
        });
        for (level, method) in levels.iter_mut().zip(methods) {
            level.end = method.end;
        }
        course
    }

    fn start_operation(&mut self, node: NodeId, run: u64, is_tie: bool, attempt: u32) {
        let purpose = if is_tie {
            Purpose::Tie
        } else {
            Purpose::Victim
        };
        let mut course = self.usable_course(purpose, node);
        if self.node.is_renamed(node) {
            // These are the previous machine's methods. The operation would keep them after a
            // reload, when the core no longer refuses its agents.
            course.levels.clear();
        }
        // In a tie, the delay is part of the domain's timetable.
        let delay = match (purpose, attempt) {
            (Purpose::Victim, 1) => course.delay.at(RandomState::new().build_hasher().finish()),
            (Purpose::Victim | Purpose::Tie, _) => Duration::ZERO,
        };
        let (name, boot_id) = (self.name(node).to_owned(), self.node.domain().boot_of(node));
        self.agents
            .fence(purpose, (node, boot_id), name, run, (delay, course.levels));
    }

    fn start_agent(&mut self, node: NodeId, run: u64) {
        let Some((purpose, progress)) = self.agents.operations.release(run) else {
            return;
        };
        let (name, limit_s) = (self.settings.name(node), progress.limit.as_secs());
        let (method, device, action) = (&progress.method, &progress.device, progress.action);
        tracing::debug!(%node, name, run, method, device, %action, limit_s, "starting agent");
        // The domain announces all other attempts.
        if purpose == Purpose::Tie {
            let own = self.settings.domain.node;
            events::attempt(node, own, &report::doing(progress), &self.settings);
        }
    }
}
