// SPDX-License-Identifier: GPL-2.0-only
//! Several domains on one ordered bus, as cmand provides it: every member gets
//! the same views and messages in the same order.

mod ties;

use crate::Departed;
use crate::run::Run;
use crate::run::RunId;
use crate::turns::TieTimes;
use crate::victim::CutOff;
use crate::victim::How;
use crate::victim::Place;
use crate::victim::Record;
use crate::victim::Victim;
use cmand_view::Departure;
use kit::Group;
use std::collections::BTreeMap;

use super::*;
use crate::Fencing;
use crate::Member;
use crate::Tie;
use crate::victim::Success;

mod commands;
mod ensure;
mod heard;
mod nonsense;
mod parallel;
mod past;
mod recall;
mod refuted;
mod revived;
mod runs;
mod versions;
mod victims;

const N1: NodeId = NodeId(1);
const N2: NodeId = NodeId(2);
const N3: NodeId = NodeId(3);

/// A boot that no node had before.
const ANOTHER: BootId = BootId([0xff; 16]);

#[derive(Clone)]
enum Event {
    View(View),
    Group(GroupView),
    Message(NodeId, Message),
}

struct Bus {
    now: Instant,
    domains: BTreeMap<NodeId, Domain>,
    cluster: BTreeMap<NodeId, Member>,
    group: Group,
    view: u64,

    pending: std::collections::VecDeque<(NodeId, Message)>,
    /// Agents started: (by, victim).
    fenced: Vec<(NodeId, NodeId)>,
    /// Number of the last of them.
    runs: BTreeMap<(NodeId, NodeId), u64>,
    /// How many nodes are configured.
    nodes: u32,
    clean_start: bool,
    /// By default 0, so that a test need not start a daemon on every member.
    recall_ms: u64,
    retry_ms_max: u64,
    undefined: BTreeSet<NodeId>,
    /// By default one for all.
    devices: BTreeMap<NodeId, BTreeSet<u32>>,
    limits: Limits,
    /// The nodes that asked for the state again.
    gave_up: Vec<NodeId>,
    /// Pairs of a reporting node and the node whose boot had not ended.
    returned: Vec<(NodeId, NodeId)>,
    /// The result of successful runs.
    success: Success,
    /// Agents that may start: (by, victim).
    begun: Vec<(NodeId, NodeId)>,
    /// Runs that have no business any more: (by, victim).
    abandoned: Vec<(NodeId, NodeId)>,
    /// The state that daemons keep on disk.
    kept: BTreeMap<NodeId, Contents>,
    /// Runs that were ended because their tie is over, by node and target.
    spared: Vec<(NodeId, NodeId)>,
    /// Ties that were broken, by whom.
    broken: Vec<(NodeId, Tie, Fencing)>,
    /// Each node that may open its way to storage, by which attempt.
    opened: Vec<(NodeId, u64)>,
    /// The progress of fencing, as each node reported it.
    progress: BTreeMap<NodeId, Vec<Effect>>,
}

impl Bus {
    fn new() -> Self {
        Self {
            now: Instant(0),
            domains: BTreeMap::new(),
            cluster: BTreeMap::new(),
            group: Group::new(crate::node::GROUP),
            view: 0,

            pending: std::collections::VecDeque::new(),
            fenced: Vec::new(),
            runs: BTreeMap::new(),
            nodes: 3,
            clean_start: true,
            recall_ms: 0,
            retry_ms_max: 0,
            undefined: BTreeSet::new(),
            devices: (1..=100)
                .map(|id| (NodeId(id), BTreeSet::from([0])))
                .collect(),
            limits: LIMITS,
            gave_up: Vec::new(),
            returned: Vec::new(),
            success: Success {
                method: 0,
                cut_off: None,
            },
            begun: Vec::new(),
            abandoned: Vec::new(),
            kept: BTreeMap::new(),
            spared: Vec::new(),
            broken: Vec::new(),
            opened: Vec::new(),
            progress: BTreeMap::new(),
        }
    }

    fn three() -> Self {
        let mut bus = Self::new();
        bus.cluster_join(&[1, 2, 3]);
        for node in [1, 2, 3] {
            bus.daemon_join(node);
        }
        bus.run();
        bus
    }

    fn config(&self, node: NodeId) -> Config {
        Config {
            node,
            nodes: (1..=self.nodes).map(NodeId).collect(),
            names: BTreeMap::new(),
            post_fail_delay_ms: 0,
            post_join_delay_ms: 6000,
            clean_start: self.clean_start,
            undefined: self.undefined.clone(),
            devices: self.devices.clone(),
            yields_to: (1..node.0).map(NodeId).collect(),
            detection_ms: 1000,
            tie: TieTimes {
                head_start_ms: Some(5000),
                ..TieTimes::default()
            },
            deputy_ms: 30_000,
            readable: BTreeMap::new(),
            retry_ms_max: self.retry_ms_max,
            recall_ms: self.recall_ms,
            limits: self.limits,
        }
    }

    fn event(&mut self, event: &Event) {
        let nodes: Vec<NodeId> = self.domains.keys().copied().collect();
        for node in nodes {
            if self.cluster.contains_key(&node) {
                self.one(node, |domain, now, fx| match event.clone() {
                    Event::View(view) => domain.handle_view(now, view, fx),
                    Event::Group(group) => domain.handle_group(now, &group, fx),
                    Event::Message(from, message) => domain.handle_message(now, from, message, fx),
                });
            }
        }
    }

    fn one(&mut self, node: NodeId, f: impl FnOnce(&mut Domain, Instant, &mut Vec<Effect>)) {
        let mut fx = Vec::new();
        f(self.domains.get_mut(&node).unwrap(), self.now, &mut fx);
        for effect in fx {
            match effect {
                Effect::Send(message) => self.pending.push_back((node, message)),
                Effect::Returned { node: other, .. } => self.returned.push((node, other)),
                Effect::Fence {
                    node: victim, run, ..
                } => {
                    self.runs.insert((node, victim), run);
                    self.fenced.push((node, victim));
                }
                Effect::Begin { node: victim, .. } => self.begun.push((node, victim)),
                Effect::Abandon { node: victim, .. } => self.abandoned.push((node, victim)),
                Effect::Announced { .. } | Effect::Failed { .. } | Effect::TieOpened { .. } => {
                    self.progress.entry(node).or_default().push(effect);
                }
                Effect::GaveUp { .. } => self.gave_up.push(node),
                Effect::Unsent(large) => panic!("{large}"),
                Effect::Changed
                | Effect::Answered { .. }
                | Effect::Accused { .. }
                | Effect::Cleared { .. }
                | Effect::Unheard { .. }
                | Effect::ResetRequested { .. }
                | Effect::Known => {}
                Effect::Spare { node: other } => self.spared.push((node, other)),
                Effect::TieBroken { tie, fencing } => self.broken.push((node, tie, fencing)),
                Effect::Open { number } => self.opened.push((node, number)),
            }
        }
        if let Some(memory) = self.domains[&node].memory() {
            self.kept.insert(node, memory);
        }
    }

    /// Delivers messages until there are none.
    fn run(&mut self) {
        while let Some((from, message)) = self.pending.pop_front() {
            if self.group.members().contains(&from) {
                self.event(&Event::Message(from, message));
            }
        }
    }

    fn cluster_view(&mut self, failed: Vec<Member>) {
        self.view_of(failed, Vec::new());
    }

    fn view_joined(&mut self, joined: Vec<NodeId>) {
        self.view_of(Vec::new(), joined);
    }

    fn view_of(&mut self, failed: Vec<Member>, joined: Vec<NodeId>) {
        self.view += 1;
        let members: Vec<Member> = self.cluster.values().copied().collect();
        let quorate = self.cluster.len() >= 2;
        let departed = |member| Departed {
            member,
            why: Departure::NodeFailed,
            fenced: None,
        };
        self.event(&Event::View(View {
            number: self.view,
            tag: 0,
            members,
            joined,
            departed: failed.into_iter().map(departed).collect(),
            quorate,
        }));
        for node in self.domains.keys().copied().collect::<Vec<_>>() {
            self.one(node, |domain, now, fx| {
                domain.handle_quorum(now, quorate, fx)
            });
        }
    }

    fn new_member(&self, node: u32) -> Member {
        let incarnation = u64::from(node) * 100 + self.view;
        Member {
            node: NodeId(node),
            incarnation: Incarnation(incarnation),
            boot: BootId(u128::from(incarnation).to_be_bytes()),
        }
    }

    fn cluster_join(&mut self, nodes: &[u32]) {
        for node in nodes {
            self.cluster.insert(NodeId(*node), self.new_member(*node));
        }
        self.cluster_view(Vec::new());
    }

    fn daemon_join(&mut self, node: u32) {
        self.daemon_start(node);
        self.group_join(&[NodeId(node)]);
    }

    /// All fence daemons are killed, and these start again at the same time.
    fn daemons_restart(&mut self, nodes: &[u32]) {
        self.domains.clear();
        self.pending.clear();
        for node in self.group.members().clone() {
            self.group_depart(node, Departure::ProcessFailed);
        }
        for node in nodes {
            self.daemon_start(*node);
        }
        self.group_join(&Vec::from_iter(nodes.iter().copied().map(NodeId)));
    }

    /// It sees the view, and is in no group yet.
    fn daemon_start(&mut self, node: u32) {
        let node = NodeId(node);
        let mut domain = Domain::new(self.config(node));
        domain.remember(self.kept.get(&node).cloned().unwrap_or_default());
        self.domains.insert(node, domain);
        let members = self.cluster.values().copied().collect();
        let quorate = self.cluster.len() >= 2;
        let view = View {
            number: self.view,
            tag: 0,
            members,
            joined: Vec::new(),
            departed: Vec::new(),
            quorate,
        };
        self.one(node, |domain, now, fx| {
            domain.handle_view(now, view, fx);
            domain.handle_quorum(now, quorate, fx);
        });
    }

    /// A daemon dies, and its node does not.
    fn kill_daemon(&mut self, node: NodeId) {
        self.domains.remove(&node);
        self.group_depart(node, Departure::ProcessFailed);
    }

    fn group_join(&mut self, nodes: &[NodeId]) {
        let view = self.group.change(self.view, nodes, &[]);
        self.event(&Event::Group(view));
    }

    fn group_depart(&mut self, node: NodeId, why: Departure) {
        let view = self.group.change(self.view, &[], &[(node, why)]);
        self.event(&Event::Group(view));
    }

    /// The node dies: the view says so, then the group.
    fn kill(&mut self, node: u32) {
        let node = NodeId(node);
        self.domains.remove(&node);
        let member = self.cluster.remove(&node).unwrap();
        self.cluster_view(vec![member]);
        if self.group.members().contains(&node) {
            self.pending.retain(|(from, _)| *from != node);
            self.group_depart(node, Departure::NodeFailed);
        }
    }

    /// The last agent of one node against another ends.
    fn agent(&mut self, by: NodeId, victim: NodeId, success: bool) {
        let run = self.runs[&(by, victim)];
        self.agent_run(by, victim, run, success);
    }

    fn agent_run(&mut self, by: NodeId, victim: NodeId, run: u64, success: bool) {
        let result = match success {
            true => Ok(self.success),
            false => Err("no answer".to_owned()),
        };
        self.one(by, |domain, now, fx| {
            domain.handle_agent(now, victim, run, result, 1000, fx)
        });
    }

    fn advance(&mut self, milliseconds: u64) {
        self.now = self.now.after(milliseconds);
        for node in self.domains.keys().copied().collect::<Vec<_>>() {
            self.one(node, |domain, now, fx| {
                if domain.next_timeout().is_some_and(|due| due <= now) {
                    domain.handle_timeout(now, fx);
                }
            });
        }
    }

    fn victims(&self, node: NodeId) -> Vec<NodeId> {
        self.domains[&node].state().victims
    }

    fn assert_agreed(&self) {
        let mut states = self.domains.values().map(Domain::state);
        let first = states.next().unwrap();
        assert!(
            states.all(|state| state == first),
            "all daemons have the same state"
        );
    }
}

/// An accusation with the longest reason, of a text that is long in a message.
fn accuse(node: u32) -> Message {
    Message::Accuse {
        node: NodeId(node),
        boot_id: None,
        reason: "\u{1}".repeat(REASON_LIMIT),
        request: 0,
    }
}

/// The daemon of n1 in a cluster of three.
pub(crate) fn lowest_of_three() -> Domain {
    Bus::three().domains.remove(&N1).unwrap()
}
