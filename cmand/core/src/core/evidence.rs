// SPDX-License-Identifier: GPL-2.0-only
//! Evidence against members that are heard: daemons that do not answer, dead lock wires.
//!
//! No daemon puts a node out on its own word. Each node says in its heartbeats for how long one of
//! its own daemons has not answered, which members have such a daemon by its own clock, and to
//! which members its lock wire is dead. Every node judges all of that together (`verdict`); the one
//! that would propose the next view acts on it (`plan`). Rules:
//!
//! - A daemon is silent when a majority of the other members say so.
//! - Whoever was late itself for a quarter of the limit says nothing for one limit.
//! - A new view begins everything anew: so nobody is put out before its limit has passed again,
//!   and at most one node goes in each limit.
//! - Evidence comes piece by piece: who goes must have been the same for a quarter of the limit,
//!   and evidence counts after the three quarters before.
//! - It is judged only while all members hear each other: a node that is not heard comes first.
//! - Nobody says or judges anything while nodes come or go in the file: see `mask`.
//! - A lock wire is no evidence while no link works in both directions: that is not the node's
//!   fault. Nor is it while link 0 does not, if no connection can be made: heartbeats on another
//!   link do not show that lock messages may pass there. Its port may be shut, or the other
//!   node's module may be of a release that listens on link 0 only.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use super::Core;
use super::verdict::Case;
use super::verdict::Verdict;
use crate::Instant;
use crate::LinkId;
use crate::NodeId;
use crate::peer::Peer;

/// The link that lock managers use which know no other, as the in-tree one.
pub(super) const FIRST_LINK: LinkId = LinkId(0);

/// A connection that was cut off is there again after as long as that has lasted, and after this
/// time at most: attempts and repetitions are a second apart.
const RECONNECT_MS: u64 = 10_000;

/// A member that is heard and acknowledges no lock message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeadWire {
    /// The member at the other end.
    pub node: NodeId,
    /// A description of the connection's state.
    pub reason: String,
    /// Whether connections can be made, as far as is known.
    pub can_connect: bool,
}

/// A dead wire, and for how long it has been one.
#[derive(Debug)]
pub(super) struct Found {
    pub(super) wire: DeadWire,
    /// The time at which lock messages began to wait.
    pub(super) since: Instant,
    /// The time from which the wait counts as evidence against a node.
    counts_since: Instant,
}

/// A link, or all of them, carried nothing between this node and another one.
#[derive(Debug, Clone, Copy)]
struct Outage {
    since: Instant,
    /// When that ended.
    until: Option<Instant>,
}

impl Outage {
    /// Notes whether something is carried to a node now.
    fn note(outages: &mut BTreeMap<NodeId, Self>, now: Instant, node: NodeId, is_carried: bool) {
        if !is_carried {
            let (since, until) = (now, None);
            outages.entry(node).or_insert(Self { since, until }).until = None;
        } else if let Some(outage) = outages.get_mut(&node) {
            outage.until.get_or_insert(now);
            if outage.is_over(now) {
                outages.remove(&node);
            }
        }
    }

    /// Whether connections have had the time to come back.
    fn is_over(self, now: Instant) -> bool {
        self.until.is_some_and(|until| {
            let lasted_ms = until.since(self.since);
            now.since(until) >= lasted_ms.min(RECONNECT_MS)
        })
    }
}

/// The evidence that this node has collected.
#[derive(Debug)]
pub(super) struct Evidence {
    /// The time at which the present view came into force.
    since: Instant,
    /// Own clients that answer questions whether they work: their names, and when they last did.
    pub(super) clients: BTreeMap<u64, (String, Instant)>,
    /// Members to which lock messages wait.
    pub(super) wires: BTreeMap<NodeId, Found>,
    /// Members that lock messages cannot get to, or could not until lately.
    outages: BTreeMap<NodeId, Outage>,
    /// The same of link 0 alone.
    first_outages: BTreeMap<NodeId, Outage>,
    /// When this node was last late for a quarter of the limit.
    late_at: Option<Instant>,
    /// The node that would have to leave on the present evidence, and since when.
    goes: Option<(NodeId, Instant)>,
}

impl Evidence {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            since: now,
            clients: BTreeMap::new(),
            wires: BTreeMap::new(),
            outages: BTreeMap::new(),
            first_outages: BTreeMap::new(),
            late_at: None,
            goes: None,
        }
    }

    /// Starts afresh: evidence from before this view does not count.
    pub(super) fn begin_anew(&mut self, now: Instant) {
        self.since = now;
        self.goes = None;
    }

    /// How long something has lasted in this view.
    pub(super) fn lasted_ms(&self, now: Instant, since: Instant) -> u64 {
        now.since(since.max(self.since))
    }
}

impl Core {
    /// A local client is asked whether it works. From the first question on it is missed when it
    /// does not answer, until it is gone.
    pub fn client_asked(&mut self, now: Instant, client: u64, name: &str) {
        let known = self.evidence.clients.entry(client);
        known.or_insert_with(|| (name.to_owned(), now));
    }

    /// Records that a client has answered.
    pub fn client_answered(&mut self, now: Instant, client: u64) {
        if let Some((_, at)) = self.evidence.clients.get_mut(&client) {
            *at = now;
        }
    }

    /// A local client is gone, or in no group any more: nobody waits for it.
    pub fn client_gone(&mut self, client: u64) {
        self.evidence.clients.remove(&client);
    }

    /// The lock wires that are dead now, and no others. While a node is not heard, or no link works
    /// in both directions, nothing can get to it: that counts from when connections must have come
    /// back.
    pub fn report_wires(&mut self, now: Instant, dead: &[DeadWire]) {
        let known = std::mem::take(&mut self.evidence.wires);
        for wire in dead {
            let is_known = self.peers.contains_key(&wire.node);
            if is_known && !self.evidence.outages.contains_key(&wire.node) {
                let known = known.get(&wire.node);
                let found = Found {
                    wire: wire.clone(),
                    since: known.map_or(now, |known| known.since),
                    counts_since: known.map_or(now, |known| known.counts_since),
                };
                self.evidence.wires.insert(wire.node, found);
            }
        }
    }

    /// Whether lock messages between this node and another one need link 0.
    pub(super) fn needs_first_link(&self, node: NodeId) -> bool {
        let both = [node, self.config.node];
        let mut both = both.iter().filter_map(|node| self.config.nodes.get(node));
        both.any(|node| node.locks_on_link_0)
    }

    /// Whether a link can carry lock messages to and from a node: TCP needs both directions.
    pub(super) fn carries_wire(&self, now: Instant, node: NodeId, peer: &Peer) -> bool {
        let mut links = peer.addresses.keys();
        let is_first_only = self.needs_first_link(node);
        links.any(|link| {
            let is_of_use = *link == FIRST_LINK || !is_first_only;
            is_of_use && self.works(now, peer, *link)
        })
    }

    /// This node was not scheduled for so long.
    pub(super) fn note_late(&mut self, now: Instant, paused_ms: u64) {
        if paused_ms >= self.config.answer_ms / 4 {
            self.evidence.late_at = Some(now);
        }
    }

    /// Whether what this node finds counts.
    fn is_witness(&self, now: Instant) -> bool {
        let late_at = self.evidence.late_at;
        late_at.is_none_or(|at| now.since(at) >= self.config.answer_ms)
    }

    /// For how long one of this node's daemons has not answered.
    pub(super) fn unanswered_ms(&self, now: Instant) -> u64 {
        let clients = self.evidence.clients.values();
        let silent = clients.map(|(_, at)| self.evidence.lasted_ms(now, *at));
        silent.max().unwrap_or(0)
    }

    /// For how long a daemon of another member has not answered, as that one said last.
    pub(super) fn daemon_silent_ms(&self, now: Instant, node: NodeId) -> u64 {
        let peer = self.peers.get(&node);
        let heard = peer.and_then(|peer| peer.heard(now, self.config.detection_ms));
        let Some((remote, beat)) = heard.filter(|(_, beat)| beat.unanswered_ms > 0) else {
            return 0;
        };
        let said = u64::from(beat.unanswered_ms) + now.since(remote.came_at);
        // The peer may not be in this view yet.
        said.min(now.since(self.evidence.since))
    }

    /// Members with a silent daemon, and members to which the lock wire is dead, as this node says
    /// in its heartbeats.
    pub(super) fn testimony(&self, now: Instant) -> (u64, u64) {
        if !self.is_witness(now) || self.is_recounting() {
            return (0, 0);
        }
        let limit_ms = self.config.answer_ms - self.settled_ms();
        let members = self.view.iter().flat_map(|view| &view.value.members);
        let others = members.map(|(member, _)| member.node);
        let silent = others.filter(|node| self.daemon_silent_ms(now, *node) >= limit_ms);
        let wires = self.evidence.wires.iter();
        let dead =
            wires.filter(|(_, found)| self.evidence.lasted_ms(now, found.counts_since) >= limit_ms);
        (self.mask(silent), self.mask(dead.map(|(node, _)| *node)))
    }

    /// Nodes as bits: their places in the file, which all members have the same.
    fn mask(&self, nodes: impl Iterator<Item = NodeId>) -> u64 {
        let nodes: BTreeSet<NodeId> = nodes.collect();
        let places = self.config.nodes.keys().take(64).enumerate();
        let places = places.filter(|(_, node)| nodes.contains(node));
        places.fold(0, |mask, (place, _)| mask | 1 << place)
    }

    fn nodes_of(&self, mask: u64) -> impl Iterator<Item = NodeId> {
        let places = self.config.nodes.keys().take(64).enumerate();
        places
            .filter(move |(place, _)| mask >> place & 1 == 1)
            .map(|(_, node)| *node)
    }

    /// For how long the verdict must have been the same.
    fn settled_ms(&self) -> u64 {
        self.config.answer_ms / 4
    }

    /// Notes to whom the network carries lock messages, and which dead wires say nothing of a node.
    fn look_at_outages(&mut self, now: Instant) {
        let peers = self.peers.iter();
        let carried: Vec<(NodeId, bool, bool)> = peers
            .map(|(node, peer)| {
                let is_carried = self.carries_wire(now, *node, peer);
                (*node, is_carried, self.works(now, peer, FIRST_LINK))
            })
            .collect();
        let evidence = &mut self.evidence;
        for (node, is_carried, is_first_up) in carried {
            Outage::note(&mut evidence.outages, now, node, is_carried);
            Outage::note(&mut evidence.first_outages, now, node, is_first_up);
            if !is_carried {
                evidence.wires.remove(&node);
            }
        }
        for (node, found) in &mut evidence.wires {
            if !found.wire.can_connect && evidence.first_outages.contains_key(node) {
                found.counts_since = now;
            }
        }
    }

    /// Looks who has to go.
    pub(super) fn look_at_evidence(&mut self, now: Instant) {
        self.look_at_outages(now);
        self.evidence.goes = match self.verdict(now) {
            Verdict::Out(node) => {
                let known = self.evidence.goes.filter(|(known, _)| *known == node);
                known.or(Some((node, now)))
            }
            Verdict::Sound | Verdict::Nobody(_) => None,
        };
    }

    /// The member that is in no view that this node proposes, although it is heard.
    pub(super) fn put_out(&self, now: Instant) -> Option<NodeId> {
        let (node, since) = self.evidence.goes?;
        (now.since(since) >= self.settled_ms()).then_some(node)
    }

    /// Decides which node has to leave, from the reports of all members.
    pub(super) fn verdict(&self, now: Instant) -> Verdict {
        self.case(now).map_or(Verdict::Sound, |case| case.judge())
    }

    /// All evidence, if there is any, and all members hear each other.
    fn case(&self, now: Instant) -> Option<Case> {
        let view = self.view.as_ref().filter(|_| !self.is_recounting())?;
        let mut said = BTreeMap::from([(self.config.node, self.testimony(now))]);
        for (member, _) in &view.value.members {
            let Some(peer) = self.peers.get(&member.node) else {
                continue;
            };
            let (remote, beat) = peer.heard(now, self.config.detection_ms)?;
            if remote.incarnation != member.incarnation || beat.view != Some(view.value.id) {
                return None;
            }
            said.insert(member.node, (beat.silent, beat.dead));
        }
        if said.values().all(|said| *said == (0, 0)) {
            return None;
        }
        let mut case = Case {
            votes: said
                .keys()
                .map(|node| (*node, self.config.votes([*node].into_iter())))
                .collect(),
            quorum: self.config.quorum(),
            ..Case::default()
        };
        let mut accusers: BTreeMap<NodeId, usize> = BTreeMap::new();
        for (node, (silent, dead)) in &said {
            for other in self.nodes_of(*silent).filter(|other| other != node) {
                *accusers.entry(other).or_default() += 1;
            }
            let dead = self.nodes_of(*dead);
            let dead = dead.filter(|other| other != node && said.contains_key(other));
            case.wires
                .extend(dead.map(|other| (other.min(*node), other.max(*node))));
        }
        let others = said.len() - 1;
        let silent = accusers.into_iter();
        let silent = silent.filter(|(node, count)| said.contains_key(node) && count * 2 > others);
        case.silent = silent.map(|(node, _)| node).collect();
        Some(case)
    }
}
