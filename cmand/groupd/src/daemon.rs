// SPDX-License-Identifier: GPL-2.0-only
//! The event loop. Work that can block goes to `files` and `calls`.

use std::os::fd::AsFd;

use anyhow::Context;
use anyhow::Result;
use cluster_rt::client::CallError;
use cluster_rt::log;
use cluster_rt::notify::Manager;
use cluster_rt::notify::State;
use cluster_rt::realtime;
use cmand_client::Request;
use groupd_core::Cluster;
use groupd_core::Effect;
use groupd_core::Groupd;
use groupd_core::Instant;
use groupd_core::NodeId;
use nix::poll::PollFd;
use nix::poll::PollFlags;
use nix::sys::signal::Signal;
use nix::sys::signalfd::SignalFd;
use nix::time::ClockId;

use crate::Options;
use crate::calls::Calls;
use crate::calls::FencedRequest;
use crate::cmand;
use crate::cmand::Cmand;
use crate::files;
use crate::files::Done;
use crate::files::Files;
use crate::files::Job;
use crate::pending::Quorum;
use crate::programs;
use crate::server::Limits;
use crate::server::Server;
use crate::server::Source;
use crate::worker::Worker;

/// Polls of cmand in each detection time, as many as cmand sends heartbeats.
const POLLS: u64 = 8;

/// The longest time between two polls, or between two attempts to connect.
const POLL_MS_MAX: u16 = 250;

/// While a client streams, groupd waits for cmand alone for up to this long. Otherwise this
/// real-time thread would preempt the client at every message.
const BATCH_MS: u16 = 1;

/// How long a stopping groupd waits until its clients' last messages are delivered.
const STOP_MS: u64 = 2000;

/// How long readiness waits for the state of the group services. A peer's groupd may be hung.
const STATE_MS: u64 = 30_000;

/// The time between two checks whether that state has arrived.
const STATE_POLL_MS: u64 = 10;

struct Daemon {
    options: Options,
    core: Groupd,
    server: Server,
    cmand: Option<Cmand>,
    /// Dropped after `server` and `cmand`, so that corosync's clients do not wait for it.
    programs: Option<programs::Thread>,
    files: Worker<Files>,
    calls: Worker<Calls>,
    manager: Manager,
    signals: SignalFd,
    next_poll: Instant,
    /// `None` once the service manager has been told that groupd is ready.
    ready_by: Option<Instant>,
    stop_by: Option<Instant>,
}

/// Serves clients until a signal or a client stops groupd.
pub(crate) fn run(options: Options) -> Result<()> {
    let signals = SignalFd::new(&(Signal::SIGTERM | Signal::SIGINT))?;
    let manager = Manager::of_this_process()?;
    let limits = Limits::claim(options.queue_limit)?;
    let prefix = (!options.no_corosync).then_some("");
    let mut server = Server::bind(prefix, &options.buffers, limits)?;
    server.watch(&signals, Source::Signals)?;
    let Some((node, cluster)) = wait_for_cmand(&options, &signals)? else {
        return Ok(());
    };
    let (files, content) = Files::open(&options, &cluster);
    let programs = programs::Thread::start(&options.cmand, node, &cluster)
        .inspect_err(|error| tracing::error!("the group services are unavailable: {error:#}"))
        .ok();
    let mut core = Groupd::new(node, cluster, &mut server.clients);
    core.load(&content, &mut server.clients);

    let files = Worker::start("files", files).context("cannot start a thread")?;
    let calls = Worker::start("calls", Calls(options.fenced.clone()));
    let calls = calls.context("cannot start a thread")?;
    for warning in realtime::enter() {
        tracing::warn!("{warning}");
    }
    realtime::enter_below();
    Daemon {
        options,
        core,
        server,
        cmand: None,
        programs,
        files,
        calls,
        manager,
        signals,
        next_poll: Instant(0),
        ready_by: Some(clock()?.after(STATE_MS)),
        stop_by: None,
    }
    .serve()
}

/// Returns `None` if a signal arrives first.
fn wait_for_cmand(options: &Options, signals: &SignalFd) -> Result<Option<(NodeId, Cluster)>> {
    loop {
        match cmand::identify(&options.cmand) {
            Ok(identity) => return Ok(Some(identity)),
            Err(error) if matches!(error.downcast_ref(), None | Some(CallError::Refused(_))) => {
                return Err(error);
            }
            Err(error) if log::is_due("waiting for cmand", "") => {
                tracing::info!("waiting: {error}")
            }
            Err(_) => {}
        }
        if nix::poll::poll(
            &mut [PollFd::new(signals.as_fd(), PollFlags::POLLIN)],
            POLL_MS_MAX,
        )? > 0
        {
            return Ok(None);
        }
    }
}

/// This clock keeps running while the machine is suspended, so quorum expires then too.
fn clock() -> Result<Instant> {
    let time = std::time::Duration::from(ClockId::CLOCK_BOOTTIME.now()?);
    Ok(Instant(time.as_millis() as u64))
}

impl Daemon {
    fn serve(mut self) -> Result<()> {
        loop {
            let now = clock()?;
            if self.server.is_ready(Source::Signals) && self.signals.read_signal()?.is_some() {
                self.stop(now, "received a signal");
            }
            if self.server.is_ready(Source::Cmand) {
                self.receive(now);
            }
            if self.next_poll <= now {
                self.poll(now)?;
            }
            self.announce_readiness(now);
            self.collect_results();
            self.core.advance(now, &mut self.server.clients);
            self.server.serve(now, &mut self.core);
            let has_made_room = self.core.advance(now, &mut self.server.clients);
            self.apply_effects(now);
            let is_stopped = self.stop_by.is_some_and(|deadline| {
                deadline <= now || (self.core.is_drained() && self.leave())
            });
            let deadline = self.flush(now);
            if is_stopped {
                // There is no file without a warning.
                let _ = std::fs::remove_file(files::warnings_path(&self.options.cmand));
                return Ok(());
            }
            self.wait(if has_made_room {
                0
            } else {
                deadline.since(now)
            })?;
        }
    }

    /// A rolling restart may stop the only other replica as soon as this node is ready.
    fn announce_readiness(&mut self, now: Instant) {
        let Some(deadline) = self.ready_by else {
            return;
        };
        // By then, each running peer has answered a heartbeat.
        let has_listened =
            STATE_MS - deadline.since(now) > u64::from(self.core.cluster().detection_ms) / 3;
        if self
            .programs
            .as_ref()
            .is_some_and(programs::Thread::is_starting)
            && !(has_listened && self.core.reaches_minority())
        {
            if now < deadline {
                return;
            }
            tracing::warn!(
                "group services: no peer has sent the state yet; do not stop its groupd"
            );
        }
        self.ready_by = None;
        self.manager.tell(State::Ready);
        tracing::info!(node = %self.core.node(), "ready");
    }

    /// Starts or continues the leave, and returns whether groupd can exit.
    fn leave(&mut self) -> bool {
        if self.core.must_stay_armed() {
            tracing::warn!("the watchdog stays armed, because clients are still in CPG groups");
            return true;
        }
        self.cmand.as_mut().is_none_or(|cmand| cmand.link.leave())
    }

    fn wait(&mut self, mut timeout_ms: u64) -> nix::Result<()> {
        if timeout_ms > 0
            && self.core.is_batching()
            && let Some(cmand) = &self.cmand
        {
            let mut socket = [PollFd::new(cmand.link.socket().as_fd(), PollFlags::POLLIN)];
            // An error only shortens the pause.
            let _ = nix::poll::poll(&mut socket, BATCH_MS);
            timeout_ms = timeout_ms.saturating_sub(BATCH_MS.into());
        }
        self.server.wait(timeout_ms)
    }

    fn receive(&mut self, now: Instant) {
        let Some(cmand) = &mut self.cmand else { return };
        match cmand.receive(now, &mut self.core, &mut self.server.clients) {
            Ok(true) => self.files.submit(Job::Follow(self.core.cluster().clone())),
            Ok(false) => {}
            Err(error) => {
                if log::is_due("cmand lost", "") {
                    tracing::warn!("reconnecting to cmand: {error:#}");
                }
                self.cmand = None;
                self.core.handle_disconnect(now, &mut self.server.clients);
            }
        }
    }

    fn poll(&mut self, now: Instant) -> Result<()> {
        let detection_ms = u64::from(self.core.cluster().detection_ms);
        self.next_poll = now.after((detection_ms / POLLS).min(POLL_MS_MAX.into()));
        self.manager.follow_detection(detection_ms);
        self.manager.turned();
        if self.cmand.is_none()
            && let Ok(cmand) = Cmand::connect(&self.options.cmand, self.core.node())
        {
            self.server.watch(cmand.link.socket(), Source::Cmand)?;
            self.cmand = Some(cmand);
        }
        if let Some(cmand) = &mut self.cmand {
            cmand.poll(now);
            if self.core.may_join(now) {
                cmand.link.join();
            }
        }
        Ok(())
    }

    fn collect_results(&mut self) {
        let clients = &mut self.server.clients;
        for done in self.files.results() {
            match done {
                Done::Loaded(files) => self.core.load(&files, clients),
                Done::Reloaded(files) => self.core.handle_reloaded(&files, clients),
                Done::Expected(is_done) => self.core.handle_expected(is_done, clients),
            }
        }
        for is_accepted in self.calls.results() {
            self.core.handle_fenced(is_accepted, clients);
        }
    }

    fn apply_effects(&mut self, now: Instant) {
        for effect in std::mem::take(&mut self.server.clients.effects) {
            match effect {
                Effect::Ring(ring) => {
                    let members: Vec<String> = ring.members.iter().map(NodeId::to_string).collect();
                    let quorate = if ring.is_quorate { "yes" } else { "no" };
                    let line = format!(
                        "ring={} members={} quorate={quorate}",
                        ring.number,
                        members.join(",")
                    );
                    tracing::info!("ring: {line}");
                    self.manager.tell(State::Status(line));
                    let warning = self.core.quorum_warning();
                    warning.iter().for_each(|it| tracing::warn!("{it}"));
                    let quorum = match (ring.is_quorate, self.core.is_cmand_usable()) {
                        (true, true) => Quorum::Held,
                        (true, false) => Quorum::Overridden,
                        (false, _) => Quorum::Lost,
                    };
                    self.files.submit(Job::Ring(quorum, warning));
                }
                Effect::Fence { member, reason } => {
                    self.calls.submit(FencedRequest::Fence(member, reason))
                }
                Effect::Confirm(node) => self.calls.submit(FencedRequest::Confirm(node)),
                Effect::Reload => self.files.submit(Job::Reload),
                Effect::Reread => self.files.submit(Job::Reread),
                Effect::Expect(votes) => self.files.submit(Job::Expect(votes)),
                Effect::Unblock => {
                    if let Some(cmand) = &mut self.cmand {
                        cmand.link.ask(Request::Unblock);
                    }
                }
                Effect::Warn(text) => tracing::warn!("{text}"),
                Effect::Stop(reason) => self.stop(now, &reason),
            }
        }
    }

    fn stop(&mut self, now: Instant, reason: &str) {
        tracing::info!("stopping: {reason}");
        self.manager.tell(State::Stopping);
        let may_deliver = self.core.is_cmand_usable() || self.core.cluster().has_fenced;
        let limit_ms = if may_deliver { STOP_MS } else { 0 };
        self.stop_by.get_or_insert(now.after(limit_ms));
        if let Some(programs) = &mut self.programs {
            programs.stop(limit_ms);
        }
    }

    /// Writes to cmand and the clients, and returns when the loop must run again.
    fn flush(&mut self, now: Instant) -> Instant {
        let clients = &mut self.server.clients;
        let is_sent = self
            .cmand
            .as_mut()
            .is_none_or(|cmand| cmand.link.flush(&clients.frames));
        clients.frames.clear();
        let deadlines = [
            clients.flush(now, &mut self.core),
            self.core.next_timeout(now),
            (!is_sent).then(|| now.after(1)),
            self.ready_by.map(|_| now.after(STATE_POLL_MS)),
        ];
        deadlines
            .into_iter()
            .flatten()
            .fold(self.next_poll, Instant::min)
    }
}
