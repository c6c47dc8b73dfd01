// SPDX-License-Identifier: GPL-2.0-only
//! The event loop: passes the events of cmand, clients, agents and timers to the core's [`Node`].

mod outputs;
mod questions;
mod reports;
mod requests;
mod storage;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use cluster_rt::client::CallError;
use cluster_rt::client::ServerFrame;
use cluster_rt::exit;
use cluster_rt::log::Log;
use cluster_rt::notify::Manager;
use cluster_rt::notify::State;
use cluster_rt::server::BindError;
use cluster_rt::server::Server;
use cluster_rt::signals::Signals;
use cmand_client::Event;
use cmand_client::Session;
use fenced_client::Request;
use fenced_core::Node;
use fenced_core::NodeId;
use fenced_core::node::GROUP;
use fenced_core::node::Input;
use fenced_core::node::Stored;
use fenced_core::plugs;
use fenced_core::wire::Message;
use fenced_core::wire::WireError;
use nix::time::ClockId;

use crate::agent::Agents;
use crate::devices::Devices;
use crate::journal::Journal;
use crate::monitor::Monitor;
use crate::operations::Operations;
use crate::power::PowerOn;
use crate::queries::Answer;
use crate::queries::Cmand;
use crate::queries::Queries;
use crate::readiness::Readiness;
use crate::reload::Reload;
use crate::settings::Settings;
use crate::state_file::StateFile;
use crate::storage::Storage;
use crate::successor;
use crate::successor::LEAVE_LIMIT;
use crate::tie_mark::TieMark;
use crate::unfencing::Unfencing;

/// Paths the daemon works with.
#[derive(Debug)]
pub(crate) struct Paths {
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

/// fenced at work.
pub(crate) struct Daemon {
    settings: Settings,
    node: Node,
    server: Server<Request>,
    cmand: cmand_client::Connection,
    session: Session,
    queries: Queries,
    /// The queries that cmand has yet to answer, by the id of their request.
    asked: BTreeMap<u64, Answer>,
    monitor: Monitor,
    log: Log,
    agents: Agents,
    state_file: StateFile,
    tie_mark: TieMark,
    power_on: PowerOn,
    unfencing: Unfencing,
    storage: Storage,
    reload: Reload,
    devices: Devices,
    journal: Journal,
    /// The daemon was told to end, and stayed for a client.
    is_unwanted: bool,
    /// Another daemon takes over.
    gives_way: bool,
}

impl Daemon {
    /// Opens the control socket, connects to cmand and asks to join the domain.
    pub(crate) async fn start(
        settings: Settings,
        paths: &Paths,
        log: Log,
    ) -> Result<Self, DaemonError> {
        let mut settings = settings;
        let server = successor::bind(&paths.socket).await?;
        let state_file =
            StateFile::open(&paths.state, &settings.cluster).map_err(DaemonError::Thread)?;
        settings.prepare().await;
        settings.complain();

        let (asker, queries) = Cmand::new();
        asker.tell(cmand_client::Request::WatchLate);
        let mut agents = Agents::new(asker, &paths.cmand);
        let monitor = Monitor::start(&settings.plan, settings.domain.node, agents.sender());
        agents.set_watchdog(settings.watchdog.clone());

        let mut cmand = cmand_client::connect(&paths.cmand).await?;
        let mut session = Session::new(settings.domain.node, GROUP);
        cmand.0.send(&Session::subscribe("fenced", true)).await?;
        cmand.0.send(&cmand_client::Request::WatchExpelled).await?;
        cmand.0.send(&session.join().expect("it is new")).await?;
        if settings.two_node {
            cmand.0.send(&cmand_client::Request::WatchTies).await?;
        }
        let tie_mark = TieMark::open(&paths.socket);
        let unfencing = Unfencing::new(&paths.socket);
        let storage = Storage::new(&paths.socket);
        let (power_on, owed) = PowerOn::open(&paths.state).map_err(DaemonError::Thread)?;
        let stored = Stored {
            owed,
            luns: storage.saved(),
            state: state_file.last().clone(),
            tie: tie_mark.start(),
            unfencing: unfencing.saved(),
        };
        Ok(Self {
            node: Node::new(settings.for_core(), stored),
            devices: Devices::new(&settings.plan, settings.domain.node),
            settings,
            server,
            cmand,
            session,
            queries,
            asked: BTreeMap::new(),
            monitor,
            log,
            agents,
            state_file,
            tie_mark,
            unfencing,
            storage,
            reload: Reload::new(paths.config.clone(), paths.node.clone()),
            journal: Journal::default(),
            power_on,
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
            readiness.report(!self.node.awaits_unfencing(), &manager);
            manager.follow_detection(self.settings.domain.detection_ms);
            manager.turned();
            let timer = self.timer();
            let mut is_told_to_end = false;
            let input = tokio::select! {
                frame = self.cmand.1.next() => match frame {
                    Ok(frame) => self.handle_cmand(frame).await,
                    Err(error) => Err(error.into()),
                },
                Some((request, answer)) = self.queries.recv() => self.ask(&request, answer).await,
                input = self.server.next() => Ok(self.handle_client(input)),
                Some(report) = self.agents.next() => self.handle_report(report).await,
                input = self.storage.helper.next() => Ok(Some(Input::Storage(input))),
                () = tokio::time::sleep(timer) => Ok(Some(Input::Timeout)),
                _ = signals.told_to_end() => { is_told_to_end = true; Ok(None) }
                () = manager.due() => Ok(None),
                () = readiness.due() => Ok(None),
            };
            let result = async { self.feed(input?).await }.await;
            if result.is_err() || self.gives_way {
                break result;
            }
            match self.node.guarded_failure() {
                None if is_told_to_end => break Ok(()),
                Some(reason) if is_told_to_end => {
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
        let end = match end {
            Ok(()) => self.leave().await,
            Err(error) => Err(error),
        };
        match &end {
            Ok(()) if self.gives_way => {}
            Ok(()) => self.storage.forget(),
            Err(error) => self.reboot_if_lost(error),
        }
        self.server.shutdown().await;
        end
    }

    /// Leaves the domain and waits until the others know: a connection that ends before that looks
    /// like a daemon that died.
    async fn leave(&mut self) -> Result<(), DaemonError> {
        tracing::info!("leaving the fence domain");
        // The other daemons take over this daemon's runs at once.
        self.agents.operations = Operations::default();
        if let Some(request) = self.session.leave() {
            self.cmand.0.send(&request).await?;
        }
        let heard = self.session.finish_leave(&mut self.cmand.1);
        match tokio::time::timeout(LEAVE_LIMIT, heard).await {
            Ok(result) => Ok(result?),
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

    /// The time until the core's next timeout; an hour if there is none.
    fn timer(&self) -> Duration {
        let due = self.node.next_timeout();
        Duration::from_millis(due.map_or(3_600_000, |due| due.since(self.now())))
    }

    fn name(&self, node: NodeId) -> &str {
        self.settings.name(node)
    }

    async fn ask(
        &mut self,
        request: &cmand_client::Request,
        answer: Answer,
    ) -> Result<Option<Input>, DaemonError> {
        let id = self.cmand.0.send(request).await?;
        self.asked.insert(id, answer);
        Ok(None)
    }

    async fn handle_cmand(
        &mut self,
        frame: ServerFrame<cmand_client::Reply, Event>,
    ) -> Result<Option<Input>, DaemonError> {
        let event = match frame {
            ServerFrame::Event(event) => event,
            ServerFrame::Reply { id, reply } => {
                if let Some(answer) = self.asked.remove(&id) {
                    // The task may have been cancelled.
                    let _ = answer.send(reply);
                    return Ok(None);
                }
                return reply.map(|_| None).map_err(DaemonError::Refused);
            }
        };
        if let Some(answer) = self.session.handle_event(&event) {
            self.cmand.0.send(&answer).await?;
        }
        Ok(match event {
            Event::View(view) => Some(Input::View(view)),
            Event::Quorum { quorate, reason } => {
                tracing::debug!(quorate, %reason, "quorum");
                Some(Input::Quorum(quorate))
            }
            Event::Group(group) if group.group == GROUP => Some(Input::Group(group)),
            Event::Message {
                group,
                from,
                payload,
            } if group == GROUP => decode(from, &payload)?,
            Event::Group(_) | Event::Message { .. } | Event::Remnant | Event::Ping => None,
            Event::Returned {
                node,
                incarnation,
                boot_id,
                stale_view,
            } => Some(Input::Returned {
                node,
                incarnation,
                boot_id,
                stale_view,
            }),
            Event::PeerExpelled { node, boot_id } => Some(Input::PeerExpelled(node, boot_id)),
            Event::Late(nodes) => Some(Input::Plug(plugs::Input::Late(nodes))),
            Event::Tie(tie) => Some(Input::Tie(tie)),
            Event::Config { version } => {
                self.reload
                    .begin(version, &self.settings, self.agents.sender());
                self.reload.news.take()
            }
            Event::Expelled { reason } => return Err(DaemonError::Expelled(reason)),
        })
    }
}

fn decode(from: NodeId, payload: &[u8]) -> Result<Option<Input>, DaemonError> {
    match Message::decode(payload) {
        Ok(message) => Ok(Some(Input::Message(from, Box::new(message)))),
        Err(why) if why.is_fatal() => Err(DaemonError::Unreadable { from, why }),
        Err(error) => {
            tracing::warn!(%from, %error, "message dropped");
            Ok(None)
        }
    }
}
