// SPDX-License-Identifier: GPL-2.0-only
//! The daemon around the core: one loop that waits for cmand, fenced, the
//! kernel, its threads, clients and signals, feeds the core, and carries out its
//! effects afterwards, never inside.
//!
//! Whatever ends the loop with an error leaves lockspaces stopped: they are
//! stopped here as far as the kernel lets, and the kernel stops the rest when
//! this process is gone.

mod parts;

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use std::time::Instant;

use cluster_rt::client;
use cluster_rt::client::ServerFrame;
use cluster_rt::log::Log;
use cluster_rt::notify::Manager;
use cluster_rt::notify::State;
use cluster_rt::server::Input;
use cluster_rt::server::Server;
use cluster_rt::signals::Signals;
use dlm_controld_client::Reply;
use dlm_controld_client::Request;
use dlm_controld_client::Status;
use dlm_controld_core::Controld;
use dlm_controld_core::Effect;
use dlm_controld_core::Found;
use dlm_controld_core::GROUP_PREFIX;
use dlm_controld_core::Module;
use dlm_controld_core::OWN_GROUP;
use dlm_controld_core::Phase;
use dlm_controld_core::plock::desk::Matching;
use nix::errno::Errno;
use tokio::sync::Mutex;
use tokio::sync::mpsc;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::Sleep;

use crate::fenced::Fenced;
use crate::fenced::News;
use crate::history::History;
use crate::join_log::JoinLog;
use crate::kernel::Kernel;
use crate::kernel::choice;
use crate::kernel::event::KernelEvent;
use crate::kernel::events::KernelEvents;
use crate::libdlmcontrol;
use crate::libdlmcontrol::runs;
use crate::lvm;
use crate::lvm::Lvm;
use crate::plock;
use crate::plock::Plocks;
use crate::plock::outgoing::Outgoing;
use crate::plock::reader;
use crate::plock::reader::Locks;
use crate::report;
use crate::settings::DaemonError;
use crate::settings::Settings;
use crate::settings::Sockets;
use crate::waits;
use crate::waits::Waits;
use crate::withdrawals::Withdrawals;
use crate::withdrawals::has_withdrawn;
use crate::workers::Done;
use crate::workers::Job;
use crate::workers::NodesJob;
use crate::workers::Workers;

use parts::list;
use parts::moment;
use parts::notice_to_log;
use parts::refuse_leftovers;

/// How long cmand may take to let this node leave: many times an agreement.
const LEAVE_LIMIT: Duration = Duration::from_secs(10);

/// How long lockspaces may take to stop when the daemon ends with an error.
const HALT_LIMIT: Duration = Duration::from_secs(5);

/// How long the start waits for cmand to tell the module the cluster's name; it does so at once.
const FOUND_LIMIT: Duration = Duration::from_secs(5);

/// Between two looks whether it has.
const FOUND_LOOK: Duration = Duration::from_millis(20);

type CmandReceiver = client::Receiver<cmand_client::Reply, cmand_client::Event>;
type CmandFrame = ServerFrame<cmand_client::Reply, cmand_client::Event>;
type FencedFrame = ServerFrame<fenced_client::Reply, fenced_client::Event>;

/// The running daemon: the core, and everything it is connected with.
pub(crate) struct Daemon {
    settings: Settings,
    core: Controld,
    server: Server<Request>,
    cmand: CmandReceiver,
    fenced: Fenced,
    kernel: Arc<dyn Kernel>,
    events: KernelEvents,
    withdrawals: Withdrawals,
    join_log: JoinLog,
    workers: Workers,
    done: UnboundedReceiver<Done>,
    /// Requests of libdlmcontrol's clients; closed until the daemon listens for them.
    run_requests: mpsc::Receiver<runs::Request>,
    lvm: Lvm,
    waits: Waits,
    /// With the way to cmand.
    locks: Arc<Mutex<Locks>>,
    /// When the POSIX locks want to be looked at.
    locks_due: Option<dlm_controld_core::Instant>,
    log: Log,
    history: History,
    /// Requests to cmand to join a lockspace's group, by their ids.
    joining: BTreeMap<u64, String>,
    /// Lockspaces that were started in the kernel and not left.
    started: BTreeSet<String>,
    /// How many lockspaces fenced was told of, with which this daemon may not end.
    told_need: u32,
    fence_master: u32,
    fencing: u32,
    begun: Instant,
    timer: Pin<Box<Sleep>>,
    /// The timer's deadline; none: it has run out, or nothing is to be waited for.
    due: Option<dlm_controld_core::Instant>,
}

/// The next input for the loop.
enum Next {
    Kernel(KernelEvent),
    Withdrawal,
    Done(Done),
    Cmand(CmandFrame),
    Fenced(News),
    Client(Input<Request>),
    Run(runs::Request),
    Ran(lvm::Ended),
    Timer,
    Terminate,
}

impl Daemon {
    /// Opens the control socket, connects to the other daemons, takes the module.
    pub(crate) async fn start(
        settings: Settings,
        sockets: &Sockets,
        log: Log,
    ) -> Result<Self, DaemonError> {
        let server = Server::bind(&sockets.own)?;
        let chosen = choice::choose(&settings.identity, settings.load)?;
        let mut daemon = Self::with_kernel(settings, sockets, log, server, chosen).await?;
        let is_in_tree = daemon.kernel.name() == "configfs";
        daemon.withdrawals = Withdrawals::listen()?;
        daemon.join_log = JoinLog::open(is_in_tree);
        daemon.waits.start(waits::Local {
            node: daemon.settings.node,
            is_in_tree,
            sockets: sockets.clone(),
            locks: Arc::downgrade(&daemon.locks),
            begun: daemon.begun,
            watched: daemon.waits.watched(),
        });
        Ok(daemon)
    }

    /// The same with a backend that was chosen.
    async fn with_kernel(
        settings: Settings,
        sockets: &Sockets,
        log: Log,
        server: Server<Request>,
        (kernel, events): choice::Chosen,
    ) -> Result<Self, DaemonError> {
        refuse_leftovers(&*kernel, &settings, sockets).await?;
        let (mut to_cmand, cmand) = cmand_client::connect(&sockets.cmand).await?;
        let fenced = Fenced::connect(&sockets.fenced, settings.fenced_limit).await?;
        let module = kernel.begin()?;
        tracing::info!(
            kernel = kernel.name(),
            ?module,
            "controlling the kernel module"
        );
        let client = "dlm_controld".to_owned();
        to_cmand
            .send(&cmand_client::Request::Subscribe {
                client,
                answers: true,
            })
            .await?;
        let (workers, done) = Workers::new(kernel.clone(), module)?;
        let begun = Instant::now();
        let matching = match module {
            Module::Conclave => Matching::Fields,
            Module::InTree { .. } => Matching::Order,
        };
        let system = nix::sys::utsname::uname().map_err(std::io::Error::from)?;
        let release = system.release().to_string_lossy();
        let mut plock = settings.plock;
        plock.core.kernel_cancels = plock::cancel::is_sent(module, &release);
        let locks = Arc::new(Mutex::new(Locks {
            plocks: Plocks::new(plock, matching),
            cmand: to_cmand,
            outgoing: Outgoing::default(),
        }));
        reader::start(&locks, begun)?;
        let config = dlm_controld_core::Config {
            weight: settings.weight,
            nodir: settings.nodir.clone(),
            module,
            ..dlm_controld_core::Config::new(settings.node)
        };
        let mut core = Controld::new(config);
        // Until fenced says otherwise.
        core.set_awaits_unfencing(true);
        Ok(Self {
            core,
            history: History::new(&settings.nodes),
            run_requests: mpsc::channel(1).1,
            lvm: Lvm::new(settings.lvm.clone()),
            waits: Waits::new(server.replier()),
            settings,
            server,
            cmand,
            fenced,
            kernel,
            events,
            withdrawals: Withdrawals::default(),
            join_log: JoinLog::default(),
            workers,
            done,
            locks,
            locks_due: None,
            log,
            joining: BTreeMap::new(),
            started: BTreeSet::new(),
            told_need: 0,
            fence_master: 0,
            fencing: 0,
            begun,
            timer: Box::pin(tokio::time::sleep(Duration::ZERO)),
            due: None,
        })
    }

    /// Lets programs of the distribution find what its own daemon would have for them, before they
    /// are started: lvmlockd looks for the cluster's name once. `socket`: the control socket.
    pub(crate) async fn be_found(mut self, socket: &Path) -> Self {
        libdlmcontrol::start(socket);
        self.offer_runs(runs::NAME, 0);
        let end = Instant::now() + FOUND_LIMIT;
        while !self.kernel.is_found() {
            if Instant::now() >= end {
                tracing::warn!(
                    "the cluster name is not in configfs yet; lvmlockd may fail to start"
                );
                break;
            }
            tokio::time::sleep(FOUND_LOOK).await;
        }
        self
    }

    /// Accepts requests to run commands from the user `uid` on this abstract socket.
    fn offer_runs(&mut self, socket: &str, uid: u32) {
        let (sender, receiver) = mpsc::channel(1);
        runs::listen(socket, uid, sender);
        self.run_requests = receiver;
    }

    /// Works until told to end.
    pub(crate) async fn run(
        mut self,
        mut signals: Signals,
        mut manager: Manager,
    ) -> Result<(), DaemonError> {
        let mut effects = Vec::new();
        self.core.handle_begin(&mut effects);
        self.carry_out(effects).await?;
        manager.tell(State::Ready);
        let end = loop {
            manager.follow_detection(self.settings.detection_ms.into());
            manager.turned();
            let step = tokio::select! {
                input = self.next() => input,
                _ = signals.told_to_end() => Ok(Next::Terminate),
                () = manager.due() => continue,
            };
            let step = match step {
                Ok(Next::Terminate) if self.core.has_lockspaces() => {
                    let lockspaces = self.core.report();
                    let names: Vec<&str> = lockspaces.iter().map(|one| &*one.name).collect();
                    let lockspaces = names.join(", ");
                    tracing::warn!(
                        lockspaces,
                        "refusing to stop: lockspaces are in use; unmount or release them first"
                    );
                    Ok(())
                }
                Ok(Next::Terminate) => break Ok(()),
                Ok(input) => match self.handle(input).await {
                    Ok(()) => self.resync().await,
                    error => error,
                },
                Err(error) => Err(error),
            };
            if let Err(error) = step {
                break Err(error);
            }
            self.waits.watch(&self.core, &self.settings);
        };
        manager.tell(State::Stopping);
        match &end {
            Ok(()) => self.leave().await?,
            Err(error) => {
                tracing::error!(%error, "exiting; lockspaces on this node will remain stopped");
                // No POSIX lock is given any more.
                let locks = Arc::clone(&self.locks);
                let _locks = locks.lock().await;
                self.halt().await;
            }
        }
        self.server.shutdown().await;
        end
    }

    /// The next thing that happens. Safe to cancel.
    async fn next(&mut self) -> Result<Next, DaemonError> {
        self.set_timer();
        Ok(tokio::select! {
            biased;
            event = self.events.next() => Next::Kernel(event?),
            Some(done) = self.done.recv() => Next::Done(done),
            news = self.fenced.next() => Next::Fenced(news?),
            frame = self.cmand.next() => Next::Cmand(frame?),
            () = self.withdrawals.next() => Next::Withdrawal,
            input = self.server.next() => Next::Client(input),
            Some(ended) = self.lvm.next() => Next::Ran(ended),
            Some(request) = self.run_requests.recv() => Next::Run(request),
            () = self.timer.as_mut(), if self.due.is_some() => {
                self.due = None;
                Next::Timer
            }
        })
    }

    async fn handle(&mut self, input: Next) -> Result<(), DaemonError> {
        match input {
            Next::Kernel(event) => self.handle_kernel(event).await,
            Next::Withdrawal => self.handle_withdrawals().await,
            Next::Done(done) => {
                // Kernel events from before the end of a job are handled first.
                self.drain_kernel().await?;
                self.resync().await?;
                self.handle_done(done).await
            }
            Next::Cmand(frame) => self.handle_cmand(frame).await,
            Next::Fenced(News::Frame(frame)) => self.handle_fenced(*frame).await,
            Next::Fenced(News::Gone(error)) => {
                let limit_s = self.settings.fenced_limit.as_secs();
                let text =
                    "lost the connection to fenced; exiting unless it returns within the timeout";
                tracing::warn!(%error, limit_s, "{text}");
                Ok(())
            }
            Next::Fenced(News::Back(connection)) => {
                tracing::info!("reconnected to fenced");
                self.fenced.welcome(connection).await;
                Ok(())
            }
            Next::Client(Input::Request {
                client,
                peer,
                id,
                request,
            }) => {
                if !request.is_public()
                    && let Err(refusal) = peer.require_privileged()
                {
                    self.server.reply::<Reply>(client, id, Err(refusal));
                    return Ok(());
                }
                let locks = self.locks.lock().await;
                let reply = match request {
                    Request::Blockers => {
                        self.waits.ask(waits::Asker {
                            client,
                            id,
                            is_privileged: peer.is_privileged(),
                            public_names: self.settings.public_names,
                            names: Arc::clone(&self.settings.names),
                        });
                        return Ok(());
                    }
                    Request::Status => Reply::Status(Box::new(self.status())),
                    Request::Lockspaces => Reply::Lockspaces(self.lockspaces()),
                    Request::Dump => Reply::Dump(self.log.dump()),
                    Request::Plocks { lockspace, skip } => {
                        Reply::Plocks(locks.plocks.list(&lockspace, skip))
                    }
                    Request::PlockLog => Reply::Dump(locks.plocks.log(self.now())),
                };
                self.server.reply(client, id, Ok(reply));
                Ok(())
            }
            Next::Client(Input::Gone { .. }) | Next::Terminate => Ok(()),
            Next::Run(request) => self.step(|core, fx| request.serve(core, fx)).await,
            Next::Ran((id, ok)) => self.step(|core, fx| core.handle_ran(id, ok, fx)).await,
            Next::Timer => {
                let now = self.now();
                self.step_locks(|locks| locks.plocks.handle_timeout(now))
                    .await?;
                self.step(|core, fx| core.handle_timeout(now, fx)).await
            }
        }
    }

    fn now(&self) -> dlm_controld_core::Instant {
        reader::since(self.begun)
    }

    /// Sets the timer to when a core wants to be woken, if that has changed.
    fn set_timer(&mut self) {
        let due = [
            self.core.next_timeout(),
            self.core.next_listing(),
            self.locks_due,
        ];
        let due = due.into_iter().flatten().min();
        if due == self.due {
            return;
        }
        self.due = due;
        if let Some(due) = due {
            let at = self.begun + Duration::from_millis(due.0);
            self.timer.as_mut().reset(at.into());
        }
    }

    /// Lets the POSIX locks take a step and sends their messages.
    async fn step_locks(
        &mut self,
        step: impl FnOnce(&mut Locks) -> Vec<plock::Message>,
    ) -> Result<(), DaemonError> {
        let mut locks = self.locks.lock().await;
        let messages = step(&mut locks);
        self.locks_due = locks.plocks.next_timeout();
        Ok(locks.send(messages).await?)
    }

    /// Asks cmand for something; returns the id that its answer has.
    async fn ask(&self, request: cmand_client::Request) -> Result<u64, DaemonError> {
        Ok(self.locks.lock().await.cmand.send(&request).await?)
    }

    /// Lets the core take one step and carries out its effects.
    async fn step(
        &mut self,
        step: impl FnOnce(&mut Controld, &mut Vec<Effect>),
    ) -> Result<(), DaemonError> {
        let mut effects = Vec::new();
        step(&mut self.core, &mut effects);
        self.carry_out(effects).await
    }

    async fn carry_out(&mut self, effects: Vec<Effect>) -> Result<(), DaemonError> {
        for effect in effects {
            crate::events::record(&effect);
            self.carry_out_one(effect).await?;
        }
        let reports = self.core.report();
        self.join_log.update(&reports);
        let there: BTreeSet<String> = reports.into_iter().map(|report| report.name).collect();
        self.workers.keep(|name| there.contains(name));
        self.started.retain(|name| there.contains(name));
        self.tell_need().await;
        Ok(())
    }

    /// Tells fenced whether this daemon may end: not while lockspaces run, which nobody else on
    /// this node would notice to be without it.
    async fn tell_need(&mut self) {
        let count = u32::try_from(self.started.len()).unwrap_or(u32::MAX);
        if std::mem::replace(&mut self.told_need, count) != count {
            self.fenced.fence_when_gone(count).await;
        }
    }

    async fn carry_out_one(&mut self, effect: Effect) -> Result<(), DaemonError> {
        match effect {
            Effect::GroupJoin { group } => {
                let lockspace = group.strip_prefix(GROUP_PREFIX).map(str::to_owned);
                let id = self.ask(cmand_client::Request::GroupJoin { group }).await?;
                if let Some(lockspace) = lockspace {
                    self.joining.insert(id, lockspace);
                }
            }
            Effect::GroupLeave { group } => {
                self.ask(cmand_client::Request::GroupLeave { group })
                    .await?;
            }
            Effect::Send { group, message } => {
                let payload = message.encode();
                let request = cmand_client::Request::GroupSend { group, payload };
                self.ask(request).await?;
            }
            Effect::Fence {
                node,
                boot_id,
                reason,
            } => {
                tracing::warn!(%node, %reason, "requesting fencing");
                self.history.accused(moment(), node);
                self.fenced
                    .send(&fenced_client::Request::Fence {
                        node,
                        boot_id,
                        reason: reason.to_string(),
                    })
                    .await;
            }
            Effect::SetNodes { members } => {
                let members = report::members(&members);
                self.workers.give_nodes(NodesJob::Set(members));
            }
            Effect::RenewNode { node } => {
                tracing::info!(%node, "replacing the kernel's entry for a failed node");
                self.workers.give_nodes(NodesJob::Renew(node.0));
            }
            Effect::Stop { lockspace, stays } => {
                tracing::info!(lockspace, "stopping");
                self.workers.give(&lockspace, Job::Stop { stays })?;
            }
            Effect::Start(start) => {
                let (lockspace, change) = (start.lockspace.clone(), start.change);
                let members = list(&start.members);
                let failed = list(&start.failed);
                tracing::info!(lockspace, change, members, failed, "starting");
                for node in &start.released {
                    tracing::warn!(lockspace, %node, "the node's file system has withdrawn");
                }
                self.kernel.limit_joins(self.settings.answer_ms);
                // Before it runs.
                self.started.insert(lockspace.clone());
                self.tell_need().await;
                self.workers.give(&lockspace, Job::Start(start))?;
                self.step_locks(|locks| locks.plocks.handle_start(&lockspace, change))
                    .await?;
            }
            Effect::Answer {
                lockspace,
                incarnation,
                result,
            } => {
                tracing::info!(lockspace, result, "answering the kernel");
                let job = Job::Answer {
                    incarnation,
                    result,
                };
                self.workers.give(&lockspace, job)?;
            }
            Effect::Forget { lockspace } => self.workers.give(&lockspace, Job::Forget)?,
            Effect::Run { id, from, command } => {
                tracing::info!(run = id, %from, arguments = ?command.arguments(), "running lvm");
                self.lvm.start(id, &command);
            }
            Effect::Notice(notice) => return notice_to_log(notice),
        }
        Ok(())
    }

    async fn handle_kernel(&mut self, event: KernelEvent) -> Result<(), DaemonError> {
        let now = self.now();
        match event {
            KernelEvent::Join { name, flags } => {
                tracing::info!(lockspace = name, "join request from the kernel");
                self.step(|core, fx| core.handle_join(now, &name, flags, fx))
                    .await
            }
            KernelEvent::Leave { name, recover } => {
                tracing::info!(lockspace = name, recover, "leave request from the kernel");
                self.step(|core, fx| core.handle_leave(now, &name, recover, fx))
                    .await
            }
            KernelEvent::Recovered {
                name,
                result: 0,
                milliseconds,
            } => {
                tracing::info!(lockspace = name, milliseconds, "recovered");
                crate::events::recovered(&name);
                self.core.handle_recovered(&name);
                Ok(())
            }
            KernelEvent::Recovered { name, result, .. } => {
                tracing::warn!(lockspace = name, result, "recovery did not complete");
                Ok(())
            }
            KernelEvent::Peer { node, what } => {
                tracing::info!(
                    node,
                    what,
                    "the kernel's suspicion of a DLM connection changed"
                );
                Ok(())
            }
            KernelEvent::Lost => {
                tracing::warn!("kernel notifications were lost; rereading the lockspace state");
                self.core.handle_lost(now);
                Ok(())
            }
        }
    }

    async fn handle_withdrawals(&mut self) -> Result<(), DaemonError> {
        for lockspace in self.started.clone() {
            if has_withdrawn(&self.settings.identity.cluster, &lockspace) {
                tracing::error!(
                    lockspace,
                    "the file system has withdrawn; see the kernel log"
                );
                self.step_locks(|locks| locks.plocks.handle_withdrawal(&lockspace))
                    .await?;
            }
        }
        Ok(())
    }

    /// Handles the kernel's events that are already queued. Returns whether there were any.
    async fn drain_kernel(&mut self) -> Result<bool, DaemonError> {
        let mut has_any = false;
        while let Some(event) = self.events.take()? {
            self.handle_kernel(event).await?;
            has_any = true;
        }
        Ok(has_any)
    }

    /// Gives the core the kernel's listing when it wants one.
    async fn resync(&mut self) -> Result<(), DaemonError> {
        while self
            .core
            .next_listing()
            .is_some_and(|due| due <= self.now())
        {
            // Netlink reports an overflow ahead of the older events, and drops further events
            // without another report until the socket is empty.
            self.drain_kernel().await?;
            let (listing, now) = (self.kernel.survey()?, self.now());
            if !self.drain_kernel().await? {
                self.step(|core, fx| core.handle_listing(now, &listing, fx))
                    .await?;
            }
        }
        Ok(())
    }

    async fn handle_done(&mut self, done: Done) -> Result<(), DaemonError> {
        let now = self.now();
        match done {
            Done::Stopped { lockspace } => {
                tracing::info!(lockspace, "stopped");
                self.step(|core, fx| core.handle_stopped(now, &lockspace, fx))
                    .await
            }
            Done::Started { lockspace } => {
                self.step(|core, fx| core.handle_started(now, &lockspace, fx))
                    .await?;
                if !self.kernel.reports_recovery() {
                    // The kernel will not report recovery; it remembers the failures it was told
                    // of.
                    self.core.handle_recovered(&lockspace);
                }
                Ok(())
            }
            Done::StartFailed { lockspace, error } => {
                tracing::error!(lockspace, %error, "cannot start the lockspace");
                let result = error.result();
                self.step(|core, fx| core.handle_start_failed(now, &lockspace, result, fx))
                    .await
            }
            Done::NobodyWaited {
                lockspace,
                incarnation,
            } => {
                tracing::warn!(
                    lockspace,
                    "the process that requested the join or leave is no longer waiting"
                );
                self.step(|core, fx| core.handle_abandoned(now, &lockspace, incarnation, fx))
                    .await
            }
            Done::Failed { error } => Err(error.into()),
        }
    }

    async fn handle_cmand(&mut self, frame: CmandFrame) -> Result<(), DaemonError> {
        let now = self.now();
        let event = match frame {
            ServerFrame::Event(event) => event,
            ServerFrame::Reply { id, reply } => return self.handle_reply(id, reply).await,
        };
        match event {
            cmand_client::Event::View(view) => {
                let members = view.members.iter().map(|member| member.node).collect();
                // The file may have changed after it was read, and before this daemon was told so.
                let mut nodes = view.members.iter().map(|member| member.node);
                let knows_all = nodes.all(|node| self.settings.nodes.contains(&node));
                if self.core.view().is_none() || !knows_all {
                    self.reload().await?;
                }
                self.history
                    .view(moment(), &members, &report::failed(&view));
                // Not at startup: the refusal of an older cmand would end the daemon then.
                if !view.quorate && !self.started.is_empty() {
                    self.ask(cmand_client::Request::WatchRemnant).await?;
                }
                self.step(|core, fx| core.handle_view(now, view, fx)).await
            }
            cmand_client::Event::Remnant => {
                self.step_locks(|locks| locks.plocks.handle_quorum(now, true))
                    .await?;
                self.step(|core, fx| core.handle_remnant(now, fx)).await
            }
            cmand_client::Event::Quorum { quorate, reason } => {
                tracing::debug!(quorate, %reason, "quorum");
                self.step_locks(|locks| locks.plocks.handle_quorum(now, quorate))
                    .await?;
                self.step(|core, fx| core.handle_quorum(now, quorate, fx))
                    .await
            }
            cmand_client::Event::Group(group) => {
                // First: the POSIX locks must know of failed nodes before a start.
                let (own, protocol) = (self.settings.node, self.core.protocol());
                self.step_locks(|locks| {
                    locks.plocks.follow(protocol);
                    if group.joined.contains(&own) || !group.members.contains(&own) {
                        locks.outgoing.forget(&group.group);
                    }
                    locks.plocks.handle_group(now, &group)
                })
                .await?;
                self.step(|core, fx| core.handle_group(now, &group, fx))
                    .await
            }
            cmand_client::Event::Message {
                group,
                from,
                payload,
            } => {
                if plock::is_about_locks(&group, &payload) {
                    let own = self.settings.node;
                    let step = |locks: &mut Locks| {
                        if from == own {
                            locks.outgoing.returned(&group);
                        }
                        locks.plocks.handle_message(now, &group, from, &payload)
                    };
                    return self.step_locks(step).await;
                }
                self.step(|core, fx| core.handle_message(now, &group, from, &payload, fx))
                    .await
            }
            cmand_client::Event::Ping => self.ask(cmand_client::Request::Pong).await.map(drop),
            // fenced handles these events and reports any victim.
            cmand_client::Event::Returned { .. } | cmand_client::Event::Tie(_) => Ok(()),
            cmand_client::Event::Config { .. } => {
                self.reload().await?;
                // A member may have moved while this node was away.
                if let Some(view) = self.core.view() {
                    let members = report::members(&view.members);
                    self.workers.give_nodes(NodesJob::Set(members));
                }
                Ok(())
            }
            cmand_client::Event::Expelled { reason } => Err(DaemonError::Expelled(reason)),
        }
    }

    /// The configuration has other nodes, addresses or settings for POSIX locks now, perhaps.
    async fn reload(&mut self) -> Result<(), DaemonError> {
        if let Err(error) = self.settings.reload() {
            tracing::error!(
                error,
                "cannot load the new configuration; keeping the previous one"
            );
            return Ok(());
        }
        self.history.configure(&self.settings.nodes);
        let (now, settings) = (self.now(), self.settings.plock);
        self.step_locks(|locks| {
            locks.plocks.reconfigure(now, &settings);
            vec![]
        })
        .await
    }

    async fn handle_reply(
        &mut self,
        id: u64,
        reply: Result<cmand_client::Reply, cmand_client::Refusal>,
    ) -> Result<(), DaemonError> {
        let lockspace = self.joining.remove(&id);
        if reply.is_err() {
            self.step_locks(|locks| {
                locks.outgoing.refused(id);
                vec![]
            })
            .await?;
        }
        match (reply, lockspace) {
            (Ok(_), _) => Ok(()),
            (Err(refusal), Some(lockspace)) => {
                tracing::error!(
                    lockspace,
                    %refusal,
                    "cannot join the lockspace: cmand refused the group join"
                );
                let now = self.now();
                self.step(|core, fx| core.handle_join_refused(now, &lockspace, fx))
                    .await
            }
            // Before the daemons agree on anything there is nothing to go on with.
            (Err(refusal), None) if self.core.protocol().is_none() => {
                Err(DaemonError::Refused(refusal))
            }
            (Err(refusal), None) => {
                tracing::error!(%refusal, "cmand refused a request");
                Ok(())
            }
        }
    }

    async fn handle_fenced(&mut self, frame: FencedFrame) -> Result<(), DaemonError> {
        match frame {
            ServerFrame::Event(fenced_client::Event::State(state)) => {
                self.core.set_awaits_unfencing(state.awaits_unfencing);
                let state = report::fence_state(&state);
                tracing::debug!(view = state.view, victims = ?state.victims, "fence state");
                self.history.victims(moment(), &state.victims);
                // The status is only shown to operators, so the answer is not waited for.
                self.fenced.send(&fenced_client::Request::Status).await;
                let now = self.now();
                self.step(|core, fx| core.handle_fence(now, state, fx))
                    .await
            }
            // A device that does not answer stops nothing here yet; fenced tells the operator.
            ServerFrame::Event(fenced_client::Event::Device(_)) => Ok(()),
            ServerFrame::Reply {
                reply: Ok(fenced_client::Reply::Status(status)),
                ..
            } => {
                self.fence_master = status.master;
                self.fencing = status.victim_now;
                for node in &status.nodes {
                    self.history.fenced_by(node.node, node.by);
                }
                Ok(())
            }
            ServerFrame::Reply { reply: Ok(_), .. } => Ok(()),
            ServerFrame::Reply {
                id: 1,
                reply: Err(refusal),
            } => Err(DaemonError::FencedRefused(refusal)),
            ServerFrame::Reply {
                reply: Err(refusal),
                ..
            } => {
                // An accusation is repeated until fenced heard it.
                tracing::error!(%refusal, "fenced refused a request");
                Ok(())
            }
        }
    }

    fn lockspaces(&self) -> Vec<dlm_controld_client::Lockspace> {
        let mut reports = self.core.report();
        for one in reports.iter_mut().filter(|one| !one.stopped) {
            one.recovering |= self.kernel.is_recovering(&one.name);
        }
        reports
            .iter()
            .map(|one| report::lockspace(one, &self.history))
            .collect()
    }

    fn status(&self) -> Status {
        let now = moment();
        Status {
            version: env!("CARGO_PKG_VERSION").into(),
            node: self.settings.node,
            kernel: self.kernel.name().into(),
            protocol: self.core.protocol(),
            daemons: self.core.daemons().collect(),
            view: self.core.view().map_or(0, |view| view.number),
            quorate: self.core.is_quorate(),
            fence_view: self.core.fence_state().view,
            fence_master: self.fence_master,
            fencing: self.fencing,
            now: now.monotonic,
            now_wall: now.wall,
            lockspaces: self.core.report().len(),
            nodes: self.history.report(&self.core.accused()),
        }
    }

    /// Ends cleanly: there are no lockspaces. The others must have seen that this
    /// node left: to be gone without it counts as a failure.
    async fn leave(&mut self) -> Result<(), DaemonError> {
        tracing::info!("leaving");
        let group = OWN_GROUP.to_owned();
        self.ask(cmand_client::Request::GroupLeave { group })
            .await?;
        match tokio::time::timeout(LEAVE_LIMIT, self.last_view()).await {
            Ok(left) => left?,
            Err(_) => tracing::warn!("cmand did not confirm the leave in time; exiting anyway"),
        }
        self.waits.stop().await;
        // A task that has asked for a lockspace meanwhile would wait for ever.
        for Found { name, phase } in self.kernel.survey()? {
            if let Phase::New { .. } = phase {
                tracing::info!(lockspace = name, "join refused: dlm_controld is stopping");
                self.kernel.answer(&name, -(Errno::EUNATCH as i32))?;
            }
        }
        Ok(self.kernel.end()?)
    }

    /// Waits for the own group's view without this node.
    async fn last_view(&mut self) -> Result<(), DaemonError> {
        let own = self.settings.node;
        loop {
            if let ServerFrame::Event(cmand_client::Event::Group(group)) = self.cmand.next().await?
                && group.group == OWN_GROUP
                && !group.members.contains(&own)
            {
                return Ok(());
            }
        }
    }

    /// Stops all lockspaces, as far as the kernel does so in time.
    async fn halt(&mut self) {
        let mut effects = Vec::new();
        self.core.halt(&mut effects);
        let mut left = 0;
        for effect in effects {
            if let Effect::Stop { lockspace, stays } = effect
                && self.workers.give(&lockspace, Job::Stop { stays }).is_ok()
            {
                left += 1;
            }
        }
        let stopped = async {
            while left > 0 {
                match self.done.recv().await {
                    Some(Done::Stopped { .. } | Done::Failed { .. }) => left -= 1,
                    Some(_) => {}
                    None => return,
                }
            }
        };
        if tokio::time::timeout(HALT_LIMIT, stopped).await.is_err() {
            tracing::error!("timed out waiting for the kernel to stop all lockspaces");
        }
    }
}

#[cfg(test)]
mod tests;
