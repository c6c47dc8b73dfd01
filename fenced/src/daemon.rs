// SPDX-License-Identifier: GPL-2.0-only
//! The daemon around the fence domain: one loop that waits for cmand, clients,
//! agents' reports, signals and the domain's timer, feeds the domain, and carries out
//! its effects afterwards, never inside.

mod commands;
mod ensure;
mod questions;
mod requests;
mod runs;
mod tie;
mod waits;

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use cluster_rt::client::CallError;
use cluster_rt::client::ServerFrame;
use cluster_rt::exit;
use cluster_rt::log::Log;
use cluster_rt::notify::Manager;
use cluster_rt::notify::State;
use cluster_rt::server::BindError;
use cluster_rt::server::ClientId;
use cluster_rt::server::Server;
use cluster_rt::signals::Signals;
use fence_agent::Progress;
use fence_agent::Purpose;
use fenced_client::Request;
use fenced_core::Domain;
use fenced_core::Effect;
use fenced_core::NodeId;
use fenced_core::domain::commands::Commands;
use fenced_core::domain::ensure::Ensure;
use fenced_core::wire::Message;
use fenced_core::wire::WireError;
use nix::time::ClockId;

use crate::agent::Agents;
use crate::agent::Leave;
use crate::failed_tests::FailedTests;
use crate::journal::Journal;
use crate::memory::Memory;
use crate::readiness::Readiness;
use crate::reload::Reload;
use crate::report;
use crate::settings::Settings;
use crate::storage::Storage;
use crate::successor;
use crate::successor::LEAVE_LIMIT;
use crate::tie_mark::TieMark;

/// The group all fence daemons of a cluster join.
const GROUP: &str = "fence:default";

/// Paths the daemon works with.
#[derive(Debug)]
pub(crate) struct Places {
    /// Control socket to offer.
    pub(crate) socket: PathBuf,
    /// Control socket of cmand.
    pub(crate) cmand: PathBuf,
    /// Directory for the state that outlives the daemon.
    pub(crate) state: PathBuf,
    /// The configuration file.
    pub(crate) config: PathBuf,
    /// Name of this node in it, instead of the host name.
    pub(crate) node: Option<String>,
}

/// Why the daemon ended although nobody asked it to.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DaemonError {
    #[error(transparent)]
    Bind(#[from] BindError),
    #[error("connection to cmand: {0}")]
    Cmand(#[from] CallError),
    #[error("cmand refused a request: {0}")]
    Refused(cmand_client::Refusal),
    #[error("this node was expelled from the cluster: {0}; reset it")]
    Expelled(String),
    #[error(
        "cannot decode a message from the fence daemon on node {from}: {why}. fenced exits, so \
         that it gets the fence domain's state again when it restarts. If this recurs, install \
         the same release on both nodes"
    )]
    Unreadable { from: NodeId, why: WireError },
    #[error("starting a thread: {0}")]
    Thread(std::io::Error),
}

impl DaemonError {
    /// The exit status that tells a service manager what to do.
    pub(crate) fn status(&self) -> u8 {
        match self {
            Self::Bind(BindError::Running { .. }) => exit::RUNNING,
            Self::Bind(BindError::System { .. })
            | Self::Cmand(_)
            | Self::Refused(_)
            | Self::Unreadable { .. }
            | Self::Thread(_) => exit::FAILED,
            Self::Expelled(_) => exit::RESET,
        }
    }
}

/// An `EnsureFenced` request, and where its answer goes.
#[derive(Debug)]
struct Pending {
    client: ClientId,
    id: u64,
    request: Ensure,
}

/// fenced at work.
pub(crate) struct Daemon {
    settings: Settings,
    domain: Domain,
    server: Server<Request>,
    cmand: cmand_client::Connection,
    log: Log,
    agents: Agents,
    memory: Memory,
    tie_mark: TieMark,
    storage: Storage,
    reload: Reload,
    /// The agents that runs want to start, by the numbers of these, until all daemons know of them.
    asks: BTreeMap<u64, (NodeId, Progress, Leave)>,
    /// The latest results of the monitored devices.
    devices: BTreeMap<String, fenced_client::Device>,
    failed_tests: FailedTests,
    /// The current step of each run under way, by victim.
    doing: BTreeMap<NodeId, String>,
    /// The kind and the latest end of the last step of a run against each node.
    steps: BTreeMap<NodeId, (fenced_core::Wait, fenced_core::Instant)>,
    subscribers: BTreeSet<ClientId>,
    /// Clients that must not end, why this node is fenced when one does, and how many lockspaces it
    /// has.
    needed: BTreeMap<ClientId, (String, u32)>,
    commands: Commands,
    /// The client that waits for each command, by the command's number.
    waiting: BTreeMap<u64, (ClientId, u64)>,
    /// Requests that wait until a node is fenced, by the same numbers.
    ensures: BTreeMap<u64, Pending>,
    next_request: u64,
    journal: Journal,
    /// The state last sent to subscribers.
    told: fenced_client::State,
    /// The ended boots and the excluded nodes last sent to cmand.
    told_cmand: Option<(Vec<cmand_client::Ended>, Vec<cmand_client::Kept>)>,
    /// The victims last sent to cmand, with their view.
    told_victims: fenced_client::State,
    /// The daemon was told to end, and stayed for a client.
    is_unwanted: bool,
    /// Another daemon takes over.
    gives_way: bool,
}

impl Daemon {
    /// Opens the control socket, connects to cmand and asks to join the domain.
    pub(crate) async fn start(
        settings: Settings,
        places: &Places,
        log: Log,
    ) -> Result<Self, DaemonError> {
        let mut settings = settings;
        let server = successor::bind(&places.socket).await?;
        let memory = Memory::open(&places.state, &settings.cluster).map_err(DaemonError::Thread)?;
        settings.prepare().await;
        settings.complain();
        let own = settings.plan.unfencing_at_start(settings.domain.node);
        let storage = Storage::new(own, &places.socket);
        let mut agents = Agents::new(&places.cmand);
        agents.watch(&settings.plan);
        agents.set_watchdog(settings.watchdog.clone());
        let devices = report::devices(&settings.plan);
        let mut cmand = cmand_client::connect(&places.cmand).await?;
        let client = "fenced".to_owned();
        cmand
            .0
            .send(&cmand_client::Request::Subscribe {
                client,
                answers: true,
            })
            .await?;
        cmand
            .0
            .send(&cmand_client::Request::GroupJoin {
                group: GROUP.into(),
            })
            .await?;
        if settings.two_node {
            cmand.0.send(&cmand_client::Request::WatchTies).await?;
        }
        let mut domain = Domain::new(settings.domain.clone());
        domain.remember(memory.last().clone());
        let tie_mark = TieMark::open(&places.socket);
        domain.resume_tie(tie_mark.start());
        Ok(Self {
            domain,
            settings,
            server,
            cmand,
            log,
            agents,
            memory,
            tie_mark,
            storage,
            reload: Reload::new(places.config.clone(), places.node.clone()),
            asks: BTreeMap::new(),
            devices,
            failed_tests: FailedTests::default(),
            doing: BTreeMap::new(),
            steps: BTreeMap::new(),
            subscribers: BTreeSet::new(),
            needed: BTreeMap::new(),
            waiting: BTreeMap::new(),
            commands: Commands::default(),
            ensures: BTreeMap::new(),
            next_request: 1,
            journal: Journal::default(),
            told: fenced_client::State::default(),
            told_cmand: None,
            told_victims: fenced_client::State::default(),
            is_unwanted: false,
            gives_way: false,
        })
    }

    /// Works until told to end.
    pub(crate) async fn run(
        mut self,
        mut signals: Signals,
        mut manager: Manager,
    ) -> Result<(), DaemonError> {
        let mut readiness = Readiness::new();
        let end = loop {
            // Unfencing changes the state without a step of the domain.
            self.tell();
            readiness.report(self.storage.is_open(), &manager);
            manager.follow_detection(self.settings.domain.detection_ms);
            manager.turned();
            let timer = self.timer();
            let mut is_told_to_end = false;
            let step = tokio::select! {
                frame = self.cmand.1.next() => match frame {
                    Ok(frame) => self.handle_cmand(frame).await,
                    Err(error) => Err(error.into()),
                },
                input = self.server.next() => self.handle_client(input).await,
                Some(report) = self.agents.next() => self.handle_report(report).await,
                () = tokio::time::sleep(timer) => {
                    let now = self.now();
                    self.domain_step(|domain, fx| domain.handle_timeout(now, fx)).await
                }
                _ = signals.told_to_end() => { is_told_to_end = true; Ok(()) }
                () = manager.due() => Ok(()),
                () = readiness.due() => Ok(()),
            };
            if let Err(error) = step {
                break Err(error);
            }
            if self.gives_way {
                break Ok(());
            }
            if let Err(error) = self.reconfigure().await {
                break Err(error);
            }
            if let Err(error) = self.advance_commands().await {
                break Err(error);
            }
            if let Err(error) = self.advance_ensures().await {
                break Err(error);
            }
            match self.needed.values().next() {
                None if is_told_to_end => break Ok(()),
                Some((reason, _)) if is_told_to_end => {
                    // Nobody else would have this node fenced should that come true.
                    tracing::warn!(
                        unless = %reason,
                        "refusing to stop: this node must be fenced if a connected client fails; \
                         stop that client (dlm_controld) first"
                    );
                    self.is_unwanted = true;
                }
                None | Some(_) => {}
            }
        };
        manager.tell(State::Stopping);
        if end.is_ok() {
            self.leave().await?;
        }
        self.server.shutdown().await;
        end
    }

    /// Applies a new configuration, if one is ready.
    async fn reconfigure(&mut self) -> Result<(), DaemonError> {
        let Some((version, settings)) = self.reload.take(&self.domain, &self.settings) else {
            return Ok(());
        };
        tracing::info!(version, "new configuration applied");
        settings.complain();
        let own = settings.plan.unfencing_at_start(settings.domain.node);
        self.storage.reconfigure(own);
        self.agents.watch(&settings.plan);
        self.agents.set_watchdog(settings.watchdog.clone());
        self.devices = report::devices(&settings.plan);
        self.failed_tests = FailedTests::default();
        if settings.two_node && !self.settings.two_node {
            self.cmand.0.send(&cmand_client::Request::WatchTies).await?;
        }
        self.settings = *settings;
        // A newer file may have conflicted only with the previous settings, such as by reusing
        // a node id.
        self.reload.look(&self.settings, self.agents.sender());
        let (now, config) = (self.now(), self.settings.domain.clone());
        self.domain_step(|domain, fx| domain.reconfigure(now, config, fx))
            .await
    }

    /// Leaves the domain and waits until the others know: a connection that ends before that looks
    /// like a daemon that died.
    async fn leave(&mut self) -> Result<(), DaemonError> {
        tracing::info!("leaving the fence domain");
        // The other daemons take over this daemon's runs at once.
        self.agents.stop_all();
        let leave = cmand_client::Request::GroupLeave {
            group: GROUP.into(),
        };
        self.cmand.0.send(&leave).await?;
        let own = self.settings.domain.node;
        let is_out =
            |group: &cmand_client::GroupView| group.group == GROUP && !group.members.contains(&own);
        let heard = async {
            loop {
                match self.cmand.1.next().await? {
                    ServerFrame::Event(cmand_client::Event::Group(group)) if is_out(&group) => {
                        return Ok(());
                    }
                    ServerFrame::Event(_) | ServerFrame::Reply { .. } => {}
                }
            }
        };
        match tokio::time::timeout(LEAVE_LIMIT, heard).await {
            Ok(result) => result,
            // Without a majority nothing is agreed on; the end of the connection must do.
            Err(_) => Ok(()),
        }
    }

    /// The time since the boot, which means the same to a daemon that takes over.
    fn now(&self) -> fenced_core::Instant {
        let time = ClockId::CLOCK_MONOTONIC
            .now()
            .expect("Linux has this clock");
        fenced_core::Instant(u64::try_from(Duration::from(time).as_millis()).unwrap_or(u64::MAX))
    }

    /// Time until the next timeout of the domain or of a request; an hour if there is none.
    fn timer(&self) -> Duration {
        let ensures = self.ensures.values();
        let deadlines = ensures.filter_map(|pending| pending.request.next_timeout());
        let others = [self.domain.next_timeout(), self.commands.next_timeout()];
        let due = deadlines.chain(others.into_iter().flatten()).min();
        due.map_or(Duration::from_secs(3600), |due| {
            Duration::from_millis(due.0.saturating_sub(self.now().0))
        })
    }

    fn name(&self, node: NodeId) -> &str {
        self.settings.name(node)
    }

    /// Lets the domain take one step and carries out its effects.
    async fn domain_step(
        &mut self,
        step: impl FnOnce(&mut Domain, &mut Vec<Effect>),
    ) -> Result<(), DaemonError> {
        let mut effects = Vec::new();
        step(&mut self.domain, &mut effects);
        for effect in effects {
            self.journal.record(&effect, &self.domain, &self.settings);
            crate::events::record(&effect, &self.settings);
            self.carry_out(effect).await?;
        }
        if let Some(state) = self.domain.memory() {
            self.memory.keep(state);
        }
        self.tie_mark.keep(self.domain.tie_start());
        let is_sound = self.domain.is_sound();
        self.storage.see_to(is_sound, self.agents.sender());
        self.tell_cmand().await
    }

    /// Tells cmand which boots must not be heard, which nodes must be in no view and which must
    /// stay in the configuration, when they are others than it was told. Until the domain's state
    /// is known it goes by what it was told before.
    async fn tell_cmand(&mut self) -> Result<(), DaemonError> {
        if !self.domain.is_known() {
            return Ok(());
        }
        let ended = self.domain.ended();
        let ended = ended.map(|(node, boot_id)| cmand_client::Ended { node, boot_id });
        let ended: Vec<_> = ended.collect();
        let nodes = self.domain.kept_out();
        let nodes = nodes.map(|(node, boot_id)| cmand_client::Kept { node, boot_id });
        let nodes: Vec<_> = nodes.collect();
        let told = self.told_cmand.replace((ended.clone(), nodes.clone()));
        let (told_ended, told_nodes) = told.unzip();
        if told_ended.as_ref() != Some(&ended) {
            let request = cmand_client::Request::WatchEnded { ended };
            self.cmand.0.send(&request).await?;
        }
        if told_nodes.as_ref() != Some(&nodes) {
            let request = cmand_client::Request::KeepOut { nodes };
            self.cmand.0.send(&request).await?;
        }
        let state = report::state(&self.domain.state());
        if self.told_victims != state {
            self.told_victims = state.clone();
            let request = cmand_client::Request::KeepListed {
                view: state.view,
                nodes: state.victims,
            };
            self.cmand.0.send(&request).await?;
        }
        Ok(())
    }

    async fn carry_out(&mut self, effect: Effect) -> Result<(), DaemonError> {
        match effect {
            Effect::Send(message) => self.send(&message).await?,
            Effect::Fence {
                node,
                run,
                attempt,
                first,
                is_tie,
                ..
            } => {
                let purpose = if is_tie {
                    Purpose::Tie
                } else {
                    Purpose::Victim
                };
                self.fence(purpose, node, run, (first, attempt));
            }
            Effect::Spare { node } => {
                if self.agents.spare(Purpose::Tie, node) {
                    self.doing.remove(&node);
                    tracing::info!(
                        %node, name = self.name(node),
                        "tie ended: fencing operation cancelled"
                    );
                }
            }
            Effect::TieBroken { tie, fencing } => {
                let request = cmand_client::Request::TieBroken { tie, fencing };
                self.cmand.0.send(&request).await?;
            }
            Effect::Begin { node, run } => self.let_begin(node, run),
            Effect::Open { number } => self.storage.let_begin(number),
            Effect::Abandon { node, run } => {
                self.asks.remove(&run);
                if self.agents.abandon(node, run) {
                    self.doing.remove(&node);
                    tracing::info!(
                        %node, name = self.name(node),
                        "another fence daemon has taken over"
                    );
                }
            }
            Effect::Changed => self.tell(),
            Effect::Answered { request } => {
                self.tell();
                if let Some(pending) = self.ensures.get_mut(&request) {
                    pending.request.handle_delivered();
                }
                self.commands.handle_delivered(request);
            }
            Effect::Cleared { node, .. } => {
                if self.agents.spare(Purpose::Victim, node) {
                    self.doing.remove(&node);
                    tracing::info!(%node, name = self.name(node), "fencing operation cancelled");
                }
            }
            Effect::Known => self.reload.look(&self.settings, self.agents.sender()),
            Effect::Accused { .. }
            | Effect::Unheard { .. }
            | Effect::Announced { .. }
            | Effect::Failed { .. }
            | Effect::TieOpened { .. }
            | Effect::Returned { .. }
            | Effect::GaveUp { .. }
            | Effect::Unsent(_) => {}
        }
        Ok(())
    }

    async fn send(&mut self, message: &Message) -> Result<(), DaemonError> {
        self.commands.note_sent(message);
        match message.encode() {
            Ok(payload) => {
                let group = GROUP.to_owned();
                let request = cmand_client::Request::GroupSend { group, payload };
                self.cmand.0.send(&request).await?;
            }
            Err(error) => tracing::error!(%error, "cannot encode a group message"),
        }
        Ok(())
    }

    async fn handle_cmand(
        &mut self,
        frame: ServerFrame<cmand_client::Reply, cmand_client::Event>,
    ) -> Result<(), DaemonError> {
        let event = match frame {
            ServerFrame::Event(event) => event,
            ServerFrame::Reply { reply: Ok(_), .. } => return Ok(()),
            ServerFrame::Reply {
                reply: Err(refusal),
                ..
            } => {
                return Err(DaemonError::Refused(refusal));
            }
        };
        let now = self.now();
        match event {
            cmand_client::Event::View(view) => {
                self.domain_step(|domain, fx| domain.handle_view(now, view, fx))
                    .await
            }
            cmand_client::Event::Quorum { quorate, reason } => {
                tracing::debug!(quorate, %reason, "quorum");
                self.domain_step(|domain, fx| domain.handle_quorum(now, quorate, fx))
                    .await
            }
            cmand_client::Event::Group(group) if group.group == GROUP => {
                self.domain_step(|domain, fx| domain.handle_group(now, &group, fx))
                    .await
            }
            cmand_client::Event::Message {
                group,
                from,
                payload,
            } if group == GROUP => match Message::decode(&payload) {
                Ok(message) => {
                    if let Message::Uses { lockspaces } = &message {
                        tracing::debug!(%from, lockspaces, "lockspaces in use");
                    }
                    let step = |domain: &mut Domain, fx: &mut Vec<Effect>| {
                        domain.handle_message(now, from, message, fx);
                    };
                    self.domain_step(step).await
                }
                Err(why) if why.is_fatal() => Err(DaemonError::Unreadable { from, why }),
                Err(error) => {
                    tracing::warn!(%from, %error, "message dropped");
                    Ok(())
                }
            },
            cmand_client::Event::Ping => {
                self.cmand.0.send(&cmand_client::Request::Pong).await?;
                Ok(())
            }
            cmand_client::Event::Group(_) | cmand_client::Event::Message { .. } => Ok(()),
            cmand_client::Event::Returned {
                node,
                incarnation,
                boot_id,
                stale_view,
            } => {
                let step = |domain: &mut Domain, fx: &mut Vec<Effect>| match stale_view {
                    None => domain.handle_returned(node, incarnation, boot_id, fx),
                    Some(view) => domain.handle_stale(node, boot_id, view, fx),
                };
                self.domain_step(step).await
            }
            cmand_client::Event::Remnant => Ok(()),
            cmand_client::Event::Tie(tie) => {
                self.domain_step(|domain, fx| domain.handle_tie(now, tie, fx))
                    .await
            }
            cmand_client::Event::Config { version } => {
                let sender = self.agents.sender();
                self.reload.begin(version, &self.settings, sender);
                Ok(())
            }
            cmand_client::Event::Expelled { reason } => Err(DaemonError::Expelled(reason)),
        }
    }

    /// Tells subscribers the state when it is another than they were told.
    fn tell(&mut self) {
        let state = fenced_client::State {
            awaits_unfencing: !self.storage.is_open(),
            ..report::state(&self.domain.state())
        };
        if state == self.told {
            return;
        }
        self.told = state;
        for client in &self.subscribers {
            self.server
                .event(*client, fenced_client::Event::State(self.told.clone()));
        }
    }
}
