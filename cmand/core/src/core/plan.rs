// SPDX-License-Identifier: GPL-2.0-only
//! Planning of the next view: its members and its proposer.
//!
//! Pure functions of what is heard. Every node computes who can form a legal set
//! and leaves the proposal to the lowest of them. When live members cannot all reach each other,
//! `contest.rs` chooses the set instead.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use super::Core;
use super::Standing;
use super::quorum::Ground;
use crate::Instant;
use crate::Member;
use crate::NodeId;
use crate::clique::Bits;
use crate::clique::places;
use crate::wire::NODE_LIMIT;

const _: () = assert!(NODE_LIMIT <= Bits::BITS as usize);

/// A view for this node to propose.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) members: Vec<Member>,
    /// How long the plan must stay the same before it is proposed.
    pub(super) wait_ms: u64,
}

/// The nodes that each node hears, and the candidates for the next view.
///
/// Sets are bit masks by position in `nodes`. A node that can form no legal set tries one for every
/// candidate after each heartbeat that brings news, and lists would be too slow for 64 nodes.
#[derive(Debug, Clone)]
pub(super) struct Reach {
    /// All configured nodes, in ascending order.
    pub(super) nodes: Vec<NodeId>,
    /// The other nodes that each candidate hears.
    pub(super) hears: BTreeMap<NodeId, Bits>,
    /// Members of the present view that stay.
    pub(super) stayers: BTreeMap<NodeId, Member>,
    /// Nodes without a view that never were in the present one.
    pub(super) joiners: BTreeMap<NodeId, Member>,
    /// New incarnations of members of the present view.
    pub(super) returners: BTreeMap<NodeId, Member>,
}

impl Reach {
    /// These nodes as a set, without those that are not configured.
    pub(super) fn bits<'a>(&self, nodes: impl IntoIterator<Item = &'a NodeId>) -> Bits {
        let (mut bits, mut next) = (0, 0);
        for node in nodes {
            // Heartbeats list most nodes, in ascending order.
            let place = match self.nodes.get(next) {
                Some(expected) if expected == node => Ok(next),
                Some(_) | None => self.nodes.binary_search(node),
            };
            if let Ok(place) = place {
                bits |= 1 << place;
                next = place + 1;
            }
        }
        bits
    }

    /// The nodes in a set, in ascending order.
    pub(super) fn nodes_in(&self, set: Bits) -> impl Iterator<Item = NodeId> {
        places(set).filter_map(|place| self.nodes.get(place).copied())
    }

    /// The other nodes that a candidate hears.
    pub(super) fn heard_by(&self, node: &NodeId) -> Bits {
        self.hears.get(node).copied().unwrap_or(0)
    }
}

impl Core {
    /// The view that this node should propose; `None` when there is nothing to propose or
    /// another node should do it.
    pub(super) fn plan(&self, now: Instant) -> Option<Plan> {
        match self.standing {
            Standing::Joining | Standing::Member | Standing::Leaving => {}
            Standing::Going { .. } | Standing::Left | Standing::Expelled | Standing::Refused => {
                return None;
            }
        }
        let mut reach = self.reach(now)?;
        if let Some(node) = self.put_out(now) {
            reach.stayers.remove(&node);
        }
        for node in self.failing_disks(now) {
            reach.stayers.remove(&node);
            reach.joiners.remove(&node);
            reach.returners.remove(&node);
        }
        if let Some(plan) = self.contest(now, &reach) {
            return Some(plan);
        }
        let first = if self.view.is_some() {
            &reach.stayers
        } else {
            &reach.joiners
        };
        let mut candidates = first.keys();
        let (proposer, members) =
            candidates.find_map(|candidate| self.legal_set(&reach, *candidate, Bits::MAX))?;
        let wait_ms = 0;
        (proposer == self.config.node).then_some(Plan { members, wait_ms })
    }

    /// `None` when somebody heard is ahead of this node: it has to catch up first.
    fn reach(&self, now: Instant) -> Option<Reach> {
        let me = self.me();
        let mut reach = Reach {
            nodes: self.config.nodes.keys().copied().collect(),
            hears: BTreeMap::new(),
            stayers: BTreeMap::new(),
            joiners: BTreeMap::new(),
            returners: BTreeMap::new(),
        };
        let mut mine = Vec::with_capacity(self.peers.len());
        for (node, peer) in &self.peers {
            let Some((remote, beat)) = peer.heard(now, self.config.detection_ms) else {
                continue;
            };
            if self.is_kept_out(*node, peer) {
                continue;
            }
            mine.push(*node);
            if self.avoided.get(node).is_some_and(|until| now < *until) {
                continue;
            }
            let member = Member {
                node: *node,
                incarnation: remote.incarnation,
                boot: beat.boot,
            };
            let hears = reach.bits(&beat.heard);
            let Some(installed) = &self.view else {
                // Nodes that already have a view decide who joins it.
                if beat.view.is_some() {
                    return None;
                }
                if beat.joining && beat.founds {
                    reach.hears.insert(*node, hears);
                    reach.joiners.insert(*node, member);
                }
                continue;
            };
            let number = beat.view.map_or(0, |view| view.number);
            if installed.value.has(*node, remote.incarnation) {
                if number > installed.value.id.number {
                    return None;
                }
                if !installed.leaving.contains(node) {
                    reach.stayers.insert(*node, member);
                }
            } else if !beat.joining {
                continue;
            } else if installed.value.member(*node).is_some() {
                reach.returners.insert(*node, member);
            } else {
                reach.joiners.insert(*node, member);
            }
            reach.hears.insert(*node, hears);
        }
        reach.hears.insert(me.node, reach.bits(&mine));
        match &self.view {
            None if self.may_found(now).is_ok() => {
                reach.joiners.insert(me.node, me);
            }
            None => {}
            Some(installed) if !installed.leaving.contains(&me.node) => {
                reach.stayers.insert(me.node, me);
            }
            Some(_) => {}
        }
        Some(reach)
    }

    /// The set that the candidate can form, taking lower ids first, in which all hear each other,
    /// and its proposer. Of the present members only those in `stay` are taken. Incarnations that
    /// returned wait until the view without their old incarnations is made, unless there can be
    /// none without them.
    pub(super) fn legal_set(
        &self,
        reach: &Reach,
        candidate: NodeId,
        stay: Bits,
    ) -> Option<(NodeId, Vec<Member>)> {
        let none = BTreeSet::new();
        let leaving = self.view.as_ref().map_or(&none, |view| &view.leaving);
        [false, true].into_iter().find_map(|returners| {
            let members = clique(reach, candidate, stay, returners);
            let proposer = match self.ground(&members, leaving)? {
                Ground::Majority | Ground::Breaker | Ground::Leaves => candidate,
                // Only the one that votes knows that the other one was fenced.
                Ground::Fencing => {
                    let mut nodes = members.iter().map(|member| member.node);
                    nodes.find(|node| self.config.is_voter(*node))?
                }
            };
            Some((proposer, members))
        })
    }
}

fn clique(reach: &Reach, candidate: NodeId, stay: Bits, returners: bool) -> Vec<Member> {
    let mut chosen: Vec<Member> = Vec::with_capacity(reach.hears.len());
    let (mut taken, mut heard_by_all) = (0, Bits::MAX);
    let first = reach
        .stayers
        .get(&candidate)
        .or(reach.joiners.get(&candidate));
    let none = BTreeMap::new();
    let last = if returners { &reach.returners } else { &none };
    let stays = |member: &&Member| stay == Bits::MAX || reach.bits([&member.node]) & stay != 0;
    let all = first
        .into_iter()
        .chain(reach.stayers.values().filter(stays))
        .chain(reach.joiners.values())
        .chain(last.values());
    for member in all {
        let hears = reach.heard_by(&member.node);
        let own = reach.bits(&[member.node]);
        if own & heard_by_all & !taken != 0 && hears & taken == taken {
            chosen.push(*member);
            taken |= own;
            heard_by_all &= hears;
        }
    }
    chosen.sort_unstable_by_key(|member| member.node);
    chosen
}
