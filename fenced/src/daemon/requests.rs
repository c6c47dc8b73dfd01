// SPDX-License-Identifier: GPL-2.0-only
//! Handles the requests of the control socket's clients.

use cluster_rt::server::ClientId;
use cluster_rt::server::Input;
use cluster_rt::server::Peer;
use fence_agent::Call;
use fenced_client::Refusal;
use fenced_client::RefusalKind;
use fenced_client::Reply;
use fenced_client::Request;
use fenced_core::BootId;
use fenced_core::NodeId;
use fenced_core::domain::commands::Command;
use fenced_core::wire::Message;

use super::Daemon;
use super::DaemonError;
use super::commands::acknowledgement;
use crate::report;

impl Daemon {
    /// A new daemon asks to take over.
    fn give_way(&mut self) -> Result<(), Refusal> {
        if !self.is_unwanted {
            let message =
                "the running fenced was not asked to stop; run `systemctl stop fenced` first";
            return Err(Refusal::new(RefusalKind::Busy, message.to_owned()));
        }
        tracing::info!("a new fenced is taking over; exiting");
        self.gives_way = true;
        Ok(())
    }

    pub(super) async fn handle_client(&mut self, input: Input<Request>) -> Result<(), DaemonError> {
        match input {
            Input::Request {
                client,
                peer,
                id,
                request,
            } => self.handle_request(client, peer, id, request).await,
            Input::Gone { client } => {
                self.subscribers.remove(&client);
                self.withdraw_commands(client);
                self.ensures.retain(|_, pending| pending.client != client);
                match self.needed.remove(&client) {
                    Some((reason, _)) => {
                        self.accuse_own(reason).await?;
                        self.count_lockspaces().await
                    }
                    None => Ok(()),
                }
            }
        }
    }

    /// Tells the domain how many lockspaces this node uses.
    async fn count_lockspaces(&mut self) -> Result<(), DaemonError> {
        let counts = self.needed.values().map(|(_, lockspaces)| *lockspaces);
        let count = counts.fold(0, u32::saturating_add);
        self.domain_step(|domain, fx| domain.use_lockspaces(count, fx))
            .await
    }

    /// A client is gone whose end only a reset of this node mends.
    pub(super) async fn accuse_own(&mut self, reason: String) -> Result<(), DaemonError> {
        tracing::error!(%reason, "this node must be fenced");
        let request = self.next_request;
        self.next_request += 1;
        let accuse = Message::Accuse {
            node: self.settings.domain.node,
            // Late, it must not hit the boot after.
            boot_id: self.domain.own_boot(),
            reason,
            request,
        };
        self.send(&accuse).await
    }

    pub(super) async fn handle_request(
        &mut self,
        client: ClientId,
        peer: Peer,
        id: u64,
        request: Request,
    ) -> Result<(), DaemonError> {
        if !request.is_public()
            && let Err(refusal) = peer.require_privileged()
        {
            self.server.reply(client, id, Err::<Reply, _>(refusal));
            return Ok(());
        }
        let (node, command) = match request {
            Request::Status => {
                let names = &self.settings.names;
                let mut status = report::status(&self.domain, names, self.journal.last_failure());
                let doing: Vec<&str> = self.doing.values().map(String::as_str).collect();
                status.doing = doing.join("; ");
                status.devices = self.devices.values().cloned().collect();
                let complaints = self.settings.plan.errors();
                status.complaints = complaints.map(ToString::to_string).collect();
                if !self.storage.is_open() && !status.last_failure.is_empty() {
                    let text = "this node is not unfenced yet; see `fence_tool ls`";
                    status.complaints.push(text.to_owned());
                }
                self.server
                    .reply(client, id, Ok(Reply::Status(Box::new(status))));
                return Ok(());
            }
            Request::Plan { node } => {
                if self.settings.watchdog.is_some() {
                    self.agents.plan(node, (client, id));
                } else {
                    self.tell_plan((client, id), node, None);
                }
                return Ok(());
            }
            Request::Why { node } => {
                self.tell_of((client, id), node, |daemon, node| {
                    Reply::Why(Box::new(daemon.why(node)))
                });
                return Ok(());
            }
            Request::IsFenced { node } => {
                self.tell_of((client, id), node, |daemon, node| {
                    Reply::Fenced(daemon.domain.is_fenced(node))
                });
                return Ok(());
            }
            Request::EnsureFenced {
                node,
                accept_fabric,
                reason,
            } => {
                self.begin_ensure((client, id), node, accept_fabric, reason);
                return Ok(());
            }
            Request::History => {
                let reply = Ok(Reply::History(self.history()));
                self.server.reply(client, id, reply);
                return Ok(());
            }
            Request::Test { node } => {
                self.test((client, id), node);
                return Ok(());
            }
            Request::Validate { text } => {
                self.agents
                    .validate(text, self.settings.domain.node, (client, id));
                return Ok(());
            }
            Request::Dump => {
                let reply = Ok(Reply::Dump(self.log.dump()));
                self.server.reply(client, id, reply);
                return Ok(());
            }
            Request::Subscribe { client: name } => {
                tracing::debug!(%client, name, "subscribed");
                self.server.reply(client, id, Ok(Reply::Done));
                self.subscribers.insert(client);
                self.server
                    .event(client, fenced_client::Event::State(self.told.clone()));
                return Ok(());
            }
            Request::GiveWay => {
                let reply = self.give_way().map(|()| Reply::Done);
                self.server.reply(client, id, reply);
                return Ok(());
            }
            Request::FenceWhenGone { reason, lockspaces } => {
                tracing::debug!(
                    %client, ?reason, lockspaces,
                    "client asks for this node to be fenced if it disconnects"
                );
                match reason {
                    Some(reason) => self.needed.insert(client, (reason, lockspaces)),
                    None => self.needed.remove(&client),
                };
                self.server.reply(client, id, Ok(Reply::Done));
                return self.count_lockspaces().await;
            }
            Request::Fence { node, reason, .. } if self.domain.is_in_tie(node) => {
                return self.fence_in_tie(node, &reason, (client, id)).await;
            }
            Request::Acknowledge { node, .. } if self.domain.is_in_tie(node) => {
                let boot_id = self.domain.boot_of(node);
                self.agents.look(node, boot_id, (client, id));
                return Ok(());
            }
            Request::Fence {
                node,
                boot_id,
                reason,
            } => {
                let is_own = node == self.settings.domain.node;
                let is_daemon = is_own || boot_id.is_some() || self.subscribers.contains(&client);
                let boot_id = boot_id.or(self.domain.own_boot().filter(|_| is_own));
                let command = match is_daemon {
                    true => Command::Accuse { boot_id, reason },
                    false => Command::Fence { reason },
                };
                (report::known(node, &self.settings.names), command)
            }
            Request::Unfence { node, by_hand } => match report::cut_off(node, &self.domain) {
                Ok(node) if by_hand => return self.unfence(node, client, id).await,
                Ok(node) => {
                    let (boot_id, calls) = self.way_back(node);
                    if calls.is_empty() {
                        let why = "no configured agent can unfence it from this node";
                        self.server.reply(
                            client,
                            id,
                            Err::<Reply, _>(report::still_cut_off(node, why)),
                        );
                        return Ok(());
                    }
                    self.agents.unfence((node, boot_id), calls, (client, id));
                    return Ok(());
                }
                Err(refusal) => (Err(refusal), Command::Unfence),
            },
            Request::Acknowledge { node, alive } => {
                let victim = report::victim(node, &self.domain);
                if alive.as_deref() == Some(self.name(node)) {
                    // The operator has confirmed by name that the node is alive.
                    (victim, acknowledgement())
                } else {
                    let silent =
                        victim.and_then(|node| report::silent(node, self.name(node), &self.domain));
                    if let Ok(node) = silent {
                        let mut victims = self.domain.victims();
                        let victim = victims.find(|(victim, _)| *victim == node);
                        let boot_id = victim.and_then(|(_, victim)| victim.boot_id);
                        self.agents.look(node, boot_id, (client, id));
                        return Ok(());
                    }
                    (silent, acknowledgement())
                }
            }
        };
        self.begin_command((client, id), node, command);
        Ok(())
    }

    /// An operator says that a victim has stopped, and cmand whether it was heard.
    pub(super) async fn acknowledge(
        &mut self,
        node: NodeId,
        (client, id): (ClientId, u64),
        lives: &Result<bool, String>,
    ) -> Result<(), DaemonError> {
        if !self.server.is_connected(client) {
            // The command has timed out or was interrupted during the probe.
            return Ok(());
        }
        if self.domain.is_in_tie(node) {
            return self.acknowledge_in_tie(node, (client, id), lives).await;
        }
        let stopped = report::victim(node, &self.domain)
            .and_then(|node| report::stopped(node, self.name(node), lives));
        self.begin_command((client, id), stopped, acknowledgement());
        Ok(())
    }

    /// A node's storage is on again.
    pub(super) async fn unfence(
        &mut self,
        node: NodeId,
        client: ClientId,
        id: u64,
    ) -> Result<(), DaemonError> {
        self.domain_step(|domain, fx| domain.unfenced_here(node, fx))
            .await?;
        self.begin_command((client, id), Ok(node), Command::Unfence);
        Ok(())
    }

    /// The boot in which a node was cut off, and the calls that restore its storage.
    pub(super) fn way_back(&self, node: NodeId) -> (Option<BootId>, Vec<Call>) {
        let mut history = self.domain.history();
        let record = history.find(|(other, _)| *other == node);
        let record = record.map(|(_, record)| record);
        let method = record.and_then(|record| record.method);
        let calls = self.settings.plan.unfencing(node, method);
        (record.and_then(|record| record.boot_id), calls)
    }
}
