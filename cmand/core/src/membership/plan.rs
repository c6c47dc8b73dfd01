// SPDX-License-Identifier: GPL-2.0-only
//! Chooses the members and the proposer of the next view, as a pure function of reachability.
//!
//! Normally the lowest node that can form a legal, fully connected set proposes it. If live members
//! cannot all reach each other, there is a *contest*: each node looks for the best such set
//! (`clique.rs`). It includes members that it cannot reach but that others can, and assumes that
//! unknown links work. Otherwise a deaf node would take its deafness for the death of its peers.
//!
//! Nodes may disagree, so a contest only sets how long each one waits before it proposes. Any legal
//! view is safe, and every node in a legal set proposes in the end.

use std::collections::BTreeMap;

use cmand_quorum::Ground;

use super::clique::Bits;
use super::clique::Faults;
use super::clique::positions;
use super::in_doubt;
use super::state::Standing;
use super::state::State;
use crate::Instant;
use crate::Member;
use crate::NodeId;
use crate::detector::Peers;
use crate::wire::Disk;
use crate::wire::Heartbeat;
use crate::wire::NODE_LIMIT;

const _: () = assert!(NODE_LIMIT <= Bits::BITS as usize);

/// Detection times for which the best set's proposer waits when it is unclear which node is faulty:
/// a failed link may recover, or a second one may fail.
const UNCLEAR_WAIT: u64 = 1;

/// The same for the other members of the best set, whose proposer may see a different one.
const DEPUTY_WAIT: u64 = 2;

/// The same for a node outside the best set, which may exist only by its assumptions.
const OUTSIDER_WAIT: u64 = 4;

/// A view for this node to propose.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) members: Vec<Member>,
    /// How long the plan must stay the same before it is proposed.
    pub(super) wait_ms: u64,
}

impl Plan {
    /// `None` if there is no legal set, or if another node should propose.
    pub(super) fn new(
        state: &State,
        peers: Peers,
        avoided: &BTreeMap<NodeId, Instant>,
    ) -> Option<Self> {
        if state.standing.is_end() || matches!(state.standing, Standing::Going { .. }) {
            return None;
        }
        let mut graph = Graph::new(state, peers, avoided)?;
        graph.remove_unfit();
        graph.contest().or_else(|| {
            let founders = graph.joiners.keys().filter(|_| state.view.is_none());
            let mut nodes = graph.stayers.keys().chain(founders);
            let (proposer, members) = nodes.find_map(|node| graph.legal_set(*node, Bits::MAX))?;
            let config = peers.config;
            let wait_ms = if proposer == config.node {
                0
            } else if members.contains(&config.me()) && state.petition(config, &members).is_some() {
                // The proposer may be unable to reach the witness.
                DEPUTY_WAIT * config.detection_ms
            } else {
                return None;
            };
            Some(Self { members, wait_ms })
        })
    }
}

/// The candidates for the next view, and which nodes each of them reaches.
///
/// Sets are bit masks by position in `nodes`. A node that can form no legal set tries one for every
/// candidate after each heartbeat that brings news, and lists would be too slow for 64 nodes.
#[derive(Clone)]
struct Graph<'a> {
    state: &'a State,
    peers: Peers<'a>,
    /// All configured nodes, in ascending order.
    nodes: Vec<NodeId>,
    reaches: BTreeMap<NodeId, Bits>,
    /// Members of the current view that want to continue.
    stayers: BTreeMap<NodeId, Member>,
    /// Joining nodes without an incarnation in the current view.
    joiners: BTreeMap<NodeId, Member>,
    /// New incarnations of members of the current view.
    returners: BTreeMap<NodeId, Member>,
}

impl<'a> Graph<'a> {
    /// `None` if a reachable node is ahead of this one, which must catch up or be admitted first.
    fn new(
        state: &'a State,
        peers: Peers<'a>,
        avoided: &BTreeMap<NodeId, Instant>,
    ) -> Option<Self> {
        let mut graph = Self {
            state,
            peers,
            nodes: peers.config.nodes.keys().copied().collect(),
            reaches: BTreeMap::new(),
            stayers: BTreeMap::new(),
            joiners: BTreeMap::new(),
            returners: BTreeMap::new(),
        };
        let mut reached = Vec::with_capacity(graph.nodes.len());
        for (member @ Member { node, .. }, beat) in state.eligible(peers) {
            reached.push(node);
            if avoided.get(&node).is_some_and(|until| peers.now < *until) {
                continue;
            }
            let is_member = state.is_member(node, member.incarnation);
            let candidates = match (state.view_id(), beat.view) {
                (None, Some(_)) => return None,
                (Some(own), Some(theirs)) if is_member && theirs.number > own.number => {
                    return None;
                }
                (None, None) if !super::permissive::bootstraps(peers, beat) => continue,
                _ if is_member => &mut graph.stayers,
                _ if !beat.joining => continue,
                _ if state.member(node).is_some() => &mut graph.returners,
                _ => &mut graph.joiners,
            };
            candidates.insert(node, member);
            graph.reaches.insert(node, graph.bits(&beat.heard));
        }
        let me = peers.config.me();
        graph.reaches.insert(me.node, graph.bits(&reached));
        if state.view.is_some() {
            graph.stayers.insert(me.node, me);
        } else if state.may_bootstrap(peers).is_ok() {
            graph.joiners.insert(me.node, me);
        }
        Some(graph)
    }

    /// Removes the nodes that are leaving, are evicted, or cannot write their state file.
    fn remove_unfit(&mut self) {
        let Self { state, peers, .. } = *self;
        let evicted = state.evidence.evicted(peers.env());
        for node in state.leaving().iter().chain(&evicted) {
            self.stayers.remove(node);
        }
        for candidates in [&mut self.stayers, &mut self.joiners, &mut self.returners] {
            candidates.retain(|node, _| state.disk_of(peers, *node) != Disk::Failing);
        }
    }

    /// These nodes as a set, without those that are not configured.
    fn bits<'n>(&self, nodes: impl IntoIterator<Item = &'n NodeId>) -> Bits {
        let (mut bits, mut next) = (0, 0);
        for node in nodes {
            // Heartbeats list most nodes, in ascending order.
            let position = match self.nodes.get(next) {
                Some(expected) if expected == node => Ok(next),
                Some(_) | None => self.nodes.binary_search(node),
            };
            if let Ok(position) = position {
                bits |= 1 << position;
                next = position + 1;
            }
        }
        bits
    }

    fn nodes_in(&self, set: Bits) -> impl Iterator<Item = NodeId> {
        positions(set).filter_map(|position| self.nodes.get(position).copied())
    }

    fn reached_by(&self, node: &NodeId) -> Bits {
        self.reaches.get(node).copied().unwrap_or(0)
    }

    /// The proposer and the members of the legal set around `first`, with only the stayers in
    /// `stay`. Returners wait for a view without their old incarnations, unless none is possible
    /// or it would depend on the witness.
    fn legal_set(&self, first: NodeId, stay: Bits) -> Option<(NodeId, Vec<Member>)> {
        let config = self.peers.config;
        let mut half = None;
        let unaided = [false, true].into_iter().find_map(|with_returners| {
            let all = self.clique(first, stay, with_returners);
            let mut members = in_doubt::conclusive(self.state, self.peers, all)?;
            let mut nodes = members.iter().map(|member| member.node);
            let proposer = match self.state.ground(config, &members, self.state.leaving())? {
                Ground::Majority | Ground::Breaker | Ground::Unopposed => first,
                Ground::Resumed if super::site::is_marked(self.peers, &members) => first,
                Ground::Resumed => {
                    members.retain(|it| self.state.is_member(it.node, it.incarnation));
                    self.state.ground(config, &members, self.state.leaving())?;
                    first
                }
                // A second cluster may need the joiners' votes, and views never merge.
                Ground::Leaves => {
                    members.retain(|it| self.state.is_member(it.node, it.incarnation));
                    first
                }
                Ground::Witness => {
                    half.get_or_insert((first, members));
                    return None;
                }
                // Only the voter knows that the other voter was fenced.
                Ground::Fencing => nodes.find(|node| config.rule().is_voter(*node))?,
            };
            Some((proposer, members))
        });
        unaided.or(half)
    }

    /// Grows a fully connected set greedily, taking lower ids first.
    fn clique(&self, first: NodeId, stay: Bits, with_returners: bool) -> Vec<Member> {
        let mut chosen = Vec::with_capacity(self.reaches.len());
        let (mut taken, mut reached_by_all) = (0, Bits::MAX);
        let first = self.stayers.get(&first).or(self.joiners.get(&first));
        let stays = |member: &&Member| stay == Bits::MAX || self.bits([&member.node]) & stay != 0;
        let candidates = first
            .into_iter()
            .chain(self.stayers.values().filter(stays))
            .chain(self.joiners.values())
            .chain(self.returners.values().filter(|_| with_returners));
        for member in candidates {
            let (own, reached) = (self.bits([&member.node]), self.reached_by(&member.node));
            if own & reached_by_all & !taken != 0 && reached & taken == taken {
                chosen.push(*member);
                taken |= own;
                reached_by_all &= reached;
            }
        }
        chosen.sort_unstable_by_key(|member| member.node);
        chosen
    }

    /// This node's plan if live members cannot all reach each other, and it is in a legal set.
    fn contest(&self) -> Option<Plan> {
        self.stayers.get(&self.peers.config.node)?;
        let hidden = Vec::from_iter(self.state.members().filter(|it| self.is_hidden(it)));
        let direct = self.bits(self.stayers.keys());
        let reaches_all = |node| (self.reached_by(node) | self.bits([node])) & direct == direct;
        let is_connected = hidden.is_empty() && self.stayers.keys().all(reaches_all);
        if is_connected {
            return None;
        }
        let mut graph = self.clone();
        for member in hidden {
            graph.stayers.insert(member.node, member);
            graph.reaches.insert(member.node, Bits::MAX);
        }
        graph.best_plan()
    }

    fn best_plan(&self) -> Option<Plan> {
        let (config, faults) = (self.peers.config, self.faults());
        let (live, own) = (self.bits(self.stayers.keys()), self.bits([&config.node]));
        let newcomers = self.bits(self.joiners.keys().chain(self.returners.keys()));
        let viable = |set: Bits| config.rule().has_half(self.nodes_in(set | newcomers));
        let view_of = |set: Bits| self.legal_set(self.nodes_in(set).next()?, set);
        let best_of = |nodes| faults.best(nodes, viable, |set| view_of(set).is_some());

        let best = best_of(live)?;
        let (members, wait) = if best & own == 0 {
            let unreachable = faults.failed.of(positions(own).next()?);
            (view_of(best_of(live & !unreachable)?)?.1, OUTSIDER_WAIT)
        } else {
            let (proposer, members) = view_of(best)?;
            match (proposer == config.node, faults.blames(live & !best, best)) {
                (true, true) => (members, 0),
                (true, false) => (members, UNCLEAR_WAIT),
                (false, _) => (members, DEPUTY_WAIT),
            }
        };
        let wait_ms = wait * config.detection_ms;
        Some(Plan { members, wait_ms })
    }

    /// Whether this node cannot reach a member whose heartbeats another member receives on time. A
    /// crashed node is late everywhere before it times out anywhere, so it causes no contest.
    fn is_hidden(&self, member: &Member) -> bool {
        let (Self { state, peers, .. }, node) = (self, member.node);
        let mut reports = state.members().filter_map(|other| peers.beat(other.node));
        let is_late = |beat: &Heartbeat| beat.nodes_in(beat.health().late).any(|it| it == node);
        node != peers.config.node
            && !peers.is_reachable(node)
            && !state.is_gone(*peers, member)
            && !peers.is_off(node)
            && reports.any(|beat| beat.heard.contains(&node) && !is_late(beat))
    }

    /// The bad links between members. The report of either end is enough.
    fn faults(&self) -> Faults {
        let mut faults = Faults::default();
        for position in positions(self.bits(self.stayers.keys())) {
            let node = self.nodes[position];
            let lossy: Vec<NodeId> = match self.peers.beat(node) {
                Some(beat) => beat.nodes_in(beat.health().lossy).collect(),
                None if node == self.peers.config.node => self.peers.lossy().collect(),
                None => Vec::new(),
            };
            faults.failed.add(position, !self.reached_by(&node));
            faults.lossy.add(position, self.bits(&lossy));
        }
        faults
    }
}
