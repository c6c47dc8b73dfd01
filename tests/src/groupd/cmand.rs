// SPDX-License-Identifier: GPL-2.0-only
//! cmand's core, and the socket to its one client.

use std::collections::BTreeMap;

use cmand_core::{
    Absent, BootId, Config, Core, Effect, Endpoint, Incarnation, Instant, LinkId, NodeConfig,
    NodeId, RememberedConfig, Ties,
};

use super::host::DETECTION_MS;
use super::{World, require};
use crate::Violation;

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
        is_permissive: false,
        view_floor: disk.0,
        open: None,
        half: None,
        remembered: disk.1,
        seed: world.random.next_u64(),
    };
    Core::new(config, world.now)
}

#[derive(Debug)]
pub(super) struct Cmand {
    pub(super) id: NodeId,
    group: &'static str,
    core: Core,
    effects: Vec<Effect>,
    disk: (u64, RememberedConfig),
    pub(super) stalled_until: Instant,
    /// The last view and quorum events, which a new subscriber receives.
    state: [Option<Effect>; 2],
    /// When cmand last ran, and when it last ran with quorum.
    pub(super) ran_at: Instant,
    pub(super) quorate_at: Instant,
    is_joined: bool,
    /// The client's unread events. [`Effect::Left`] stands for the end of the connection.
    pub(super) events: Vec<Effect>,
}

impl Cmand {
    pub(super) fn new(id: NodeId, group: &'static str, world: &mut World) -> Self {
        let disk = (0, RememberedConfig::Nothing);
        Self {
            id,
            group,
            core: start_cmand(id, disk, world),
            effects: Vec::new(),
            disk,
            stalled_until: world.now,
            state: [None, None],
            ran_at: world.now,
            quorate_at: world.now,
            is_joined: false,
            events: Vec::new(),
        }
    }

    pub(super) fn restart(&mut self, world: &mut World) {
        (self.core, self.effects) = (start_cmand(self.id, self.disk, world), Vec::new());
        self.close_socket();
    }

    /// The client has crashed, and its successor has subscribed.
    pub(super) fn replace_client(&mut self, now: Instant) {
        if std::mem::take(&mut self.is_joined) {
            _ = self.core.fail_group(now, self.group, &mut self.effects);
        }
        self.events = self.state.clone().into_iter().flatten().collect();
    }

    fn close_socket(&mut self) {
        (self.state, self.is_joined) = ([None, None], false);
        self.events.push(Effect::Left);
    }

    pub(super) fn receive(&mut self, from: NodeId, datagram: &[u8], now: Instant) {
        if self.stalled_until <= now {
            self.core
                .handle_datagram(now, endpoint(from), datagram, &mut self.effects);
        }
    }

    pub(super) fn step(
        &mut self,
        messages: &mut Vec<Vec<u8>>,
        world: &mut World,
    ) -> Result<(), Violation> {
        let now = world.now;
        if now < self.stalled_until {
            return Ok(());
        }
        self.route(world);
        for message in std::mem::take(messages) {
            if self.is_joined {
                let sent = self.core.send(now, self.group, &message, &mut self.effects);
                require(sent.is_ok(), "cmand accepts every message")?;
            }
        }
        if !self.is_joined && self.events.is_empty() {
            self.is_joined = self
                .core
                .join_group_stateless(now, self.group, &mut self.effects)
                .is_ok();
        }
        if self.core.next_timeout().is_some_and(|at| at <= now) {
            self.core.handle_timeout(now, &mut self.effects);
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
                Effect::Remember(write) => {
                    self.disk = (write.view_floor, write.config);
                    self.core.stored(world.now, Ok(write), &mut self.effects);
                }
                Effect::View(_) | Effect::Quorum { .. } => {
                    let is_quorum = matches!(effect, Effect::Quorum { .. });
                    // Quorum may be lost again within the same tick.
                    if matches!(effect, Effect::Quorum { quorate: true, .. }) {
                        self.quorate_at = world.now;
                    }
                    self.state[usize::from(is_quorum)] = Some(effect.clone());
                    self.events.push(effect);
                }
                Effect::Group(_) | Effect::Message { .. } if self.is_joined => {
                    self.events.push(effect)
                }
                Effect::Rejoining { dropped, .. } if !dropped.is_empty() => self.close_socket(),
                _ => {}
            }
        }
        if !self.effects.is_empty() {
            self.route(world);
        }
    }
}
