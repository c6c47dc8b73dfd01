// SPDX-License-Identifier: GPL-2.0-only
//! Planning of the next view: its members and its proposer.
//!
//! Pure functions of what is heard. Every node computes who can form a legal set
//! and leaves the proposal to the lowest of them.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use super::Core;
use super::Standing;
use super::quorum::Ground;
use crate::Instant;
use crate::Member;
use crate::NodeId;
use crate::wire::NODE_LIMIT;

/// A set of configured nodes, one bit for each by its place in the file. A node that can form no
/// legal set tries one for every candidate, after each heartbeat that brings news: with lists, 64
/// nodes that start would spend most of their time on that.
type Bits = u64;

const _: () = assert!(NODE_LIMIT <= Bits::BITS as usize);

/// The nodes that each node hears, and the candidates for the next view.
struct Reach {
    /// All configured nodes, in ascending order.
    nodes: Vec<NodeId>,
    /// The other nodes that each candidate hears.
    hears: BTreeMap<NodeId, Bits>,
    /// Members of the present view that stay.
    stayers: BTreeMap<NodeId, Member>,
    /// Nodes without a view that never were in the present one.
    joiners: BTreeMap<NodeId, Member>,
    /// New incarnations of members of the present view.
    returners: BTreeMap<NodeId, Member>,
}

impl Reach {
    /// These nodes as a set, without those that are not configured.
    fn bits(&self, nodes: &[NodeId]) -> Bits {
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
}

impl Core {
    /// The members of the view that this node should propose now; `None` when
    /// there is nothing to propose or somebody else should do it.
    pub(super) fn plan(&self, now: Instant) -> Option<Vec<Member>> {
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
        let first = if self.view.is_some() {
            &reach.stayers
        } else {
            &reach.joiners
        };
        for candidate in first.keys() {
            if let Some((members, ground)) = self.legal_set(&reach, *candidate) {
                let proposer = match ground {
                    Ground::Majority | Ground::Breaker | Ground::Leaves => *candidate,
                    // Only the one that votes knows that the other one was fenced.
                    Ground::Fencing => self.config.voters().find(|voter| {
                        let mut members = members.iter();
                        members.any(|member| member.node == *voter)
                    })?,
                };
                return (proposer == self.config.node).then_some(members);
            }
        }
        None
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

    /// The largest set the candidate can form, taking lower ids first, in which
    /// all hear each other. Incarnations that returned wait until the view without their
    /// old incarnations is made, unless there can be none without them.
    fn legal_set(&self, reach: &Reach, candidate: NodeId) -> Option<(Vec<Member>, Ground)> {
        let none = BTreeSet::new();
        let leaving = self.view.as_ref().map_or(&none, |view| &view.leaving);
        [false, true].into_iter().find_map(|returners| {
            let members = clique(reach, candidate, returners);
            let ground = self.ground(&members, leaving)?;
            Some((members, ground))
        })
    }
}

fn clique(reach: &Reach, candidate: NodeId, returners: bool) -> Vec<Member> {
    let mut chosen: Vec<Member> = Vec::with_capacity(reach.hears.len());
    let (mut taken, mut heard_by_all) = (0, Bits::MAX);
    let first = reach
        .stayers
        .get(&candidate)
        .or(reach.joiners.get(&candidate));
    let none = BTreeMap::new();
    let last = if returners { &reach.returners } else { &none };
    let all = first
        .into_iter()
        .chain(reach.stayers.values())
        .chain(reach.joiners.values())
        .chain(last.values());
    for member in all {
        let hears = reach.hears.get(&member.node).copied().unwrap_or(0);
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
