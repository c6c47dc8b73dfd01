// SPDX-License-Identifier: GPL-2.0-only
//! Nodes without history: they are new, have lost their state file, or an operator has given them
//! other votes.
//!
//! These cases look the same, so such a node may have voted on any view. Its promise does not
//! show that the base of a ballot has no successor; the other nodes of the ballot must show that
//! ([`cmand_quorum::Rule::is_conclusive`]). It has history again once it installs a quorate view.
//!
//! Both sides enforce the rule. The proposer leaves the node out of an inconclusive ballot, and the
//! node accepts no value in one.

use cmand_quorum::Ground;

use super::state::State;
use super::state::informed;
use super::state::is_blank;
use super::state::is_inconclusive;
use super::state::is_inconclusive_after;
use crate::Member;
use crate::detector::Peers;
use crate::event::WitnessWait;
use crate::wire::Value;

/// The view numbers that a first view skips if its members may have missed the latest views.
const UNSEEN_VIEWS: u64 = 1000;

/// The same if no member has history, as after `config accept`. The lost nodes may themselves have
/// skipped [`UNSEEN_VIEWS`] several times.
pub(super) const UNSEEN_CLUSTERS: u64 = 10 * UNSEEN_VIEWS;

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
    let (rule, witnessed) = (peers.config.rule(), state.history.witnessed.unwrap_or(0));
    let informed = informed(state, peers, nodes);
    let all = || nodes.iter().map(|member| member.node);
    // A marked half was the last to be quorate.
    let is_current = floor == 0 && rule.is_majority(all()) || state.has_marked(peers.config, all());
    let step = if floor > 0 && informed.is_empty() {
        UNSEEN_CLUSTERS
    } else if witnessed <= floor && (is_current || rule.is_majority(informed)) {
        1
    } else {
        UNSEEN_VIEWS
    };
    floor.max(witnessed) + step
}

/// The end of the reason for lost quorum, if only the lack of history keeps the reachable nodes
/// from restoring it. It advises a reset unless fencing or the witness may yet resolve a tie. The
/// flag is set if nothing else can help.
///
/// The view cannot be continued: a successor may have recovered the locks of its members. After
/// their reset they hold none, and may form a new cluster.
pub(super) fn advice(state: &State, peers: Peers) -> Option<(String, bool)> {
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
        return Some((cause, false));
    }
    // A node in another view is running already, and cannot join this one.
    let has_view = |node| peers.beat(node).is_some_and(|it| it.view.is_some());
    let mut voters = config.rule().voters();
    let first = if voters.any(|node| all.iter().all(|it| it.node != node) && !has_view(node)) {
        "start the other nodes or, if that is impossible, "
    } else {
        ""
    };
    let stayers = config.names(stayers.iter().map(|member| member.node));
    let text = format!("{cause}: {first}reset {stayers} with `reboot -nf` to form a new cluster");
    Some((text, first.is_empty()))
}
