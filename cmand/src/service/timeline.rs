// SPDX-License-Identifier: GPL-2.0-only
//! Keeps the members' accounts of the last failure, and multicasts this node's own.
//!
//! After a failure a task polls the events of the local daemons, so none of them does any work for
//! the timeline while it fences or recovers. One account at a time waits for delivery.

mod incident;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::Path;
use std::path::PathBuf;
use std::time::Duration;

use cluster_rt::client;
use cluster_rt::client::ServerFrame;
use cluster_rt::daemons::Daemon;
use cluster_rt::events;
use cluster_rt::events::Cursor;
use cluster_rt::events::Page;
use cluster_rt::events::Query;
use cluster_rt::events::Record;
use cmand_client::timeline::Account;
use cmand_client::timeline::Timeline;
use cmand_core::Effect;
use cmand_core::NodeId;
use cmand_core::View;
use tokio::sync::mpsc;

use incident::Contacts;
use incident::Incident;

/// The pause between two polls, and the timeout of a query.
const INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Timelines {
    me: NodeId,
    socket: PathBuf,
    contacts: Contacts,
    /// The last failure that this node survived. Its task pauses while nobody receives.
    own: Option<(Incident, mpsc::Receiver<Vec<Record>>)>,
    accounts: BTreeMap<NodeId, Account>,
    /// The incident expected further events at the last poll.
    is_open: bool,
    /// Some member lacks the current state of this node's account.
    is_unsent: bool,
    is_in_flight: bool,
}

impl Timelines {
    pub(super) fn new(me: NodeId, socket: &Path) -> Self {
        Self {
            me,
            socket: socket.to_owned(),
            contacts: Contacts::default(),
            own: None,
            accounts: BTreeMap::new(),
            is_open: false,
            is_unsent: false,
            is_in_flight: false,
        }
    }

    pub(super) fn timeline(&self) -> Option<Timeline> {
        Timeline::merge(&self.accounts)
    }

    /// Returns `true` if the effect delivered an account, which concerns nobody else.
    #[expect(clippy::wildcard_enum_match_arm, reason = "few effects matter here")]
    pub(super) fn consume(&mut self, effect: &Effect, name: &dyn Fn(NodeId) -> String) -> bool {
        match effect {
            Effect::Told { from, payload } => {
                let Some(account) = Account::decode(payload) else {
                    return false;
                };
                if *from == self.me {
                    self.is_in_flight = false;
                } else {
                    self.accounts.insert(*from, account);
                }
                return true;
            }
            Effect::Event(event) => self.contacts.record(events::boot_ms(), event),
            Effect::View(view) => self.handle_view(view, name),
            Effect::Rejoining { .. } => *self = Self::new(self.me, &self.socket),
            _ => {}
        }
        false
    }

    fn handle_view(&mut self, view: &View, name: &dyn Fn(NodeId) -> String) {
        // A joiner could not get the accounts of former members.
        let continues = |node: &NodeId| view.member(*node).is_some() && !view.joined.contains(node);
        self.accounts.retain(|node, _| continues(node));
        (self.is_unsent, self.is_in_flight) = (true, false);
        if view.failed().next().is_some() && continues(&self.me) {
            let now = (events::boot_ms(), events::time_ms());
            let incident = Incident::new(self.me, view, now, &self.contacts, name);
            self.accounts.insert(self.me, incident.account().clone());
            let (sender, receiver) = mpsc::channel(1);
            tokio::spawn(poll(self.socket.clone(), sender));
            self.own = Some((incident, receiver));
            self.is_open = true;
        }
    }

    /// Waits until this node's account is to be multicast. Safe to cancel.
    pub(super) async fn next(&mut self) -> Option<Vec<u8>> {
        let (incident, polls) = self.own.as_mut()?;
        while self.is_open || self.is_unsent {
            let records = polls.recv().await?;
            if self.is_open && incident.extend(records) {
                self.accounts.insert(self.me, incident.account().clone());
                self.is_unsent = true;
            }
            self.is_open = incident.is_open(events::boot_ms());
            if self.is_unsent && !self.is_in_flight {
                (self.is_unsent, self.is_in_flight) = (false, true);
                return Some(incident.account().encode());
            }
        }
        None
    }
}

/// Sends the local daemons' new events after each interval, until the receiver is dropped.
async fn poll(cmand: PathBuf, sender: mpsc::Sender<Vec<Record>>) {
    let mut cursors = Daemon::PUBLIC.map(|it| (it, Cursor::default()));
    while let Ok(permit) = sender.reserve().await {
        tokio::time::sleep(INTERVAL).await;
        let mut records = Vec::new();
        for (daemon, cursor) in &mut cursors {
            for _ in 0..events::PAGES {
                let page = tokio::time::timeout(INTERVAL, fetch(*daemon, &cmand, *cursor)).await;
                let Ok(Some(page)) = page else { break };
                *cursor = page.cursor;
                records.extend(page.records);
                if !page.more {
                    break;
                }
            }
        }
        permit.send(records);
    }
}

async fn fetch(daemon: Daemon, cmand: &Path, cursor: Cursor) -> Option<Page> {
    if daemon == Daemon::Cmand {
        return Some(events::page(cursor));
    }
    let socket = daemon.socket(cmand);
    let (mut sender, mut receiver) = client::connect(daemon.name(), &socket).await.ok()?;
    sender.send(&Query { events: cursor }).await.ok()?;
    match receiver.next().await.ok()? {
        ServerFrame::Reply { reply, .. } => reply.ok(),
        ServerFrame::Event(()) => None,
    }
}
