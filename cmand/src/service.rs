// SPDX-License-Identifier: GPL-2.0-only
//! The control socket and the signals: translates between clients and the core.
//!
//! The order of what a client gets is the order in which the core told it:
//! answers and events come from one queue, which messages pass only while it is empty.

mod answers;
mod configuration;
mod dispute;
mod keys;
mod validator;

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::time::Duration;
use std::time::SystemTime;
use std::time::UNIX_EPOCH;

use cluster_rt::config;
use cluster_rt::config::Config;
use cluster_rt::log::Log;
use cluster_rt::notify::Manager;
use cluster_rt::notify::State;
use cluster_rt::realtime;
use cluster_rt::server::ClientId;
use cluster_rt::server::Framing;
use cluster_rt::server::Input;
use cluster_rt::server::Peer;
use cluster_rt::server::Server;
use cluster_rt::signals::Blocked;
use cluster_rt::signals::Signals;
use cmand_client::Event;
use cmand_client::Refusal;
use cmand_client::RefusalKind;
use cmand_client::Reply;
use cmand_client::Request;
use cmand_core::BootId;
use cmand_core::GroupView;
use cmand_core::NodeId;
use cmand_core::RequestError;
use cmand_core::Status;
use cmand_core::Tie;
use cmand_core::View;
use cmand_core::agreement::Agreement;
use cmand_core::agreement::Proposal;
use cmand_core::precedence::Precedence;
use cmand_core::seal::Secret;
use tokio::sync::mpsc;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::mpsc::UnboundedSender;

use crate::Args;
use crate::Error;
use crate::convert;
use crate::engine::Caller;
use crate::engine::Command;
use crate::engine::Engine;
use crate::engine::Notice;
use crate::memory::Memory;
use crate::notices;
use crate::notices::Notices;
use crate::notices::Posted;
use answers::Answers;
use configuration::Motive;
use keys::KeyChange;
use validator::Validator;

/// The others must agree to a leave within this many detection times.
const LEAVE_DETECTIONS: u32 = 5;

/// Notices and requests taken before signals and timers are looked at again.
const MORE: usize = 64;

/// How long the end waits until the kernel has heard of a clean leave. It answers at once, and
/// what it says otherwise changes nothing.
const FAREWELL_LIMIT: Duration = Duration::from_secs(1);

/// The resources that the service needs.
pub(crate) struct Setup<'a> {
    pub(crate) args: &'a Args,
    pub(crate) config: Config,
    pub(crate) node: config::Node,
    /// The file that `config` is.
    pub(crate) text: String,
    pub(crate) log: &'a Log,
    pub(crate) memory: Memory,
    pub(crate) manager: Manager,
    /// Findings of the kernel thread about the lock manager, for the core; ends with that thread.
    pub(crate) findings: UnboundedReceiver<Command>,
    /// The key in the key file.
    pub(crate) key: Secret,
    /// The key stored beside the key file, to which an earlier incarnation agreed.
    pub(crate) next_key: Option<Secret>,
}

struct Service<'a> {
    setup: Setup<'a>,
    server: Server<Request>,
    engine: Engine,
    /// Subscribers and their names.
    subscribers: BTreeMap<ClientId, String>,
    /// The client that is this node's member of each group.
    owners: BTreeMap<String, ClientId>,
    /// Questions whether a node lives, until the core has answered.
    probes: BTreeMap<u64, Caller>,
    next_probe: u64,
    /// The client that is notified when a fenced boot is heard.
    watcher: Option<ClientId>,
    /// The client that handles fencing in a tie.
    tie_breaker: Option<ClientId>,
    /// The tie that the core told last; none if there is none now.
    tie: Option<Tie>,
    /// The nodes that have to be fenced, as the fence daemon said last.
    victims: Vec<NodeId>,
    /// Joins that the core has not answered.
    joins: BTreeMap<(ClientId, u64), String>,
    view: Option<View>,
    quorum: Option<(bool, String)>,
    expelled: Option<String>,
    /// When each member of the view joined: its incarnation, and seconds since the epoch.
    joined_at: BTreeMap<u32, (u64, u64)>,
    leaving: bool,
    /// The leave that a client asked for, until the core has answered.
    leave_asked: Option<Caller>,
    /// The clients that answer pings to show that they work.
    answers: Answers,
    /// The membership thread was asked whether it turns, and has not answered.
    is_turning: bool,
    /// Whether members agree to another configuration.
    agreement: Agreement,
    /// The caller that pushed a configuration on this node, until the push is accepted or refused.
    push: Option<Caller>,
    /// Why this node has proposed a file by itself, until it hears what became of it.
    motive: Option<Motive>,
    /// Whether this node's file or another member's prevails.
    precedence: Precedence,
    validator: Validator,
    /// The file that all agreed to until it is in force here, and who pushed it.
    awaited: Option<(String, String)>,
    /// Files that this node's memory has, or why not.
    kept: (UnboundedSender<Kept>, UnboundedReceiver<Kept>),
    /// A problem with this node's file that does not stop the node from working.
    config_trouble: Option<String>,
    /// Another key, while members agree on it.
    keys: KeyChange,
}

/// A proposal, and whether this node remembers it.
type Kept = (Proposal, Result<(), String>);

/// Whether the service goes on or ends.
enum Flow {
    On,
    End,
}

/// Serves until the node has left.
pub(crate) async fn run(
    setup: Setup<'_>,
    blocked: Blocked,
    start: impl FnOnce(Notices) -> Result<Engine, Error>,
) -> Result<(), Error> {
    let system = |source| Error::System {
        what: "cannot set up signal handling",
        source,
    };
    let server = Server::bind_with(&setup.args.socket, cmand_client::binary::decode_send)?;
    let (sender, mut notices) = Notices::new(server.bypass());
    let engine = start(sender)?;
    // After the last thread has begun. On a busy node messages would wait here for their turn.
    realtime::enter_below();
    let mut signals = blocked.listen().map_err(system)?;
    // Also without an address to wait for: clients are served, and a time limit of starts would end
    // a daemon that has nothing to do but to wait.
    setup.manager.tell(State::Ready);
    let mut service = Service {
        answers: Answers::new(setup.config.cluster.answer_ms),
        agreement: Agreement::new(NodeId(setup.node.id)),
        keys: KeyChange::new(&setup),
        push: None,
        motive: None,
        precedence: Precedence::new(NodeId(setup.node.id)),
        validator: Validator::new(&setup.args.socket),
        awaited: None,
        kept: mpsc::unbounded_channel(),
        config_trouble: None,
        setup,
        server,
        engine,
        subscribers: BTreeMap::new(),
        owners: BTreeMap::new(),
        probes: BTreeMap::new(),
        next_probe: 0,
        watcher: None,
        tie_breaker: None,
        tie: None,
        victims: Vec::new(),
        joins: BTreeMap::new(),
        view: None,
        quorum: None,
        expelled: None,
        joined_at: BTreeMap::new(),
        leaving: false,
        leave_asked: None,
        is_turning: false,
    };
    let result = service.serve(&mut notices, &mut signals).await;
    service.setup.manager.tell(State::Stopping);
    let Service {
        engine,
        server,
        mut setup,
        ..
    } = service;
    server.shutdown().await;
    // Without it the membership thread ends, and then the kernel's, which has told by then that
    // this node has left: its last words are not said.
    drop(engine);
    let ended = async { while setup.findings.recv().await.is_some() {} };
    let _ = tokio::time::timeout(FAREWELL_LIMIT, ended).await;
    result
}

impl Service<'_> {
    async fn serve(
        &mut self,
        notices: &mut UnboundedReceiver<Posted>,
        signals: &mut Signals,
    ) -> Result<(), Error> {
        let mut deadline = None;
        let mut handled = 0;
        loop {
            if self.leaving && deadline.is_none() {
                let detection_ms = u64::from(self.setup.config.cluster.detection_ms);
                let limit = Duration::from_millis(detection_ms) * LEAVE_DETECTIONS;
                deadline = Some(tokio::time::Instant::now() + limit);
            }
            let expired = async {
                match deadline {
                    Some(at) => tokio::time::sleep_until(at).await,
                    None => std::future::pending().await,
                }
            };
            let flow = tokio::select! {
                // Notices from the core come before new requests from clients.
                biased;
                // Before all of it: with much to do the service manager must hear that it is done.
                () = self.setup.manager.due(), if !self.is_turning => self.turn()?,
                notice = notices.recv() => self.handle_notice(notice.ok_or(Error::EngineGone)?)?,
                signal = signals.told_to_end() => self.handle_signal(signal)?,
                () = expired => {
                    let reason = self.quorum.as_ref().map(|(_, reason)| reason.clone());
                    let reason = reason.filter(|reason| !reason.is_empty());
                    let text = reason.unwrap_or_else(|| "the agreement timed out".to_owned());
                    return Err(Error::NotLeft(text));
                }
                input = self.server.next() => self.handle_input(input)?,
                Some(finding) = self.setup.findings.recv() => {
                    self.engine.command(finding)?;
                    Flow::On
                }
                Some((of, result)) = self.kept.1.recv() => {
                    self.give_verdict(of, result)?;
                    Flow::On
                }
                Some(validated) = self.validator.next() => {
                    self.handle_validated(validated)?;
                    Flow::On
                }
                () = self.keys.due() => {
                    self.handle_key_timeout()?;
                    Flow::On
                }
                () = self.answers.due() => {
                    self.ask_clients()?;
                    Flow::On
                }
            };
            if matches!(flow, Flow::End)
                || matches!(self.take_more(notices, &mut handled)?, Flow::End)
            {
                return Ok(());
            }
            self.engine.wake()?;
            // Queued output is written before more is added, or clients would fall too far behind.
            // After a single message the next wait does that, and a yield would poll once more.
            if handled >= MORE {
                handled = 0;
                tokio::task::yield_now().await;
            }
        }
    }

    /// Takes what is there without waiting: messages of groups come in bursts, and each wait costs
    /// more than a message. `handled` counts them, with the one before the call, up to [`MORE`].
    fn take_more(
        &mut self,
        notices: &mut UnboundedReceiver<Posted>,
        handled: &mut usize,
    ) -> Result<Flow, Error> {
        while *handled < MORE {
            *handled += 1;
            let flow = if let Ok(notice) = notices.try_recv() {
                self.handle_notice(notice)?
            } else if let Some(input) = self.server.try_next() {
                self.handle_input(input)?
            } else {
                return Ok(Flow::On);
            };
            if matches!(flow, Flow::End) {
                return Ok(flow);
            }
        }
        Ok(Flow::On)
    }

    /// Sends the membership thread a question that goes round with its work: a keep-alive says that
    /// both loops turn.
    fn turn(&mut self) -> Result<Flow, Error> {
        self.is_turning = true;
        self.engine.command(Command::Turn)?;
        Ok(Flow::On)
    }

    /// Leaves, unless a client is a member of a group here: it would fail in it, which for one that
    /// uses lockspaces means that this node is reset.
    fn handle_signal(&mut self, signal: &str) -> Result<Flow, Error> {
        if self.leaving {
            return Err(Error::NotLeft("received a second stop signal".to_owned()));
        }
        for (group, client) in &self.owners {
            let client = self.name_of(*client);
            tracing::warn!(
                signal,
                group,
                client,
                "refusing to stop: a client is still in a group; stop that client first"
            );
        }
        if !self.owners.is_empty() {
            return Ok(Flow::On);
        }
        tracing::info!(signal, "leaving the cluster");
        self.leaving = true;
        let (caller, force) = (None, true);
        self.engine.command(Command::Leave { caller, force })?;
        Ok(Flow::On)
    }

    fn name_of(&self, client: ClientId) -> &str {
        self.subscribers
            .get(&client)
            .map_or("unknown", String::as_str)
    }

    fn handle_input(&mut self, input: Input<Request>) -> Result<Flow, Error> {
        match input {
            Input::Request {
                client,
                peer,
                id,
                request,
            } => {
                let caller = Caller { client, id };
                match self.handle_request(caller, peer, request) {
                    Ok(Some(command)) => self.engine.command_soon(command),
                    Ok(None) => {}
                    Err(refusal) => self.reply(caller, Err(refusal)),
                }
            }
            Input::Gone { client } => self.handle_gone(client)?,
        }
        Ok(Flow::On)
    }

    fn reply(&self, caller: Caller, reply: Result<Reply, Refusal>) {
        self.server.reply(caller.client, caller.id, reply);
    }

    /// Answers, or gives the command that will be answered.
    fn handle_request(
        &mut self,
        caller: Caller,
        peer: Peer,
        request: Request,
    ) -> Result<Option<Command>, Refusal> {
        if !request.is_public() {
            peer.require_privileged()?;
        }
        Ok(match request {
            Request::Status => Some(Command::Status {
                caller,
                nodes: false,
            }),
            Request::Nodes => Some(Command::Status {
                caller,
                nodes: true,
            }),
            Request::Dump => {
                self.reply(caller, Ok(Reply::Dump(self.setup.log.dump())));
                None
            }
            Request::Subscribe { client, answers } => {
                self.subscribe(caller, client);
                if answers {
                    self.answers.promise(caller.client);
                }
                None
            }
            Request::Pong => {
                self.reply(caller, Ok(Reply::Done));
                let client = caller.client.0;
                Some(Command::ClientAnswered { client })
            }
            Request::GroupJoin { group } => Some(self.join(caller, group, false)?),
            Request::GroupJoinStateless { group } => Some(self.join(caller, group, true)?),
            Request::Binary => {
                self.reply(caller, Ok(Reply::Done));
                self.server.set_framing(caller.client, Framing::Binary);
                None
            }
            Request::GroupLeave { group } => {
                self.check_owner(caller, &group)?;
                Some(Command::LeaveGroup { caller, group })
            }
            Request::GroupSend { group, payload } => {
                self.check_owner(caller, &group)?;
                Some(Command::Send {
                    caller,
                    group,
                    payload,
                })
            }
            Request::Probe { node, boot_id } => Some(self.probe(caller, node, boot_id)?),
            Request::WatchEnded { ended } => {
                self.watcher = Some(caller.client);
                self.reply(caller, Ok(Reply::Done));
                let ended = ended.iter().map(|ended| (ended.node, ended.boot_id));
                Some(Command::WatchEnded {
                    ended: ended.collect(),
                })
            }
            Request::KeepOut { nodes } => {
                self.reply(caller, Ok(Reply::Done));
                let nodes = nodes.iter().map(|kept| (kept.node, kept.boot_id));
                Some(Command::KeepOut {
                    nodes: nodes.collect(),
                })
            }
            Request::KeepListed { view, nodes } => {
                self.reply(caller, Ok(Reply::Done));
                self.victims.clone_from(&nodes);
                Some(Command::KeepListed { view, nodes })
            }
            Request::WatchTies => {
                self.tie_breaker = Some(caller.client);
                self.reply(caller, Ok(Reply::Done));
                self.server.event(caller.client, Event::Tie(self.tie));
                None
            }
            Request::TieBroken { tie, fencing } => {
                if self.tie_breaker != Some(caller.client) {
                    let message = "only the client that watches ties can report a tie as resolved";
                    return Err(Refusal::new(RefusalKind::Invalid, message));
                }
                self.reply(caller, Ok(Reply::Done));
                Some(Command::TieBroken { tie, fencing })
            }
            Request::Unblock => {
                self.reply(caller, Ok(Reply::Done));
                Some(Command::Unblock)
            }
            Request::AcceptConfig => Some(Command::AcceptConfig { caller }),
            Request::Config => {
                self.reply(caller, Ok(Reply::Config(self.setup.text.clone())));
                None
            }
            Request::PushConfig { text } => Some(self.push_config(caller, text)?),
            Request::RotateKey { key } => Some(self.rotate_key(caller, Secret(key.0))?),
            Request::Leave { force } => {
                self.leave_asked = Some(caller);
                let caller = Some(caller);
                Some(Command::Leave { caller, force })
            }
        })
    }

    /// Asks the members of groups whether they work.
    fn ask_clients(&mut self) -> Result<(), Error> {
        let owners: BTreeSet<ClientId> = self.owners.values().copied().collect();
        for client in self.answers.ask(&owners) {
            let name = self.name_of(client).to_owned();
            self.server.event(client, &Event::Ping);
            let client = client.0;
            self.engine.command(Command::ClientAsked { client, name })?;
        }
        Ok(())
    }

    /// The command for a question whether a node lives.
    fn probe(
        &mut self,
        caller: Caller,
        node: NodeId,
        boot: Option<BootId>,
    ) -> Result<Command, Refusal> {
        if self.setup.config.node(node.0).is_none() {
            let message = format!(
                "no node has the id {node}; if it was removed from the configuration, add it again \
                 until it is fenced"
            );
            return Err(Refusal::new(RefusalKind::NotFound, message));
        }
        let token = self.next_probe;
        self.next_probe += 1;
        self.probes.insert(token, caller);
        Ok(Command::Probe { token, node, boot })
    }

    fn subscribe(&mut self, caller: Caller, name: String) {
        tracing::debug!(client = %caller.client, name, "subscribed");
        self.subscribers.insert(caller.client, name);
        self.reply(caller, Ok(Reply::Done));
        if let Some(reason) = &self.expelled {
            let reason = reason.clone();
            return self.server.event(caller.client, Event::Expelled { reason });
        }
        if let Some(view) = &self.view {
            let view = Event::View(view.clone());
            self.server.event(caller.client, view);
        }
        if let Some((quorate, reason)) = self.quorum.clone() {
            self.server
                .event(caller.client, Event::Quorum { quorate, reason });
        }
    }

    /// A group has one member per node: the first client that asks.
    fn join(
        &mut self,
        caller: Caller,
        group: String,
        is_stateless: bool,
    ) -> Result<Command, Refusal> {
        if !self.subscribers.contains_key(&caller.client) {
            let message =
                "subscribe before joining a group: group messages are delivered as events";
            return Err(Refusal::new(RefusalKind::Invalid, message));
        }
        if let Some(owner) = self.owners.get(&group) {
            let message = format!(
                "client {} on this node is already a member of group {group:?}",
                self.name_of(*owner)
            );
            return Err(Refusal::new(RefusalKind::Busy, message));
        }
        self.owners.insert(group.clone(), caller.client);
        self.joins.insert((caller.client, caller.id), group.clone());
        Ok(Command::Join {
            caller,
            group,
            is_stateless,
        })
    }

    fn check_owner(&self, caller: Caller, group: &str) -> Result<(), Refusal> {
        if self.owners.get(group) == Some(&caller.client) {
            return Ok(());
        }
        let message = format!("this client is not a member of group {group:?}");
        Err(Refusal::new(RefusalKind::NotFound, message))
    }

    /// A client that is gone without leaving its groups has failed in them.
    fn handle_gone(&mut self, client: ClientId) -> Result<(), Error> {
        let name = self.subscribers.remove(&client);
        // In the order of their names, and all before the client's successor can join any: whoever
        // sees that one in the first group knows that the failure in the others was before.
        let groups = self.owners.iter().filter(|(_, owner)| **owner == client);
        let groups: Vec<String> = groups.map(|(group, _)| group.clone()).collect();
        for group in groups {
            tracing::warn!(
                group,
                client = name.as_deref(),
                "client disconnected without leaving its group"
            );
            self.owners.remove(&group);
            self.engine.command(Command::FailGroup { group })?;
        }
        self.answers.gone(&self.engine, client)?;
        self.joins.retain(|(owner, _), _| *owner != client);
        self.probes.retain(|_, caller| caller.client != client);
        if self.tie_breaker == Some(client) {
            self.tie_breaker = None;
        }
        if self.watcher == Some(client) {
            self.watcher = None;
            self.engine
                .command(Command::WatchEnded { ended: Vec::new() })?;
        }
        Ok(())
    }

    fn handle_notice(&mut self, (notice, _token): Posted) -> Result<Flow, Error> {
        match notice {
            Notice::Turned => {
                self.is_turning = false;
                let detection_ms = self.setup.config.cluster.detection_ms;
                self.setup.manager.follow_detection(detection_ms.into());
                self.setup.manager.turned();
            }
            Notice::Waiting { reason } => self.setup.manager.tell(State::Status(reason)),
            Notice::Failed(error) => return Err(error),
            Notice::Answer { caller, result } => self.answer(caller, result)?,
            Notice::CannotLeave(error) => {
                tracing::warn!(%error, "exiting without a clean leave");
                return Ok(Flow::End);
            }
            Notice::Status {
                caller,
                nodes,
                status,
            } => self.answer_status(caller, nodes, &status),
            Notice::View(view) => {
                self.agree_on_view(&view)?;
                self.agree_on_key_in(&view)?;
                self.handle_view(view);
                self.pursue_dispute()?;
            }
            Notice::Told { from, payload } => self.handle_told(from, &payload)?,
            Notice::Quorum { quorate, reason } => {
                self.quorum = Some((quorate, reason.clone()));
                self.tell_all(&Event::Quorum { quorate, reason });
            }
            Notice::Group(view) => self.handle_group(view)?,
            Notice::Message(message) => {
                if let Some(member) = self.member_of(&message.group) {
                    let encode = |framing| notices::encode(&[message], framing);
                    self.server.frames(member, encode);
                }
            }
            Notice::Expected { of, result } => self.expected(of, result)?,
            Notice::KeyExpected { of, result } => self.judge_key(of, result)?,
            Notice::Key(news) => self.handle_key_news(news)?,
            Notice::Reconfigured => self.reconfigured()?,
            Notice::Count { node, counts } => self.count_votes(node, counts)?,
            Notice::Behind { node, at } => self.offer_file(node, at)?,
            Notice::Offered {
                from,
                text,
                is_active,
            } => self.handle_offer(from, text, is_active)?,
            Notice::Expelled { reason } => {
                self.tell_all(&Event::Expelled {
                    reason: reason.clone(),
                });
                let line = format!("expelled: {reason}");
                self.setup.manager.tell(State::Status(line));
                self.expelled = Some(reason);
                self.end_agreement()?;
                self.end_key_change()?;
            }
            Notice::Rejoining { dropped } => {
                self.disconnect_members(&dropped)?;
                self.view = None;
                self.end_agreement()?;
                self.end_key_change()?;
            }
            Notice::Refused { reason } => return Err(Error::Refused(reason)),
            Notice::Left => {
                tracing::info!("left the cluster");
                return Ok(Flow::End);
            }
            Notice::Remember { view_floor, config } => {
                let done = self.engine.report_of_write(view_floor);
                self.setup.memory.keep(view_floor, config, done);
            }
            Notice::Probed { token, alive } => {
                if let Some(caller) = self.probes.remove(&token) {
                    self.reply(caller, Ok(Reply::Alive(alive)));
                }
            }
            Notice::Returned {
                node,
                incarnation,
                boot,
                stale_view,
            } => {
                if let Some(watcher) = self.watcher {
                    let event = Event::Returned {
                        node,
                        incarnation,
                        boot_id: boot,
                        stale_view,
                    };
                    self.server.event(watcher, event);
                }
            }
            Notice::Tie(tie) => {
                self.tie = tie;
                let has_fencing = self.setup.config.fence.enabled;
                match (self.tie_breaker, tie) {
                    (Some(client), _) => self.server.event(client, Event::Tie(tie)),
                    (None, Some(tie)) if tie.view > 0 && has_fencing => tracing::warn!(
                        node = %tie.node,
                        "the other node is unreachable and cannot be fenced, because fenced is not \
                         running here; start fenced"
                    ),
                    (None, _) => {}
                }
            }
            Notice::NotProbed { token, error } => {
                if let Some(caller) = self.probes.remove(&token) {
                    self.reply(caller, Err(convert::refusal(&error)));
                }
            }
            Notice::Accepted { caller, beside } => self.reply(caller, Ok(Reply::Accepted(beside))),
        }
        Ok(Flow::On)
    }

    fn tell_all(&self, event: &Event) {
        for client in self.subscribers.keys() {
            self.server.event(*client, event);
        }
    }

    fn answer(&mut self, caller: Caller, result: Result<(), RequestError>) -> Result<(), Error> {
        // Only a refusal is answered so.
        if self.push == Some(caller) {
            self.push = None;
        }
        self.keys.refused(caller);
        if self.leave_asked == Some(caller) {
            self.leave_asked = None;
            self.leaving |= result.is_ok();
        }
        let joined = self.joins.remove(&(caller.client, caller.id));
        if let (Some(group), Err(_)) = (&joined, &result) {
            self.disown(group)?;
        }
        let result = result.map(|()| Reply::Done);
        self.reply(caller, result.map_err(|error| convert::refusal(&error)));
        Ok(())
    }

    /// A group has no local member any more. A client that is in no other group is not waited for.
    fn disown(&mut self, group: &str) -> Result<(), Error> {
        let Some(owner) = self.owners.remove(group) else {
            return Ok(());
        };
        match self.owners.values().any(|other| *other == owner) {
            true => Ok(()),
            false => self.answers.released(&self.engine, owner),
        }
    }

    /// Closes the connections of the local members that the core has dropped from these groups.
    fn disconnect_members(&mut self, groups: &[String]) -> Result<(), Error> {
        for group in groups {
            if let Some(member) = self.member_of(group) {
                self.server.close(member);
                self.disown(group)?;
            }
        }
        Ok(())
    }

    fn handle_view(&mut self, view: View) {
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let now = now.map_or(0, |since| since.as_secs());
        let old = std::mem::take(&mut self.joined_at);
        for member in &view.members {
            let (node, incarnation) = (member.node.0, member.incarnation.0);
            let since = old.get(&node).filter(|(known, _)| *known == incarnation);
            let since = since.map_or(now, |(_, since)| *since);
            self.joined_at.insert(node, (incarnation, since));
        }
        let members = view.members.len();
        let line = format!("view {}, {members} members", view.number);
        self.setup.manager.tell(State::Status(line));
        self.tell_all(&Event::View(view.clone()));
        self.view = Some(view);
    }

    /// The client that views and messages of a group are for. Until the core has answered its join,
    /// they are of the membership before it, whose client is gone.
    fn member_of(&self, group: &str) -> Option<ClientId> {
        let is_unanswered = self.joins.values().any(|joined| joined == group);
        self.owners.get(group).copied().filter(|_| !is_unanswered)
    }

    fn handle_group(&mut self, view: GroupView) -> Result<(), Error> {
        let group = view.group.clone();
        let me = cmand_core::NodeId(self.setup.node.id);
        let ended = !view.members.contains(&me);
        let Some(member) = self.member_of(&group) else {
            return Ok(());
        };
        self.server.event(member, Event::Group(view));
        if ended { self.disown(&group) } else { Ok(()) }
    }

    fn answer_status(&self, caller: Caller, nodes: bool, status: &Status) {
        let reply = if nodes {
            Reply::Nodes(self.nodes(status))
        } else {
            Reply::Status(Box::new(self.status(status)))
        };
        self.reply(caller, Ok(reply));
    }

    fn status(&self, status: &Status) -> cmand_client::Status {
        let Setup { config, node, .. } = &self.setup;
        let counters = status.counters.iter();
        cmand_client::Status {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            protocol: status.protocol,
            protocol_max: cmand_core::PROTOCOL,
            config_version: config.cluster.config_version,
            cluster: config.cluster.name.clone(),
            key: status.key.to_string(),
            node: cmand_client::NodeId(node.id),
            name: node.name.clone(),
            address: node.address.to_string(),
            addresses: addresses(node),
            membership: convert::membership(status.standing),
            view: status.view,
            members: status.members,
            expected_votes: config.cluster.expected_votes,
            total_votes: status.votes,
            node_votes: node.votes,
            quorum: status.quorum,
            quorate: status.quorate,
            reason: self.reason(status),
            groups: self.owners.keys().cloned().collect(),
            clients: self.subscribers.values().cloned().collect(),
            foreign: status.foreign.clone(),
            troubles: status
                .troubles
                .iter()
                .chain(&self.config_trouble)
                .chain(self.keys.trouble())
                .cloned()
                .collect(),
            longest_pause_ms: status.longest_pause_ms,
            counters: counters.map(|(name, n)| ((*name).to_owned(), *n)).collect(),
        }
    }

    /// Why this node may not act; empty if it may.
    fn reason(&self, status: &Status) -> String {
        if let Some(expelled) = &self.expelled {
            return expelled.clone();
        }
        let lacks_fenced = self.setup.config.fence.enabled && self.tie_breaker.is_none();
        if self.tie.is_some() && lacks_fenced && !status.quorate {
            return format!(
                "{}; fenced is not running on this node: start it",
                status.reason
            );
        }
        status.reason.clone()
    }

    fn nodes(&self, status: &Status) -> Vec<cmand_client::Node> {
        let nodes = self.setup.config.nodes.iter();
        nodes
            .filter_map(|node| {
                let known = status.nodes.get(&cmand_core::NodeId(node.id))?;
                let joined_at = self.joined_at.get(&node.id).filter(|_| known.member);
                Some(cmand_client::Node {
                    node: cmand_client::NodeId(node.id),
                    name: node.name.clone(),
                    address: node.address.to_string(),
                    votes: node.votes,
                    member: known.member,
                    heard: known.heard,
                    silent_ms: known.silent_ms,
                    longest_silent_ms: known.longest_silent_ms,
                    incarnation: known.incarnation,
                    joined_view: known.joined_view,
                    joined_at: joined_at.map(|(_, since)| *since),
                    links: if node.id == self.setup.node.id {
                        convert::own_links(node)
                    } else {
                        convert::links(&known.links)
                    },
                })
            })
            .collect()
    }
}

fn addresses(node: &config::Node) -> Vec<String> {
    let addresses = node.addresses();
    addresses.map(|(_, address)| address.to_string()).collect()
}
