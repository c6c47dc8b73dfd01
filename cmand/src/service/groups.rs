// SPDX-License-Identifier: GPL-2.0-only
//! The local member of each group, and the pings that show whether it is responsive.
//!
//! A hung daemon keeps its socket open and blocks its group. The core decides what follows from
//! unanswered pings.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::time::Duration;

use cluster_rt::daemons::Daemon;
use cluster_rt::events;
use cluster_rt::server::ClientId;
use cmand_client::Event;
use cmand_client::Refusal;
use cmand_client::RefusalKind;
use cmand_core::GroupView;
use cmand_core::NodeId;
use tokio::time::Instant;

use super::ports::Ports;
use super::subscribers::Subscribers;
use crate::commands::Caller;
use crate::commands::Command;
use crate::notices;
use crate::notices::Message;

/// Pings per `answer_ms`, so that one late answer does not count as a hang.
const PINGS: u32 = 10;

pub(super) struct Groups {
    owners: BTreeMap<String, ClientId>,
    /// Joins that the core has not answered.
    joins: BTreeMap<Caller, String>,
    /// Clients that have promised to answer pings.
    pingable: BTreeSet<ClientId>,
    ping_at: Instant,
    /// The daemons that have disconnected without leaving a group, and have not joined one since.
    failed: BTreeSet<&'static str>,
}

impl Groups {
    pub(super) fn new() -> Self {
        Self {
            owners: BTreeMap::new(),
            joins: BTreeMap::new(),
            pingable: BTreeSet::new(),
            ping_at: Instant::now(),
            failed: BTreeSet::new(),
        }
    }

    pub(super) fn owners(&self) -> &BTreeMap<String, ClientId> {
        &self.owners
    }

    /// A group has one member per node: the first client that asks.
    pub(super) fn join(
        &mut self,
        caller: Caller,
        group: &str,
        subscribers: &Subscribers,
    ) -> Result<(), Refusal> {
        if !subscribers.contains(caller.client) {
            let text = "subscribe before joining a group: group messages are delivered as events";
            return Err(Refusal::new(RefusalKind::Invalid, text));
        }
        if let Some(owner) = self.owners.get(group) {
            let name = subscribers.name(*owner);
            let text = format!("client {name} on this node is already a member of group {group:?}");
            return Err(Refusal::new(RefusalKind::Busy, text));
        }
        self.owners.insert(group.to_owned(), caller.client);
        self.joins.insert(caller, group.to_owned());
        Ok(())
    }

    pub(super) fn check_owner(&self, caller: Caller, group: &str) -> Result<(), Refusal> {
        if self.owners.get(group) == Some(&caller.client) {
            return Ok(());
        }
        let text = format!("this client is not a member of group {group:?}");
        Err(Refusal::new(RefusalKind::NotFound, text))
    }

    /// The core has answered a request, which may be a join.
    pub(super) fn handle_reply(&mut self, ports: &Ports, caller: Caller, is_ok: bool) {
        if let Some(group) = self.joins.remove(&caller).filter(|_| !is_ok) {
            self.disown(ports, &group);
        }
    }

    pub(super) fn handle_view(&mut self, ports: &Ports, me: NodeId, view: GroupView) {
        if let Some(member) = self.member(&view.group) {
            if !view.members.contains(&me) {
                self.disown(ports, &view.group);
            }
            ports.server.event(member, Event::Group(view));
        }
    }

    pub(super) fn deliver(&self, ports: &Ports, message: Message) {
        if let Some(member) = self.member(&message.group) {
            let encode = |framing| notices::encode(&[message], framing);
            ports.server.frames(member, encode);
        }
    }

    /// Disconnects the local members that the core has dropped from these groups.
    pub(super) fn disconnect(&mut self, ports: &Ports, groups: &[String]) {
        for group in groups {
            if let Some(member) = self.member(group) {
                ports.server.close(member);
                self.disown(ports, group);
            }
        }
    }

    /// Fails a disconnected client in its groups, in the order of their names and before its
    /// successor can join any. A node that sees the successor has therefore seen all failures.
    pub(super) fn handle_gone(&mut self, ports: &Ports, gone: ClientId, client: &str) {
        for (group, _) in self.owners.iter().filter(|(_, owner)| **owner == gone) {
            tracing::warn!(
                group,
                client,
                "client disconnected without leaving its group"
            );
            ports.core.put(Command::FailGroup(group.clone()));
        }
        let daemon = Daemon::ALL.into_iter().find(|it| it.name() == client);
        if let Some(daemon) = daemon.filter(|_| self.owners.values().any(|it| *it == gone))
            && self.failed.insert(daemon.name())
            && !Daemon::PUBLIC.contains(&daemon)
        {
            let text = format!("{client} has exited without a clean stop");
            events::publish(events::Event::new(events::Kind::DaemonDown, text));
        }
        self.owners.retain(|_, owner| *owner != gone);
        self.joins.retain(|caller, _| caller.client != gone);
        if self.pingable.remove(&gone) {
            ports.core.put(Command::ClientGone(gone));
        }
    }

    /// Records that a client joins a group.
    pub(super) fn note_running(&mut self, client: &str) {
        let is_public = Daemon::PUBLIC.iter().any(|it| it.name() == client);
        if self.failed.remove(client) && !is_public {
            let text = format!("{client} has restarted");
            events::publish(events::Event::new(events::Kind::DaemonUp, text));
        }
    }

    pub(super) fn failed_daemons(&self) -> Vec<String> {
        self.failed.iter().map(|it| (*it).to_owned()).collect()
    }

    pub(super) fn enable_pings(&mut self, client: ClientId) {
        self.pingable.insert(client);
    }

    pub(super) fn ping_at(&self) -> Instant {
        self.ping_at
    }

    /// Makes the next ping due, after a change of `answer_ms`.
    pub(super) fn restart_pings(&mut self) {
        self.ping_at = Instant::now();
    }

    pub(super) fn ping(&mut self, ports: &Ports, subscribers: &Subscribers, answer_ms: u32) {
        self.ping_at = Instant::now() + Duration::from_millis(answer_ms.into()) / PINGS;
        let owners = self.owners.values().copied().collect();
        for client in self.pingable.intersection(&owners).copied() {
            ports.server.event(client, Event::Ping);
            let name = subscribers.name(client).to_owned();
            ports.core.put(Command::ClientAsked(client, name));
        }
    }

    /// The receiver of a group's events. Until the core has answered a join, the events belong to
    /// the previous member, which has disconnected.
    fn member(&self, group: &str) -> Option<ClientId> {
        let is_joining = self.joins.values().any(|joined| joined == group);
        self.owners.get(group).copied().filter(|_| !is_joining)
    }

    fn disown(&mut self, ports: &Ports, group: &str) {
        if let Some(owner) = self.owners.remove(group)
            && self.pingable.contains(&owner)
            && self.owners.values().all(|other| *other != owner)
        {
            ports.core.put(Command::ClientGone(owner));
        }
    }
}
