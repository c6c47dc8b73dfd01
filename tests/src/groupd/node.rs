// SPDX-License-Identifier: GPL-2.0-only
//! One node: the cores of cmand and groupd.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use cmand_core::{Effect, Instant, NodeId};
use groupd_core::ipc::Fields;
use groupd_core::wire::Packet;
use groupd_core::{ClientId, GROUP, Groupd, Service};

use super::client::{Client, RING_EVENT};
use super::cmand::Cmand;
use super::host::{self, DETECTION_MS, HOLD_MS, Recorder};
use super::{World, require};
use crate::Violation;

/// Clients below this id stay in one group each, and together see every event. Others come and go.
const OBSERVERS: u64 = 2;

#[derive(Debug)]
pub(super) struct Node {
    pub(super) cmand: Cmand,
    daemon: Daemon,
}

impl Node {
    pub(super) fn new(id: NodeId, world: &mut World) -> Self {
        Self {
            cmand: Cmand::new(id, GROUP, world),
            daemon: Daemon::new(id, world),
        }
    }

    pub(super) fn fail(&mut self, world: &mut World) {
        let (fault, until) = (
            world.random.below(6),
            world.now.after(world.random.below(4000)),
        );
        match fault {
            0 => self.cmand.stalled_until = until,
            1 => self.daemon.stalled_until = until,
            2 => self.daemon.unpolled_until = until.after(HOLD_MS.into()),
            3 => {}
            _ => self.cmand.restart(world),
        }
        if matches!(fault, 3 | 4) {
            self.cmand.replace_client(world.now);
            self.daemon = Daemon::new(self.cmand.id, world);
        }
    }

    pub(super) fn step(&mut self, has_load: bool, world: &mut World) -> Result<(), Violation> {
        let now = world.now;
        self.cmand.step(&mut self.daemon.host.messages, world)?;
        if now < self.daemon.stalled_until {
            return Ok(());
        }
        self.daemon.step(&mut self.cmand, has_load, world)?;
        let may_be_quorate = now.since(self.cmand.ran_at) < DETECTION_MS.into()
            && now.since(self.cmand.quorate_at) <= (DETECTION_MS + HOLD_MS).into();
        require(
            may_be_quorate || !self.daemon.core.ring().is_quorate,
            "quorum expires in time",
        )
    }

    pub(super) fn has_recovered(&self, count: u32) -> bool {
        let sees_all = |client: &Client| {
            (1..=count).all(|id| client.members().iter().any(|(node, _)| *node == id))
        };
        let mut clients = self.daemon.clients.values();
        self.daemon.core.ring().is_quorate
            && clients.all(|client| sees_all(client) && client.has_own_messages())
    }
}

/// One run of groupd, with its clients.
#[derive(Debug)]
struct Daemon {
    core: Groupd,
    host: Recorder,
    stalled_until: Instant,
    /// cmand answers no polls, which makes groupd withdraw although the view stays.
    unpolled_until: Instant,
    ran_at: Instant,
    clients: BTreeMap<ClientId, Client>,
    view_tag: u64,
    /// The history of the last hello's epoch.
    greeted: [u64; 3],
    /// The position in that history, while in the epoch's ring.
    position: Option<usize>,
}

impl Daemon {
    fn new(node: NodeId, world: &World) -> Self {
        let mut host = Recorder::default();
        let mut daemon = Self {
            core: Groupd::new(node, host::cluster(world.count), &mut host),
            host,
            stalled_until: world.now,
            unpolled_until: world.now,
            ran_at: world.now,
            clients: BTreeMap::new(),
            view_tag: 0,
            greeted: [0; 3],
            position: None,
        };
        (0..=OBSERVERS).for_each(|id| daemon.connect(ClientId(id)));
        daemon.core.advance(world.now, &mut daemon.host);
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

    #[expect(clippy::wildcard_enum_match_arm, reason = "`route` passes no others")]
    fn step(
        &mut self,
        cmand: &mut Cmand,
        has_load: bool,
        world: &mut World,
    ) -> Result<(), Violation> {
        let now = world.now;
        for event in std::mem::take(&mut cmand.events) {
            match event {
                Effect::View(view) => {
                    self.view_tag = view.tag;
                    self.core.handle_view(view);
                }
                Effect::Quorum { quorate, .. } => self.core.handle_quorum(quorate),
                Effect::Group(group) => self.core.handle_group(group),
                Effect::Message { from, payload, .. } => {
                    if let Some((epoch, Packet::Hello(_))) = Packet::decode(&payload)
                        && from == self.core.node()
                    {
                        self.greeted = [self.view_tag, epoch.group, epoch.withdrawals];
                    }
                    self.core
                        .handle_message(now, from, &payload, &mut self.host);
                }
                _ => self.core.handle_disconnect(now, &mut self.host),
            }
            if world.random.percent(50) {
                self.core.advance(now, &mut self.host);
            }
            self.check(world)?;
        }
        let polled_at = std::mem::replace(&mut self.ran_at, now);
        if cmand.ran_at == now && self.unpolled_until <= now {
            self.core
                .handle_poll(polled_at, BTreeMap::new(), &mut self.host);
        }
        if has_load && world.random.percent(5) {
            self.act(world);
        }
        self.core.advance(now, &mut self.host);
        self.check(world)
    }

    fn act(&mut self, world: &mut World) {
        let ids: Vec<ClientId> = self.clients.keys().copied().collect();
        let id = ids[world.random.index(ids.len())];
        if id.0 >= OBSERVERS && world.random.percent(40) {
            if world.random.percent(50) {
                self.request(id, &Fields::new().request(1));
            }
            self.core.disconnect(id);
            self.clients.remove(&id);
            return self.connect(ClientId(id.0 + 1));
        }
        let limit = if world.random.percent(2) { 20_000 } else { 20 };
        let payload = self.clients[&id].payload(1 + world.random.index(limit));
        if self.request(id, &host::mcast(&payload)) {
            self.clients.entry(id).and_modify(|client| client.sent += 1);
        }
    }

    /// Delivers events. The changes that lead to a ring differ between nodes; its members and all
    /// later events must not.
    fn check(&mut self, world: &mut World) -> Result<(), Violation> {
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
                let history = world.histories.entry(self.greeted).or_default();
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
