// SPDX-License-Identifier: GPL-2.0-only
//! The service thread: routes requests, signals and the core's notices to the parts in `service/`.
//!
//! A client receives everything in the core's order. Replies and events share one queue, which
//! group messages bypass only while it is empty.

mod disk_check;
mod executor;
mod fencing;
mod file_check;
mod file_thread;
mod groups;
mod health;
mod heuristics;
mod incidents;
mod journal;
mod peers;
mod ports;
mod programs;
mod status;
mod subscribers;
mod supervisor;
mod timeline;
mod token_socket;
mod validator;
mod witness;

use std::collections::VecDeque;
use std::time::Duration;

use cluster_rt::config::Config;
use cluster_rt::log::Log;
use cluster_rt::notify::Manager;
use cluster_rt::notify::State;
use cluster_rt::realtime;
use cluster_rt::server::Framing;
use cluster_rt::server::Input;
use cluster_rt::server::Peer;
use cluster_rt::server::Server;
use cluster_rt::signals::Blocked;
use cluster_rt::signals::Signals;
use cmand_client::Event;
use cmand_client::Refusal;
use cmand_client::Reply;
use cmand_client::Request;
use cmand_client::WitnessState;
use cmand_client::health::Health;
use cmand_client::health::Topic;
use cmand_core::Effect;
use cmand_core::NodeId;
use cmand_core::RequestError;
use cmand_core::Status;
use cmand_core::changes;
use cmand_core::changes::Action;
use cmand_core::changes::Changes;
use cmand_core::seal::Secret;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::Instant;

use self::disk_check::DiskCheck;
use self::executor::Executor;
use self::file_check::FileCheck;
use self::incidents::Incidents;
use self::peers::Peers;
use crate::args::Args;
use crate::clock::clock;
use crate::commands::Caller;
use crate::commands::Command;
use crate::commands::Commands;
use crate::convert;
use crate::error::Error;
use crate::hangs::KeepAlives;
use crate::kernel::Finding;
use crate::memory::Memory;
use crate::notices::Notice;
use crate::notices::Notices;
use crate::notices::Posted;
use fencing::Fencing;
use groups::Groups;
use journal::Journal;
use ports::Ports;
use programs::Programs;
use status::JoinTimes;
use subscribers::Subscribers;
use supervisor::Supervisor;
use timeline::Timelines;
use witness::Witness;

/// The others must agree to a leave within this many detection times.
const LEAVE_DETECTIONS: u32 = 5;

/// Notices and requests that are handled before signals and timers are polled again.
const MORE: usize = 64;

/// How long an exit waits for the kernel thread to report a clean leave.
const FAREWELL_LIMIT: Duration = Duration::from_secs(1);

/// The resources that the service needs.
pub(crate) struct Setup<'a> {
    pub(crate) args: &'a Args,
    pub(crate) me: NodeId,
    pub(crate) log: &'a Log,
    pub(crate) memory: Memory,
    pub(crate) manager: Manager,
    /// `None` without a service manager.
    pub(crate) keep_alives: Option<KeepAlives>,
    /// Closed when the kernel thread exits.
    pub(crate) findings: UnboundedReceiver<Finding>,
    pub(crate) watchdog: tokio::sync::watch::Receiver<crate::watchdog::Condition>,
}

struct Service<'a> {
    setup: Setup<'a>,
    ports: Ports,
    subscribers: Subscribers,
    groups: Groups,
    supervisor: Supervisor,
    programs: Programs,
    fencing: Fencing,
    join_times: JoinTimes,
    journal: Journal,
    timelines: Timelines,
    peers: Peers,
    disk_check: DiskCheck,
    file_check: FileCheck,
    incidents: Incidents,
    witness: Witness,
    changes: Changes<Config>,
    executor: Executor,
    /// The notices that wait for a file task; see [`Self::must_wait`].
    held: VecDeque<Posted>,
    /// The leave that a client asked for, until the core has answered.
    leave_asked: Option<Caller>,
    /// Set while this node is leaving.
    leave_deadline: Option<Instant>,
    /// A [`Command::Turn`] is unanswered.
    is_turning: bool,
    is_done: bool,
}

/// Serves until the node has left.
pub(crate) async fn run(
    mut setup: Setup<'_>,
    changes: Changes<Config>,
    blocked: Blocked,
    start: impl FnOnce(Notices) -> Result<Commands, Error>,
) -> Result<(), Error> {
    let server = Server::bind_with(&setup.args.socket, cmand_client::binary::decode_send)?;
    let (sender, mut notices) = Notices::new(server.bypass());
    let core = start(sender)?;
    let peers = Peers::new(setup.me, &setup.args.socket);
    // After the last thread has started. On a busy node, messages would otherwise wait here.
    realtime::enter_below();
    let mut signals = blocked.listen().map_err(|source| Error::System {
        what: "cannot set up signal handling",
        source,
    })?;
    // Even without an address or an armed watchdog: clients are served, a start timeout would kill
    // the daemon, and a failed start would cancel the units that require this one.
    setup.manager.tell(State::Ready);
    let mut service = Service {
        executor: Executor::new(setup.args, setup.me),
        timelines: Timelines::new(setup.me, &setup.args.socket),
        peers,
        disk_check: DiskCheck::new(),
        file_check: FileCheck::new(setup.me, setup.args),
        incidents: Incidents::default(),
        programs: Programs::new(setup.me, &setup.args.socket),
        supervisor: Supervisor::new(setup.keep_alives.take()),
        setup,
        ports: Ports { server, core },
        subscribers: Subscribers::default(),
        groups: Groups::new(),
        fencing: Fencing::default(),
        join_times: JoinTimes::default(),
        journal: Journal::default(),
        witness: Witness::default(),
        changes,
        held: VecDeque::new(),
        leave_asked: None,
        leave_deadline: None,
        is_turning: false,
        is_done: false,
    };
    let result = service.serve(&mut notices, &mut signals).await;
    drop(service.programs);
    let (mut setup, ports) = (service.setup, service.ports);
    setup.manager.tell(State::Stopping);
    ports.server.shutdown().await;
    // This stops the membership thread and then the kernel thread, which first withdraws the death
    // notices if the node has left.
    drop(ports.core);
    let ended = async { while setup.findings.recv().await.is_some() {} };
    let _ = tokio::time::timeout(FAREWELL_LIMIT, ended).await;
    result
}

async fn sleep_until(deadline: Option<Instant>) {
    match deadline {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}

impl Service<'_> {
    async fn serve(
        &mut self,
        notices: &mut UnboundedReceiver<Posted>,
        signals: &mut Signals,
    ) -> Result<(), Error> {
        self.follow_config();
        self.run_changes()?;
        let mut handled = 0;
        while !self.is_done {
            self.ports.core.wake()?;
            // Queued output is written before more is added, or clients would fall too far behind.
            // After a single message the next wait does that, and a yield would poll once more.
            if handled >= MORE {
                handled = 0;
                tokio::task::yield_now().await;
            }
            self.handle_next(notices, signals).await?;
            // Group messages come in bursts, and a wait costs more than a message.
            while handled < MORE && !self.is_done {
                handled += 1;
                if let Ok(notice) = notices.try_recv() {
                    self.handle_notice(notice)?;
                } else if let Some(input) = self.ports.server.try_next() {
                    self.handle_input(input)?;
                } else {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Waits for one input, and handles it.
    async fn handle_next(
        &mut self,
        notices: &mut UnboundedReceiver<Posted>,
        signals: &mut Signals,
    ) -> Result<(), Error> {
        let timeout_ms = self.changes.next_timeout().map(|at| at.since(clock()));
        let timeout_ms = timeout_ms.filter(|_| !self.executor.is_busy());
        let timeout = timeout_ms.map(|ms| Instant::now() + Duration::from_millis(ms));
        tokio::select! {
            // The keep-alive must not starve under load, and notices precede new requests.
            biased;
            () = self.setup.manager.due(), if !self.is_turning => self.start_turn(),
            () = sleep_until(self.supervisor.check_at()) => {
                self.supervisor.check(&self.ports, self.config().cluster.detection_ms);
                self.start_turn();
            }
            notice = notices.recv() => self.handle_notice(notice.ok_or(Error::EngineGone)?)?,
            signal = signals.told_to_end() => self.handle_signal(signal)?,
            () = sleep_until(self.leave_deadline) => {
                let reason = self.subscribers.why_inquorate().unwrap_or("the agreement timed out");
                return Err(Error::NotLeft(reason.to_owned()));
            }
            command = self.witness.next() => self.ports.core.put(command),
            input = self.ports.server.next() => self.handle_input(input)?,
            Some(found) = self.setup.findings.recv() => self.ports.core.put(Command::Kernel(found)),
            outcome = self.executor.next() => self.resume_changes(outcome)?,
            () = sleep_until(timeout) => self.executor.put(executor::Input::Timeout),
            () = sleep_until(Some(self.groups.ping_at())) => {
                let answer_ms = self.config().cluster.answer_ms;
                self.groups.ping(&self.ports, &self.subscribers, answer_ms);
            }
            Some(account) = self.timelines.next() => self.ports.core.put(Command::Tell(account)),
            Some(warnings) = self.peers.next() => self.ports.core.put(Command::Tell(warnings)),
            () = sleep_until(Some(self.disk_check.due())) => {
                self.disk_check.start(&self.setup.memory);
            }
            () = self.file_check.due() => {
                let active = self.changes.active();
                self.file_check.start(&active.settings, &active.text, &self.changes.key().0);
            }
            Some(it) = self.programs.next() => self.programs.handle_request(&self.ports.core, it),
        }
        self.run_changes()
    }

    /// A keep-alive first makes a round trip, to show that both threads are responsive.
    fn start_turn(&mut self) {
        if !self.is_turning {
            self.is_turning = true;
            self.ports.core.put(Command::Turn);
        }
    }

    fn config(&self) -> &Config {
        &self.changes.active().settings
    }

    /// Applies the settings of the witness and of fencing that the core needs.
    fn follow_config(&mut self) {
        let config = &self.changes.active().settings;
        self.witness.follow(config, self.changes.key());
        let priorities = convert::fence_priorities(config);
        self.ports.core.put(Command::Priorities(priorities));
        let is_complete = convert::has_startup_fencing(config);
        self.ports.core.put(Command::StartupFencing(is_complete));
    }

    /// Executes the actions of [`Changes`]. This must follow each of its inputs.
    fn run_changes(&mut self) -> Result<(), Error> {
        while let Some(action) = self.executor.next_action(&mut self.changes, &self.ports) {
            self.ports.core.wake()?;
            if let Action::Report(event) = &action {
                journal::record_change(event, self.changes.active().version);
            }
            if let Action::Report(changes::Event::ConfigActivated(_)) = action {
                let version = self.changes.active().version;
                self.subscribers
                    .publish(&self.ports, &Event::Config { version });
                self.groups.restart_pings();
                self.follow_config();
            } else if let Action::Call(changes::CoreCall::TakeKey(_)) = action {
                self.follow_config();
            }
            let (ports, active, memory) = (&self.ports, self.changes.active(), &self.setup.memory);
            if let Some(outcome) = self.executor.execute(action, active, ports, memory) {
                self.changes.handle_outcome(clock(), outcome);
            }
        }
        Ok(())
    }

    /// Leaves, unless a local client is in a group. That client would fail in its group, and a node
    /// with lockspaces would be fenced.
    fn handle_signal(&mut self, signal: &str) -> Result<(), Error> {
        if self.leave_deadline.is_some() {
            return Err(Error::NotLeft("received a second stop signal".to_owned()));
        }
        for (group, client) in self.groups.owners() {
            tracing::warn!(
                signal,
                group,
                client = self.subscribers.name(*client),
                "refusing to stop: a client is still in a group; stop that client first"
            );
        }
        if self.groups.owners().is_empty() {
            tracing::info!(signal, "leaving the cluster");
            self.start_leave_timer();
            let leave = Request::Leave { force: true };
            self.ports.core.put(Command::Request(None, leave));
        }
        Ok(())
    }

    fn start_leave_timer(&mut self) {
        let detection = Duration::from_millis(self.config().cluster.detection_ms.into());
        let deadline = Instant::now() + detection * LEAVE_DETECTIONS;
        self.leave_deadline.get_or_insert(deadline);
    }

    fn handle_input(&mut self, input: Input<Request>) -> Result<(), Error> {
        match input {
            Input::Request {
                client,
                peer,
                id,
                request,
            } => {
                let caller = Caller { client, id };
                if let Err(refusal) = self.handle_request(caller, peer, request) {
                    self.ports.reply(caller, Err(refusal));
                }
            }
            Input::Gone { client } => {
                let name = self.subscribers.name(client);
                self.groups.handle_gone(&self.ports, client, name);
                self.fencing.handle_gone(&self.ports, client);
                self.executor.handle_gone(client);
                self.supervisor.remove(client);
                self.subscribers.remove(client);
            }
        }
        self.run_changes()
    }

    fn handle_request(
        &mut self,
        caller: Caller,
        peer: Peer,
        request: Request,
    ) -> Result<(), Refusal> {
        if !request.is_public() {
            peer.require_privileged()?;
        }
        let (ports, active) = (&self.ports, self.changes.active());
        match request {
            Request::Status
            | Request::Nodes
            | Request::Health
            | Request::RoundTrips
            | Request::AcceptConfig
            | Request::Maintenance { .. }
            | Request::PillLease { .. } => {
                ports.forward(caller, request);
            }
            Request::KeepOut { .. } | Request::ReportedOff { .. } | Request::Unblock => {
                ports.accept(caller, request)
            }
            Request::Timeline => {
                let timeline = self.timelines.timeline().map(Box::new);
                ports.reply(caller, Ok(Reply::Timeline(timeline)));
            }
            Request::Dump => ports.reply(caller, Ok(Reply::Dump(self.setup.log.dump()))),
            Request::Config => ports.reply(caller, Ok(Reply::Config(active.text.clone()))),
            Request::Subscribe { client, answers } => {
                ports.done(caller);
                if answers {
                    self.groups.enable_pings(caller.client);
                    self.supervisor.add(caller.client, &client, peer);
                }
                self.subscribers.add(ports, caller.client, client);
            }
            Request::WatchRemnant => {
                ports.done(caller);
                self.subscribers.watch_remnant(ports, caller.client);
            }
            Request::Pong => {
                ports.done(caller);
                ports.core.put(Command::ClientAnswered(caller.client));
                self.supervisor.note_answer(caller.client);
            }
            Request::Binary => {
                ports.done(caller);
                ports.server.set_framing(caller.client, Framing::Binary);
            }
            Request::GroupJoin { ref group } | Request::GroupJoinStateless { ref group } => {
                self.groups.join(caller, group, &self.subscribers)?;
                self.groups
                    .note_running(self.subscribers.name(caller.client));
                ports.forward(caller, request);
            }
            Request::GroupLeave { ref group } | Request::GroupSend { ref group, .. } => {
                self.groups.check_owner(caller, group)?;
                ports.forward(caller, request);
            }
            Request::Probe { node, boot_id } => {
                let token = self.fencing.probe(caller, node, &active.settings)?;
                ports.core.put(Command::Probe(caller, token, node, boot_id));
            }
            Request::WatchEnded { .. } => {
                self.fencing.watch_boots(caller.client);
                ports.accept(caller, request);
            }
            Request::KeepListed { ref nodes, .. } => {
                self.executor.put(executor::Input::Victims(nodes.clone()));
                ports.accept(caller, request);
            }
            Request::WatchExpelled => {
                ports.done(caller);
                self.fencing.watch_expelled(caller.client);
            }
            Request::WatchLate => {
                ports.done(caller);
                self.fencing.watch_late(caller.client);
            }
            Request::WatchTies => {
                ports.done(caller);
                self.fencing.watch_ties(ports, caller.client);
            }
            Request::TieBroken { .. } => {
                self.fencing.check_tie_watcher(caller.client)?;
                ports.accept(caller, request);
            }
            Request::PushConfig { text } => self.executor.put(executor::Input::Push(caller, text)),
            Request::ImposeConfig { text } => {
                self.executor.put(executor::Input::Impose(caller, text))
            }
            Request::RotateKey { key } => {
                let key = Secret(key.0);
                self.executor.put(executor::Input::Rotate(caller, key));
            }
            Request::Leave { .. } => {
                self.leave_asked = Some(caller);
                ports.forward(caller, request);
            }
        }
        Ok(())
    }

    fn resume_changes(&mut self, outcome: Option<changes::Outcome<Config>>) -> Result<(), Error> {
        if let Some(outcome) = outcome {
            self.changes.handle_outcome(clock(), outcome);
        }
        self.run_changes()?;
        std::mem::take(&mut self.held)
            .into_iter()
            .try_for_each(|it| self.handle_notice(it))
    }

    /// Clients read the configuration when they get a view, so a view and the exit wait for a file
    /// task. Later notices keep their order, except those that concern no subscriber.
    fn must_wait(&self, notice: &Notice) -> bool {
        if self.held.is_empty() {
            return self.executor.is_busy()
                && matches!(notice, Notice::Effect(Effect::View(_) | Effect::Left));
        }
        !matches!(
            notice,
            Notice::Turned
                | Notice::Status(..)
                | Notice::Failed(_)
                | Notice::Effect(Effect::Remember(_) | Effect::Petition(_))
        )
    }

    fn handle_notice(&mut self, (notice, token): Posted) -> Result<(), Error> {
        if self.must_wait(&notice) {
            self.held.push_back((notice, token));
            return Ok(());
        }
        match notice {
            Notice::Message(message) => self.groups.deliver(&self.ports, message),
            Notice::Effect(effect) => {
                let file = self.changes.active();
                if self.programs.consume(&self.ports.core, &effect)
                    || self.peers.consume(&effect)
                    || self.timelines.consume(&effect, &|node| file.name(node))
                {
                    return Ok(());
                }
                self.journal.record(&effect, self.setup.me, file);
                self.incidents.record(clock(), self.setup.me, &effect);
                self.executor.put(executor::Input::Effect(effect.clone()));
                self.handle_effect(effect)?;
                self.run_changes()?;
            }
            Notice::Outcome(outcome) => {
                self.executor.put(executor::Input::Outcome(outcome));
                self.run_changes()?;
            }
            Notice::Reply(caller, result) => self.handle_reply(caller, result),
            Notice::Status(caller, request, core) => {
                self.ports.reply(caller, Ok(self.describe(&request, &core)));
            }
            Notice::Unsent(claim, why) => self.programs.handle_unsent(&self.ports.core, claim, why),
            Notice::Turned => {
                self.is_turning = false;
                let detection_ms = self.config().cluster.detection_ms;
                self.setup.manager.follow_detection(detection_ms.into());
                self.setup.manager.turned();
                self.supervisor.send_keep_alive(detection_ms);
            }
            Notice::Waiting(reason) => self.setup.manager.tell(State::Status(reason)),
            Notice::Failed(error) => return Err(error),
            Notice::CannotLeave(error @ RequestError::Armed(_)) => {
                tracing::warn!("refusing to stop: {error}");
                self.leave_deadline = None;
            }
            Notice::CannotLeave(error) => {
                tracing::warn!(%error, "exiting without a clean leave");
                self.is_done = true;
            }
        }
        Ok(())
    }

    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the engine and `Changes` handle the rest"
    )]
    fn handle_effect(&mut self, effect: Effect) -> Result<(), Error> {
        let (ports, config) = (&self.ports, &self.changes.active().settings);
        match effect {
            Effect::View(view) => {
                let line = format!("view {}, {} members", view.number, view.members.len());
                self.setup.manager.tell(State::Status(line));
                self.join_times.handle_view(&view);
                self.witness.handle_view();
                self.subscribers.set_view(ports, view);
            }
            Effect::Quorum {
                quorate,
                may_lock,
                reason,
            } => {
                self.subscribers.set_quorum(ports, quorate, reason);
                self.subscribers.set_remnant(ports, may_lock && !quorate);
            }
            Effect::Group(view) => self.groups.handle_view(ports, self.setup.me, view),
            Effect::Expelled { reason } => {
                let line = format!("expelled: {reason}");
                self.setup.manager.tell(State::Status(line));
                self.subscribers.set_expelled(ports, reason);
                self.witness.set_petition(None, config);
            }
            Effect::Rejoining { dropped, .. } => {
                self.groups.disconnect(ports, &dropped);
                self.subscribers.clear_view();
            }
            Effect::Refused { reason } => return Err(Error::Refused(reason)),
            Effect::Left => {
                tracing::info!("left the cluster");
                self.is_done = true;
            }
            Effect::Remember(write) => {
                let state = (
                    write.view_floor,
                    write.config,
                    write.half,
                    write.open.clone(),
                );
                self.setup.memory.keep(state, ports.core.on_stored(write));
            }
            Effect::PeerExpelled(node, boot) => self.fencing.report_expelled(ports, node, boot),
            Effect::Late(nodes) => self.fencing.report_late(ports, nodes),
            Effect::Probed { token, alive } => self.fencing.handle_probed(ports, token, alive),
            Effect::Tie(tie) => self.fencing.handle_tie(ports, tie, config),
            Effect::Petition(petition) => self.witness.set_petition(petition, config),
            Effect::Returned {
                node,
                incarnation,
                boot,
                stale_view,
            } => {
                let event = Event::Returned {
                    node,
                    incarnation,
                    boot_id: boot,
                    stale_view,
                };
                self.fencing.report_boot(ports, &event);
            }
            _ => {}
        }
        Ok(())
    }

    fn handle_reply(&mut self, caller: Caller, result: Result<Reply, RequestError>) {
        let is_ok = result.is_ok();
        if self.leave_asked.take_if(|it| *it == caller).is_some() && is_ok {
            self.start_leave_timer();
        }
        if !is_ok {
            self.fencing.handle_refused(caller);
        }
        self.groups.handle_reply(&self.ports, caller, is_ok);
        let result = result.map_err(|error| convert::refusal(&error));
        self.ports.reply(caller, result);
    }

    fn describe(&self, request: &Request, core: &Status) -> Reply {
        let me = self.setup.me;
        if matches!(request, Request::RoundTrips) {
            return Reply::RoundTrips(status::round_trips(core));
        }
        if matches!(request, Request::Nodes) {
            return Reply::Nodes(status::nodes(me, core, self.config(), &self.join_times));
        }
        let watchdog = self.setup.watchdog.borrow();
        let mut warnings = health::warnings(me, core, &self.changes, watchdog.settings.as_ref());
        warnings.extend(self.witness.warning().map(|it| (Topic::Witness, it)));
        warnings.extend_from_slice(&watchdog.warnings);
        if warnings.iter().all(|(topic, _)| *topic != Topic::Storage) {
            warnings.extend(self.disk_check.warning().map(|it| (Topic::Storage, it)));
        }
        if matches!(request, Request::Health) {
            warnings.extend(realtime::refusal().map(|it| (Topic::Scheduling, it)));
            warnings.extend(self.file_check.warnings());
            warnings.extend(self.incidents.warning(clock(), self.config()));
            let mut health = Health {
                warnings,
                silences: self.incidents.silences(clock()),
                peers: self.peers.warnings(),
                failed_daemons: self.groups.failed_daemons(),
                ..Health::default()
            };
            let is_ready = self
                .witness
                .status()
                .is_some_and(|it| it.state == WitnessState::Ready);
            health::add_margins(&mut health, (me, is_ready), core, self.config());
            return Reply::Health(Box::new(health));
        }
        let (groups, fencing) = (&self.groups, &self.fencing);
        let mut status =
            status::status(me, core, &self.changes, &self.subscribers, groups, fencing);
        status.witness = self.witness.status();
        status.watchdog.clone_from(&watchdog.driver);
        status.troubles = warnings.into_iter().map(|(_, text)| text).collect();
        Reply::Status(Box::new(status))
    }
}
