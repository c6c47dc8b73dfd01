// SPDX-License-Identifier: GPL-2.0-only
//! One run of groupd's core, with CPG clients that check what they receive.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use cmand_core::{Effect, Instant, NodeId};
use groupd_core::Cluster;
use groupd_core::ipc::Fields;
use groupd_core::wire::Packet;
use groupd_core::{ClientId, Groupd, Service};
use kit::Random;

use super::client::{Client, RING_EVENT};
use super::host::{self, Recorder};
use super::require;
use crate::Violation;
use crate::coverage::input;

/// Clients below this id stay in one group each, and together see every event. Others come and go.
const OBSERVERS: u64 = 2;

/// Digests of the events of each ring, by view tag, group view and withdrawals.
pub(crate) type Histories = BTreeMap<[u64; 3], Vec<u64>>;

#[derive(Debug)]
pub(crate) struct Daemon {
    pub(crate) core: Groupd,
    pub(crate) host: Recorder,
    clients: BTreeMap<ClientId, Client>,
    view_tag: u64,
    /// The history of the last hello's epoch.
    greeted: [u64; 3],
    /// The position in that history, while in the epoch's ring.
    position: Option<usize>,
}

impl Daemon {
    pub(crate) fn new(node: NodeId, cluster: Cluster, now: Instant) -> Self {
        let mut host = Recorder::default();
        let mut daemon = Self {
            core: Groupd::new(node, cluster, &mut host),
            host,

            clients: BTreeMap::new(),
            view_tag: 0,
            greeted: [0; 3],
            position: None,
        };
        (0..=OBSERVERS).for_each(|id| daemon.connect(ClientId(id)));
        daemon.core.advance(now, &mut daemon.host);
        daemon
    }

    fn connect(&mut self, id: ClientId) {
        self.clients
            .insert(id, Client::new(self.core.node().0, id.0 as u32));
        self.core.connect(id, Service::Cpg);
        self.request(id, &host::join(&[(id.0 % OBSERVERS) as u8], id.0 as u32));
    }

    fn request(&mut self, id: ClientId, request: &[u8]) -> bool {
        self.core
            .handle_request(id, Service::Cpg, request, &mut self.host)
            .is_ok()
    }

    /// Handles an event of cmand. Any other effect ends the connection.
    #[expect(clippy::wildcard_enum_match_arm, reason = "see above")]
    pub(crate) fn handle(&mut self, now: Instant, event: Effect) {
        match event {
            Effect::View(view) => {
                self.view_tag = view.tag;
                input!(self.core, handle_view(now, view, &mut self.host));
            }
            Effect::Quorum { quorate, .. } => self.core.handle_quorum(quorate),
            Effect::Group(group) => self.core.handle_group(group),
            Effect::Message { from, payload, .. } => {
                if let Some((epoch, Packet::Hello(_))) = Packet::decode(&payload)
                    && from == self.core.node()
                {
                    self.greeted = [self.view_tag, epoch.group, epoch.withdrawals];
                }
                input!(
                    self.core,
                    handle_message(now, from, &payload, &mut self.host)
                );
            }
            _ => input!(self.core, handle_disconnect(now, &mut self.host)),
        }
    }

    pub(crate) fn has_recovered(&self, count: u32) -> bool {
        let sees_all = |client: &Client| {
            (1..=count).all(|id| client.members().iter().any(|(node, _)| *node == id))
        };
        let mut clients = self.clients.values();
        self.core.ring().is_quorate
            && clients.all(|client| sees_all(client) && client.has_own_messages())
    }

    /// A client sends a message, or is replaced.
    pub(crate) fn act(&mut self, random: &mut Random) {
        let ids: Vec<ClientId> = self.clients.keys().copied().collect();
        let id = ids[random.index(ids.len())];
        if id.0 >= OBSERVERS && random.percent(40) {
            if random.percent(50) {
                self.request(id, &Fields::new().request(1));
            }
            input!(self.core, disconnect(id));
            self.clients.remove(&id);
            return self.connect(ClientId(id.0 + 1));
        }
        let limit = if random.percent(2) { 20_000 } else { 20 };
        let payload = self.clients[&id].payload(1 + random.index(limit));
        if self.request(id, &host::mcast(&payload)) {
            self.clients.entry(id).and_modify(|client| client.sent += 1);
        }
    }

    /// Delivers events. The changes that lead to a ring differ between nodes; its members and all
    /// later events must not.
    pub(crate) fn check(&mut self, histories: &mut Histories) -> Result<(), Violation> {
        let events = std::mem::take(&mut self.host.events);
        if events.iter().any(|(_, event)| event[0] == RING_EVENT) {
            self.position = None;
        }
        for (id, event) in events {
            let Some(client) = self.clients.get_mut(&id) else {
                continue;
            };
            client.check(&event)?;
            if id.0 == 0 && event[0] == RING_EVENT && self.core.ring().number.is_multiple_of(2) {
                self.position = Some(0);
            }
            if let Some(position) = self.position.as_mut().filter(|_| id.0 < OBSERVERS) {
                let digest =
                    BuildHasherDefault::<DefaultHasher>::new().hash_one((event, client.members()));
                let history = histories.entry(self.greeted).or_default();
                history.extend((history.len() == *position).then_some(digest));
                require(
                    history[*position] == digest,
                    "a ring's nodes deliver the same events",
                )?;
                *position += 1;
            }
        }
        Ok(())
    }
}
