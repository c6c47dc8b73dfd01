// SPDX-License-Identifier: GPL-2.0-only
//! Nodes without history: they are new, or have lost their state file.
//!
//! The two cases look the same, so such a node may have voted on any view. Its promise does not
//! show that the base of a ballot has no successor; the other nodes of the ballot must show that
//! ([`cmand_quorum::Rule::is_conclusive`]). It has history again once it installs a quorate view.
//!
//! Both sides enforce the rule, because either may be of an earlier release. The proposer leaves
//! the node out of an inconclusive ballot, and the node accepts no value in one.

use std::collections::BTreeMap;

use cmand_quorum::Ground;

use super::state::State;
use crate::Incarnation;
use crate::Member;
use crate::NodeId;
use crate::Ties;
use crate::detector::Peers;
use crate::event::WitnessWait;
use crate::wire::Value;

/// The view numbers that a first view skips if its members may have missed the latest views.
const UNSEEN_VIEWS: u64 = 1000;

/// What this node has learned about the history of the cluster, other than from heartbeats.
#[derive(Debug, Default)]
pub(super) struct History {
    /// The incarnations that promised with a floor of 0. Earlier releases give no other sign.
    blank: BTreeMap<NodeId, Incarnation>,
    /// The number of the last view that the witness has granted.
    pub(super) witnessed: u64,
    /// This node behaves like an earlier release, which takes every node to have history.
    #[cfg(test)]
    pub(super) is_ignored: bool,
}

impl History {
    pub(super) fn note_blank(&mut self, peers: Peers, node: NodeId) {
        self.blank.extend(peers.get(node).map(|it| (node, it.0)));
    }

    pub(super) fn note_quorate(&mut self, view: &Value) {
        self.blank.retain(|node, it| !view.has(*node, *it));
    }
}

/// Whether a node lacks history.
pub(super) fn is_blank(state: &State, peers: Peers, member: &Member) -> bool {
    #[cfg(test)]
    if state.history.is_ignored {
        return false;
    }
    let (node, incarnation) = (member.node, member.incarnation);
    if node == peers.config.node {
        return state.storage.is_blank();
    }
    // A member's last heartbeat may be older than the view.
    let is_admitted = |view: &Value| view.quorate && view.has(node, incarnation);
    let beat = peers.beat_of(node, incarnation);
    !state.value().is_some_and(is_admitted)
        && (beat.is_some_and(|it| it.health().is_blank)
            || state.history.blank.get(&node) == Some(&incarnation))
}

fn informed(state: &State, peers: Peers, nodes: &[Member]) -> Vec<NodeId> {
    let informed = nodes.iter().filter(|it| !is_blank(state, peers, it));
    informed.map(|member| member.node).collect()
}

/// Whether a ballot of these nodes has a majority only by votes that must not count. `base` has the
/// members of the view that it follows.
fn is_inconclusive_after(
    state: &State,
    peers: Peers,
    ballot: &[Member],
    base: impl Iterator<Item = Member>,
) -> bool {
    let rule = peers.config.rule();
    if !rule.is_majority(ballot.iter().map(|member| member.node)) {
        return false;
    }
    // Without fenced, neither of two nodes can have fenced the other.
    let has_rival_half = peers.config.has_fencing || rule.ties != Ties::Fencing;
    let base = Vec::from_iter(base.map(|member| member.node).filter(|_| has_rival_half));
    !rule.is_conclusive(&informed(state, peers, ballot), &base)
}

/// Whether these nodes must not decide the successor of this node's view, despite a majority.
pub(super) fn is_inconclusive(state: &State, peers: Peers, ballot: &[Member]) -> bool {
    state.view.is_some() && is_inconclusive_after(state, peers, ballot, state.members())
}

/// Whether this node must not accept a value, because it lacks history and the ballot relies on it.
pub(super) fn must_refuse(state: &State, peers: Peers, ballot: &[Member], value: &Value) -> bool {
    let stay = value.members.iter().filter(|(_, joins)| !joins);
    let departed = value.departed.iter().map(|(member, _)| *member);
    let base = stay.map(|(member, _)| *member).chain(departed);
    is_blank(state, peers, &peers.config.me())
        && value.base.is_some()
        && is_inconclusive_after(state, peers, ballot, base)
}

/// The number of a first view of these nodes, whose highest stored number is `floor`. It skips
/// ahead if the cluster has run before and none of them need have seen its last view.
pub(super) fn first_number(state: &State, peers: Peers, nodes: &[Member], floor: u64) -> u64 {
    let (rule, witnessed) = (peers.config.rule(), state.history.witnessed);
    let informed = informed(state, peers, nodes);
    let starts_alone = !rule.is_majority(nodes.iter().map(|member| member.node));
    let has_lost_state = witnessed > floor || !informed.is_empty() && !rule.is_majority(informed);
    let skips = starts_alone || has_lost_state;
    floor.max(witnessed) + if skips { UNSEEN_VIEWS } else { 1 }
}

/// The end of the reason for lost quorum, if only the lack of history keeps the reachable nodes
/// from restoring it. It advises a reset unless fencing or the witness may yet resolve a tie.
///
/// The view cannot be continued: a successor may have recovered the locks of its members. After
/// their reset they hold none, and may form a new cluster.
pub(super) fn advice(state: &State, peers: Peers) -> Option<String> {
    let config = peers.config;
    let stayers = Vec::from_iter(state.members().filter(|it| state.counts(peers, it.node)));
    let joiners = state.eligible(peers).filter(|(_, beat)| beat.joining);
    let joiners = joiners.filter(|(it, _)| !stayers.contains(it));
    let all = Vec::from_iter(joiners.map(|(it, _)| it).chain(stayers.iter().copied()));
    if !is_inconclusive(state, peers, &all) {
        return None;
    }
    let blank = all.iter().filter(|it| is_blank(state, peers, it));
    let cause = format!(
        "; the votes of {} do not count (new, or state file lost), because the cluster may have \
         continued without this node",
        config.names(blank.map(|member| member.node))
    );
    let ground = state.ground(config, &stayers, state.leaving());
    let is_refused = state.petitioner.obstacle() == Some(WitnessWait::Refused);
    if ground.is_some_and(Ground::is_quorate) && !is_refused || state.tie.awaited().is_some() {
        return Some(cause);
    }
    let mut voters = config.rule().voters();
    let first = if voters.any(|node| all.iter().all(|it| it.node != node)) {
        "start the other nodes or, if that is impossible, "
    } else {
        ""
    };
    let stayers = config.names(stayers.iter().map(|member| member.node));
    Some(format!(
        "{cause}: {first}reset {stayers} with `reboot -nf` to form a new cluster"
    ))
}
