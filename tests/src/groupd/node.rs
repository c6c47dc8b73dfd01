// SPDX-License-Identifier: GPL-2.0-only
//! One node: the cores of cmand and groupd, and the socket between them.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use cmand_core::{
    Absent, BootId, Config, Core, Effect, Endpoint, Incarnation, Instant, LinkId, NodeConfig,
    NodeId, RememberedConfig, Ties,
};
use groupd_core::ipc::Fields;
use groupd_core::wire::Packet;
use groupd_core::{ClientId, GROUP, Groupd, Service};

use super::client::{Client, RING_EVENT};
use super::host::{self, DETECTION_MS, HOLD_MS, Recorder};
use super::{World, require};
use crate::Violation;

/// Clients below this id stay in one group each, and together see every event. Others come and go.
const OBSERVERS: u64 = 2;

fn endpoint(node: NodeId) -> Endpoint {
    Endpoint {
        link: LinkId(0),
        address: ([127, 0, 0, 1], node.0 as u16).into(),
    }
}

fn start_cmand(node: NodeId, disk: (u64, RememberedConfig), world: &mut World) -> Core {
    let entry = |id| NodeConfig {
        name: format!("n{id}"),
        addresses: [(LinkId(0), endpoint(id).address)].into(),
        votes: 1,
        locks_on_link_0: false,
    };
    let config = Config {
        cluster: "alpha".to_owned(),
        key: vec![7; 32],
        node,
        incarnation: Incarnation(world.random.next_u64()),
        boot: BootId([node.0 as u8; 16]),
        nodes: (1..=world.count)
            .map(NodeId)
            .map(|id| (id, entry(id)))
            .collect(),
        priorities: BTreeMap::new(),
        expected_votes: world.count,
        ties: if world.count == 2 {
            Ties::Fencing
        } else {
            Ties::Nobody
        },
        wait_for_all: false,
        has_fencing: false,
        absent: Absent::default(),
        detection_ms: DETECTION_MS.into(),
        answer_ms: 30_000,
        view_floor: disk.0,
        remembered: disk.1,
        seed: world.random.next_u64(),
    };
    Core::new(config, world.now)
}

#[derive(Debug)]
pub(super) struct Node {
    id: NodeId,
    cmand: Core,
    effects: Vec<Effect>,
    disk: (u64, RememberedConfig),
    stalled_until: Instant,
    /// The last view and quorum events, which a new subscriber receives.
    state: [Option<Effect>; 2],
    /// When cmand last ran, and when it last ran with quorum.
    ran_at: Instant,
    quorate_at: Instant,
    is_joined: bool,
    daemon: Daemon,
}

impl Node {
    pub(super) fn new(id: NodeId, world: &mut World) -> Self {
        let disk = (0, RememberedConfig::Nothing);
        Self {
            id,
            cmand: start_cmand(id, disk, world),
            effects: Vec::new(),
            disk,
            stalled_until: world.now,
            state: [None, None],
            ran_at: world.now,
            quorate_at: world.now,
            is_joined: false,
            daemon: Daemon::new(id, world),
        }
    }

    pub(super) fn fail(&mut self, world: &mut World) {
        let (fault, until) = (
            world.random.below(6),
            world.now.after(world.random.below(4000)),
        );
        match fault {
            0 => self.stalled_until = until,
            1 => self.daemon.stalled_until = until,
            2 => self.daemon.unpolled_until = until.after(HOLD_MS.into()),
            3 => _ = self.cmand.fail_group(world.now, GROUP, &mut self.effects),
            _ => {
                (self.cmand, self.effects) = (start_cmand(self.id, self.disk, world), Vec::new());
                self.close_socket();
            }
        }
        if matches!(fault, 3 | 4) {
            (self.daemon, self.is_joined) = (Daemon::new(self.id, world), false);
            self.daemon
                .input
                .extend(self.state.clone().into_iter().flatten());
        }
    }

    fn close_socket(&mut self) {
        (self.state, self.is_joined) = ([None, None], false);
        self.daemon.input.push(Effect::Left);
    }

    pub(super) fn receive(&mut self, from: NodeId, datagram: &[u8], now: Instant) {
        if self.stalled_until <= now {
            self.cmand
                .handle_datagram(now, endpoint(from), datagram, &mut self.effects);
        }
    }

    pub(super) fn step(&mut self, has_load: bool, world: &mut World) -> Result<(), Violation> {
        let now = world.now;
        if self.stalled_until <= now {
            self.step_cmand(world)?;
        }
        if now < self.daemon.stalled_until {
            return Ok(());
        }
        self.daemon.step(self.ran_at == now, has_load, world)?;
        let may_be_quorate = now.since(self.ran_at) < DETECTION_MS.into()
            && now.since(self.quorate_at) <= (DETECTION_MS + HOLD_MS).into();
        require(
            may_be_quorate || !self.daemon.core.ring().is_quorate,
            "quorum expires in time",
        )
    }

    fn step_cmand(&mut self, world: &mut World) -> Result<(), Violation> {
        let now = world.now;
        self.route(world);
        for message in std::mem::take(&mut self.daemon.host.messages) {
            if self.is_joined {
                let sent = self.cmand.send(now, GROUP, &message, &mut self.effects);
                require(sent.is_ok(), "cmand accepts every message")?;
            }
        }
        if !self.is_joined && self.daemon.input.is_empty() {
            self.is_joined = self
                .cmand
                .join_group_stateless(now, GROUP, &mut self.effects)
                .is_ok();
        }
        if self.cmand.next_timeout().is_some_and(|at| at <= now) {
            self.cmand.handle_timeout(now, &mut self.effects);
        }
        self.route(world);
        self.ran_at = now;
        if matches!(self.state[1], Some(Effect::Quorum { quorate: true, .. })) {
            self.quorate_at = now;
        }
        Ok(())
    }

    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the other effects do not concern groupd"
    )]
    fn route(&mut self, world: &mut World) {
        for effect in std::mem::take(&mut self.effects) {
            match effect {
                Effect::Send { to, bytes } => {
                    world
                        .network
                        .push((self.id, NodeId(to.address.port().into()), bytes))
                }
                Effect::Remember { view_floor, config } => {
                    self.disk = (view_floor, config);
                    self.cmand
                        .stored(world.now, Ok(view_floor), &mut self.effects);
                }
                Effect::View(_) | Effect::Quorum { .. } => {
                    let is_quorum = matches!(effect, Effect::Quorum { .. });
                    self.state[usize::from(is_quorum)] = Some(effect.clone());
                    self.daemon.input.push(effect);
                }
                Effect::Group(_) | Effect::Message { .. } if self.is_joined => {
                    self.daemon.input.push(effect)
                }
                Effect::Rejoining { dropped, .. } if !dropped.is_empty() => self.close_socket(),
                _ => {}
            }
        }
        if !self.effects.is_empty() {
            self.route(world);
        }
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
    /// cmand's events. [`Effect::Left`] stands for the end of the connection.
    input: Vec<Effect>,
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
            input: Vec::new(),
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
        cmand_runs: bool,
        has_load: bool,
        world: &mut World,
    ) -> Result<(), Violation> {
        let now = world.now;
        for event in std::mem::take(&mut self.input) {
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
        if cmand_runs && self.unpolled_until <= now {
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
