// SPDX-License-Identifier: GPL-2.0-only
//! Cores, a wire between them that loses, delays, doubles and overtakes, and a
//! clock. One seed decides everything.

use kit::Random;
use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::collections::VecDeque;
use std::net::SocketAddr;

use crate::Absent;
use crate::BootId;
use crate::Config;
use crate::Core;
use crate::Effect;
use crate::Endpoint;
use crate::Incarnation;
use crate::Instant;
use crate::LinkId;
use crate::NodeConfig;
use crate::NodeId;
use crate::RememberedConfig;
use crate::Standing;
use crate::Tie;
use crate::Ties;
use crate::changes::FileRef;
use crate::seal::Keys;

use super::check::History;
use super::daemon::Daemon;
use super::daemon::Desk;
use super::daemon::Disk;
use super::daemon::Planted;
use super::witness::Witnesses;

pub(super) const DETECTION_MS: u64 = 1000;
pub(super) const ANSWER_MS: u64 = 10_000;
pub(super) const GROUP: &str = "g";

pub(super) fn address(node: NodeId) -> SocketAddr {
    endpoint(node, LinkId(0)).address
}

/// Where a node is on a link.
pub(super) fn endpoint(node: NodeId, link: LinkId) -> Endpoint {
    let address = SocketAddr::from(([10, link.0, 0, u8::try_from(node.0).unwrap()], 5405));
    Endpoint { link, address }
}

/// An address on the first link.
pub(super) fn first(address: SocketAddr) -> Endpoint {
    let link = LinkId(0);
    Endpoint { link, address }
}

/// On which link, from whom, to whom, and what.
type Datagram = (LinkId, NodeId, NodeId, Vec<u8>);

/// The faults that the network applies to packets.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Faults {
    pub(super) loss_percent: u64,
    pub(super) double_percent: u64,
    pub(super) delay_ms_max: u64,
}

#[derive(Debug)]
pub(super) struct Node {
    pub(super) core: Option<Core>,
    pub(super) paused_until: Option<Instant>,
    pub(super) held: Vec<(Endpoint, Vec<u8>)>,
    pub(super) floor: u64,
    pub(super) half: Option<u64>,
    pub(super) open: Option<crate::OpenVote>,
    /// The expelled nodes that have asked it for a reset.
    pub(super) resets: BTreeSet<NodeId>,
    pub(super) remembered: RememberedConfig,
    /// The nodes in its file; all, unless it has one of its own.
    pub(super) file: BTreeSet<NodeId>,
    /// Whether it joins the group in each incarnation.
    pub(super) joins: bool,
    pub(super) votes: u32,
    /// How often the machine was reset.
    boots: u8,
    /// The tie it told of last.
    pub(super) tie: Option<Tie>,
    /// Its file since it was given another one.
    pub(super) given: Option<FileRef<()>>,
    pub(super) daemon: Daemon,
    pub(super) disk: Disk,
    /// How long a write of the view number takes. A crash meanwhile loses it.
    pub(super) sync_ms: u64,
    /// The outstanding writes of the view number, and when each completes.
    writes: VecDeque<(Instant, crate::StateWrite)>,
    /// Writes fail with this error.
    pub(super) write_error: Option<String>,
    /// The highest protocol of its release.
    pub(super) protocol: u16,
    /// The offset of its microsecond clock; `None` if it measures no round trips.
    pub(super) clock_us: Option<u32>,
    /// The start of its newest watchdog lease.
    pub(super) lease: Option<Instant>,
}

#[derive(Debug)]
pub(super) struct Cluster {
    pub(super) now: Instant,
    pub(super) random: Random,
    pub(super) nodes: BTreeMap<NodeId, Node>,
    pub(super) faults: Faults,
    /// Directions that nothing passes.
    pub(super) cut: BTreeSet<(NodeId, NodeId)>,
    /// Where somebody sends to, and nobody is.
    pub(super) strays: BTreeSet<Endpoint>,
    /// Links between the nodes.
    pub(super) links: u8,
    /// Whether lock managers know the first link only.
    pub(super) locks_on_link_0: bool,
    /// Directions that nothing passes on one link.
    pub(super) cut_links: BTreeSet<(LinkId, NodeId, NodeId)>,
    /// Share of packets that a link loses, percent.
    pub(super) lossy: BTreeMap<LinkId, u64>,
    /// Share of packets that one direction loses, percent.
    pub(super) lossy_to: BTreeMap<(NodeId, NodeId), u64>,
    /// By how much longer a link takes.
    pub(super) slow_ms: BTreeMap<LinkId, u64>,
    /// The longest datagram that a link carries, where it is less than any.
    pub(super) longest_on: BTreeMap<LinkId, usize>,
    /// The longest datagram that a direction carries, where it is less than any.
    pub(super) longest: BTreeMap<(NodeId, NodeId), usize>,
    wire: BTreeMap<(Instant, u64), Datagram>,
    sent: u64,
    pub(super) history: History,
    pub(super) recorded: Vec<(NodeId, NodeId, Vec<u8>)>,
    /// On which links that was.
    pub(super) recorded_on: Vec<LinkId>,
    pub(super) record: bool,
    pub(super) print: bool,
    pub(super) ties: Ties,
    pub(super) wait_for_all: bool,
    pub(super) has_fencing: bool,
    /// Whether clients join the group as stateless members, also after they were dropped from it.
    pub(super) is_stateless: bool,
    pub(super) desk: Desk,
    pub(super) witnesses: Witnesses,
}

impl Cluster {
    pub(super) fn new(seed: u64, count: u32) -> Self {
        let nodes = (1..=count).map(|id| {
            let node = Node {
                core: None,
                paused_until: None,
                held: Vec::new(),
                floor: 0,
                remembered: RememberedConfig::Nothing,
                half: None,
                open: None,
                resets: BTreeSet::new(),
                file: (1..=count).map(NodeId).collect(),
                joins: true,
                votes: 1,
                boots: 0,
                tie: None,
                given: None,
                daemon: Daemon::default(),
                disk: Disk::default(),
                sync_ms: 0,
                writes: VecDeque::new(),
                write_error: None,
                protocol: cmand_view::protocols::CMAND.max,
                lease: None,
                clock_us: None,
            };
            (NodeId(id), node)
        });
        Self {
            now: Instant(1_000_000),
            random: Random::new(seed),
            nodes: nodes.collect(),
            faults: Faults {
                delay_ms_max: 2,
                ..Faults::default()
            },
            cut: BTreeSet::new(),
            strays: BTreeSet::new(),
            links: 1,
            cut_links: BTreeSet::new(),
            lossy: BTreeMap::new(),
            lossy_to: BTreeMap::new(),
            slow_ms: BTreeMap::new(),
            longest_on: BTreeMap::new(),
            longest: BTreeMap::new(),
            wire: BTreeMap::new(),
            sent: 0,
            history: History::new(count),
            recorded: Vec::new(),
            recorded_on: Vec::new(),
            record: false,
            print: std::env::var_os("CORE_TEST_PRINT").is_some(),
            ties: Ties::Nobody,
            wait_for_all: false,
            has_fencing: true,
            is_stateless: false,
            desk: Desk::default(),
            witnesses: Witnesses::default(),
            locks_on_link_0: false,
        }
    }

    pub(super) fn config(&mut self, node: NodeId) -> Config {
        let file = &self.nodes[&node].file;
        let expected_votes = file.iter().map(|id| self.nodes[id].votes).sum();
        let nodes = file.iter().map(|id| {
            let config = NodeConfig {
                name: format!("n{id}"),
                addresses: (0..self.links)
                    .map(|link| (LinkId(link), endpoint(*id, LinkId(link)).address))
                    .collect(),
                votes: self.nodes[id].votes,
                locks_on_link_0: self.locks_on_link_0,
            };
            (*id, config)
        });
        let config = Config {
            cluster: "alpha".to_owned(),
            key: self.nodes[&node].disk.key.0.clone(),
            node,
            incarnation: Incarnation(self.random.next_u64()),
            boot: self.boot(node),
            nodes: nodes.collect(),
            priorities: BTreeMap::new(),
            expected_votes,
            ties: self.ties.clone(),
            wait_for_all: self.wait_for_all,
            has_fencing: self.has_fencing,
            absent: Absent::default(),
            detection_ms: DETECTION_MS,
            answer_ms: ANSWER_MS,
            is_permissive: false,
            view_floor: self.nodes[&node].floor,
            open: self.nodes[&node]
                .open
                .clone()
                .filter(|_| self.nodes[&node].floor > 0),
            half: self.nodes[&node]
                .half
                .filter(|_| self.nodes[&node].floor > 0),
            remembered: self.nodes[&node].remembered,
            seed: self.random.next_u64(),
        };
        match self.nodes[&node].given.clone() {
            Some(given) => Config {
                has_fencing: self.has_fencing && !given.live.is_permissive,
                ..config.with(given.live.clone())
            },
            None => config,
        }
    }

    fn boot(&self, node: NodeId) -> BootId {
        let mut boot = [u8::try_from(node.0).unwrap(); 16];
        boot[0] = boot[0].wrapping_add(self.nodes[&node].boots);
        BootId(boot)
    }

    /// The machine of a node is reset, and stays without power until it is started.
    pub(super) fn reset(&mut self, node: u32) {
        self.crash(NodeId(node));
        self.nodes.get_mut(&NodeId(node)).unwrap().boots += 1;
    }

    /// A machine is reverted to a snapshot with memory. The history sees a new incarnation.
    pub(super) fn revive(&mut self, node: u32, snapshot: Option<Core>) {
        self.history.begin(NodeId(node), Incarnation(0));
        self.nodes.get_mut(&NodeId(node)).unwrap().core = snapshot;
    }

    /// Another machine takes the place of one, and has nothing on its disk.
    pub(super) fn replace(&mut self, node: NodeId) {
        self.reset(node.0);
        let slot = self.nodes.get_mut(&node).unwrap();
        (slot.floor, slot.remembered) = (0, RememberedConfig::Nothing);
    }

    pub(super) fn start(&mut self, node: NodeId) {
        let config = self.config(node);
        self.start_with(node, config);
    }

    pub(super) fn start_with(&mut self, node: NodeId, config: Config) {
        self.history.begin(node, config.incarnation);
        self.witnesses.set_petition(self.now, node, None);
        let mut core = Core::new(config, self.now);
        let slot = self.nodes.get_mut(&node).unwrap();
        core.limit_protocol(slot.protocol);
        slot.writes.clear();
        slot.core = Some(core);
        slot.paused_until = None;
        slot.held.clear();
        let joins = slot.joins;
        self.with(node, |core, _, _| core.keep_listed(0, &[]));
        self.start_daemon(node);
        if joins {
            self.join(node);
        }
    }

    fn join(&mut self, node: NodeId) {
        let join = if self.is_stateless {
            Core::join_group_stateless
        } else {
            Core::join_group
        };
        self.with(node, |core, now, fx| join(core, now, GROUP, fx))
            .unwrap();
    }

    pub(super) fn start_all(&mut self) {
        let ids: Vec<NodeId> = self.nodes.keys().copied().collect();
        for id in ids {
            self.start(id);
        }
    }

    pub(super) fn crash(&mut self, node: NodeId) {
        let slot = self.nodes.get_mut(&node).unwrap();
        (slot.core, slot.tie) = (None, None);
        slot.writes.clear();
        slot.daemon = Daemon::default();
        self.history.end(node);
    }

    /// The last words of an incarnation are said on all links, and on the first one by the kernel
    /// as well, from other ports than its own.
    pub(super) fn say_last_words(&mut self, node: NodeId, incarnation: Incarnation) {
        let others: Vec<NodeId> = self.nodes.keys().copied().collect();
        for to in others.into_iter().filter(|to| *to != node) {
            for link in (0..self.links).chain([0]).map(LinkId) {
                let is_cut = self.cut_links.contains(&(link, node, to));
                if is_cut || self.cut.contains(&(node, to)) {
                    continue;
                }
                let mut from = endpoint(node, link);
                from.address.set_port(40_000);
                let word = Keys::new("alpha", &[7; 32]).last_word(node, incarnation, to, link);
                self.receive_at(to, from, word);
            }
        }
    }

    pub(super) fn core(&self, node: u32) -> &Core {
        self.nodes[&NodeId(node)].core.as_ref().unwrap()
    }

    /// Lets a core do something and carries out its effects.
    pub(super) fn with<T>(
        &mut self,
        node: NodeId,
        action: impl FnOnce(&mut Core, Instant, &mut Vec<Effect>) -> T,
    ) -> T {
        let mut fx = Vec::new();
        let slot = self.nodes.get_mut(&node).unwrap();
        let core = slot.core.as_mut().unwrap();
        if let Some(offset) = slot.clock_us {
            core.set_microseconds(offset.wrapping_add((self.now.0 * 1000) as u32));
        }
        let result = action(core, self.now, &mut fx);
        let is_dropped = fx.iter().any(
            |effect| matches!(effect, Effect::Rejoining { dropped, .. } if dropped == &[GROUP]),
        );
        for effect in fx {
            self.carry_out(node, effect);
        }
        if is_dropped {
            self.join(node);
        }
        self.complete_writes(node);
        result
    }

    fn carry_out(&mut self, node: NodeId, effect: Effect) {
        if self.print && !matches!(effect, Effect::Send { .. }) {
            println!("{} n{node}: {effect:?}", self.now.0);
        }
        match effect {
            Effect::Send { to, .. } if self.strays.contains(&to) => {}
            Effect::Send { to, bytes } => {
                let mut nodes = self.nodes.keys().copied();
                let node_there = nodes.find(|id| endpoint(*id, to.link) == to);
                self.send(to.link, node, node_there.unwrap(), bytes);
            }
            Effect::PeerExpelled(other, _) => {
                self.nodes.get_mut(&node).unwrap().resets.extend([other])
            }
            Effect::Remember(write) => {
                let planted = self.desk.planted;
                let node = self.nodes.get_mut(&node).unwrap();
                let done = self.now.after(node.sync_ms);
                node.writes.push_back((done, write.clone()));
                if !(node.daemon.staged.is_some() && planted == Some(Planted::Unremembered)) {
                    node.remembered = write.config;
                }
            }
            Effect::Event(event @ crate::Event::GroupTableDiffers { .. }) => {
                panic!("n{node}: {event}")
            }
            Effect::Tie(tie) => self.nodes.get_mut(&node).unwrap().tie = tie,
            Effect::Lease(start) | Effect::LastLease(start) => {
                let lease = &mut self.nodes.get_mut(&node).unwrap().lease;
                *lease = Some(start).max(*lease);
            }
            Effect::Petition(petition) => self.witnesses.set_petition(self.now, node, petition),
            Effect::Left => {
                let slot = self.nodes.get_mut(&node).unwrap();
                (slot.core, slot.daemon) = (None, Daemon::default());
                self.history.end(node);
            }
            Effect::Rejoining { incarnation, .. } => {
                self.history.begin(node, incarnation);
                self.notify_daemon(node, effect);
            }
            other => {
                self.history.note(self.now, node, other.clone());
                self.notify_daemon(node, other);
            }
        }
    }

    fn send(&mut self, link: LinkId, from: NodeId, to: NodeId, bytes: Vec<u8>) {
        if self.record {
            self.recorded.push((from, to, bytes.clone()));
            self.recorded_on.push(link);
        }
        let lost_percent = self.lossy.get(&link).or(self.lossy_to.get(&(from, to)));
        let lost_percent = lost_percent.copied().unwrap_or(0);
        if lost_percent > 0 && self.random.percent(lost_percent) {
            return;
        }
        let slow_ms = self.slow_ms.get(&link).copied().unwrap_or(0);
        let copies = 1 + u64::from(self.random.percent(self.faults.double_percent));
        for _ in 0..copies {
            if self.random.percent(self.faults.loss_percent) {
                continue;
            }
            let delay = 1 + self.random.below(self.faults.delay_ms_max) + slow_ms;
            self.sent += 1;
            let at = (self.now.after(delay), self.sent);
            self.wire.insert(at, (link, from, to, bytes.clone()));
        }
    }

    pub(super) fn inject(&mut self, from: NodeId, to: NodeId, bytes: Vec<u8>) {
        self.inject_on(LinkId(0), from, to, bytes);
    }

    pub(super) fn inject_on(&mut self, link: LinkId, from: NodeId, to: NodeId, bytes: Vec<u8>) {
        self.sent += 1;
        let at = (self.now, self.sent);
        self.wire.insert(at, (link, from, to, bytes));
    }

    /// The next thing that happens, if it is before the limit.
    fn next(&self, limit: Instant) -> Option<Instant> {
        let wire = self.wire.keys().next().map(|(at, _)| *at);
        let timers = self.nodes.iter().flat_map(|(id, node)| {
            let core = node.core.as_ref().and_then(Core::next_timeout);
            match node.paused_until {
                Some(until) => [Some(until), None, None],
                None => [
                    core,
                    self.daemon_at(*id),
                    node.writes.front().map(|write| write.0),
                ],
            }
        });
        let timers = timers.chain([self.witnesses.next_at()]);
        timers.flatten().chain(wire).min().filter(|at| *at <= limit)
    }

    pub(super) fn run(&mut self, ms: u64) {
        let limit = self.now.after(ms);
        while let Some(at) = self.next(limit) {
            self.now = self.now.max(at);
            self.step();
        }
        self.now = limit;
    }

    /// Runs until a condition holds; says how long it took.
    pub(super) fn run_until(&mut self, limit_ms: u64, done: impl Fn(&Self) -> bool) -> Option<u64> {
        let begin = self.now;
        let limit = begin.after(limit_ms);
        loop {
            if done(self) {
                return Some(self.now.since(begin));
            }
            let at = self.next(limit)?;
            self.now = self.now.max(at);
            self.step();
        }
    }

    fn step(&mut self) {
        while let Some(first) = self.wire.first_entry() {
            if first.key().0 > self.now {
                break;
            }
            let (link, from, to, bytes) = first.remove();
            let longest = self.longest.get(&(from, to));
            let longest = longest.into_iter().chain(self.longest_on.get(&link));
            let is_short = longest.min().is_none_or(|longest| bytes.len() <= *longest);
            let is_cut =
                self.cut.contains(&(from, to)) || self.cut_links.contains(&(link, from, to));
            if !is_cut && is_short {
                self.receive_at(to, endpoint(from, link), bytes);
            }
        }
        let ids: Vec<NodeId> = self.nodes.keys().copied().collect();
        for id in ids {
            self.wake(id);
            let node = &self.nodes[&id];
            let due = node.core.as_ref().and_then(Core::next_timeout);
            if node.paused_until.is_none() && due.is_some_and(|at| at <= self.now) {
                self.with(id, |core, now, fx| core.handle_timeout(now, fx));
            }
            if self.nodes[&id].paused_until.is_none() {
                self.complete_writes(id);
                self.wake_daemon(id);
            }
        }
        self.run_witnesses();
        self.history.watch(self.now, &self.nodes);
    }

    fn complete_writes(&mut self, id: NodeId) {
        loop {
            let node = self.nodes.get_mut(&id).unwrap();
            let Some((_, write)) = node.writes.pop_front_if(|(done, _)| *done <= self.now) else {
                return;
            };
            let result = node.write_error.clone().map_or(Ok(write.clone()), Err);
            if result.is_ok() {
                (node.floor, node.half, node.open) = (write.view_floor, write.half, write.open);
            }
            if node.core.is_some() {
                self.with(id, |core, now, fx| core.stored(now, result, fx));
            }
        }
    }

    pub(super) fn receive(&mut self, to: NodeId, from: SocketAddr, bytes: Vec<u8>) {
        self.receive_at(to, first(from), bytes);
    }

    fn receive_at(&mut self, to: NodeId, from: Endpoint, bytes: Vec<u8>) {
        let node = self.nodes.get_mut(&to).unwrap();
        if node.core.is_none() {
            return;
        }
        if node.paused_until.is_some() {
            node.held.push((from, bytes));
            return;
        }
        self.with(to, |core, now, fx| {
            core.handle_datagram(now, from, &bytes, fx)
        });
    }

    /// Ends a pause; what came meanwhile was kept in the socket.
    fn wake(&mut self, id: NodeId) {
        let node = self.nodes.get_mut(&id).unwrap();
        if node.paused_until.is_none_or(|until| until > self.now) {
            return;
        }
        node.paused_until = None;
        for (from, bytes) in std::mem::take(&mut node.held) {
            self.receive_at(id, from, bytes);
        }
    }

    pub(super) fn isolate(&mut self, node: u32) {
        let node = NodeId(node);
        let others: Vec<NodeId> = self.nodes.keys().copied().collect();
        for other in others.into_iter().filter(|other| *other != node) {
            self.cut.insert((node, other));
            self.cut.insert((other, node));
        }
    }

    /// Cuts a link between all nodes.
    pub(super) fn cut_link(&mut self, link: u8) {
        let ids: Vec<NodeId> = self.nodes.keys().copied().collect();
        for from in &ids {
            let to = ids.iter().filter(|to| *to != from);
            self.cut_links
                .extend(to.map(|to| (LinkId(link), *from, *to)));
        }
    }

    pub(super) fn heal(&mut self) {
        self.cut.clear();
        self.cut_links.clear();
        self.lossy.clear();
        self.lossy_to.clear();
        self.slow_ms.clear();
        self.longest.clear();
        self.faults = Faults {
            delay_ms_max: 2,
            ..Faults::default()
        };
        for node in self.nodes.values_mut() {
            node.paused_until = node.paused_until.map(|_| self.now);
        }
    }

    /// All running nodes are quorate in one view of exactly them, and have
    /// nothing left to deliver.
    pub(super) fn is_whole(&self) -> bool {
        let running: Vec<NodeId> = self
            .nodes
            .iter()
            .filter(|(_, node)| node.core.is_some())
            .map(|(id, _)| *id)
            .collect();
        let views: BTreeSet<u64> = running
            .iter()
            .map(|id| self.core(id.0).status(self.now).view)
            .collect();
        views.len() == 1
            && running.iter().all(|id| {
                let status = self.core(id.0).status(self.now);
                status.standing == Standing::Member
                    && status.members == running.len()
                    && status.quorate
            })
            && self.history.all_delivered()
    }
}
