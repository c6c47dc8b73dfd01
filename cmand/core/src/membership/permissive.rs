// SPDX-License-Identifier: GPL-2.0-only
//! The rules by which a permissive cluster stays up where the strict rules wait for an operator.
//!
//! Whatever only these rules allow makes the view *provisional*, as are its successors until their
//! members could bootstrap strictly. To all other views, the members of a provisional one are
//! nodes that have failed.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::collections::BTreeSet;

use cmand_view::Instant;
use cmand_view::Member;
use cmand_view::NodeId;

use super::state::State;
use crate::detector::Peers;
use crate::endpoint::Origin;
use crate::event::Eviction;
use crate::wire::Heartbeat;

/// Detection times for which a reachable majority tries to continue its view.
const CONTINUE_TIMEOUT: u64 = 3;

/// Whether the sender takes part in a first view.
pub(super) fn bootstraps(peers: Peers, beat: &Heartbeat) -> bool {
    beat.founds || peers.config.is_permissive
}

/// The nodes that could take part in a strict bootstrap, each with whether it has history.
fn founders(state: &State, peers: Peers, nodes: &[Member]) -> Vec<(NodeId, bool)> {
    let founder = |it: &Member| {
        if it.node == peers.config.node {
            return state
                .founds(peers)
                .then_some((it.node, !state.storage.is_blank()));
        }
        let beat = peers.beat_of(it.node, it.incarnation)?;
        (beat.founds && beat.config == peers.config.digest())
            .then_some((it.node, !beat.health().is_blank))
    };
    nodes.iter().filter_map(founder).collect()
}

/// Whether these nodes show that no other rule has replaced the active one, and one of them knows
/// the number of its last view.
pub(super) fn have_history(state: &State, peers: Peers, nodes: &[Member]) -> bool {
    let (rule, all) = (peers.config.rule(), founders(state, peers, nodes));
    let informed = || all.iter().filter(|it| it.1).map(|it| it.0);
    rule.is_majority(informed())
        || state.skips_wait
            && rule.is_site(informed())
            && state.has_marked(peers.config, informed())
}

/// Whether the next view, which has these members, is provisional.
pub(super) fn is_provisional(state: &State, peers: Peers, next: &[Member]) -> bool {
    if let Some(recount) = &state.recount {
        return state.is_provisional()
            || recount.is_provisional && state.due_recount(next).is_some();
    }
    let is_in_question = match state.view {
        Some(_) => state.is_provisional() && !state.is_vouched_for,
        None => peers.config.is_permissive,
    };
    let are_complete = || {
        let all = founders(state, peers, next);
        peers
            .config
            .rule()
            .voters()
            .all(|voter| all.iter().any(|it| it.0 == voter))
    };
    is_in_question && !have_history(state, peers, next) && !are_complete()
}

/// How good a set of nodes with the same settings is as the base of a merge. The order of the
/// fields is their priority.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    is_quorate: bool,
    /// Both sides together have a majority by its settings.
    would_be_quorate: bool,
    /// Its size, if it has a view.
    members: usize,
}

/// Compares a mismatched sender's side with this node's. `None` if this node cannot or need not
/// take its settings.
pub(crate) fn compare(state: &State, peers: Peers, from: Origin) -> Option<Ordering> {
    let ((beat, summary), config) = (state.mismatches.report_of(from)?, peers.config);
    let theirs = BTreeSet::from_iter(beat.heard.iter().copied().chain([from.node]));
    let ours = BTreeSet::from_iter(peers.reachable().map(|it| it.0.node).chain([config.node]));
    let (both, listed) = (
        &theirs | &ours,
        BTreeMap::from_iter(summary.nodes.iter().copied()),
    );
    let votes: u64 = both
        .iter()
        .filter_map(|it| listed.get(it))
        .map(|it| u64::from(*it))
        .sum();
    let rank = Rank {
        is_quorate: beat.quorate,
        would_be_quorate: votes * 2 > u64::from(summary.expected_votes),
        members: beat.view.map_or(0, |_| theirs.len()),
    };
    // The others cannot come over while they have dropped a node of this side.
    let is_listed = ours.iter().all(|it| listed.contains_key(it));
    let own = Rank {
        is_quorate: state.has_votes(peers),
        would_be_quorate: is_listed && config.rule().is_majority(both),
        members: state.view().map_or(0, |_| ours.len()),
    };
    // A fellow member differs only for a moment, during a push.
    let must_stay = own.is_quorate && (!is_listed || state.is_member(from.node, from.incarnation));
    let is_possible = !summary.has_fencing && !theirs.iter().any(|it| state.ignores(config, *it));
    (is_possible && !must_stay && (rank.is_quorate || rank.would_be_quorate))
        .then(|| rank.cmp(&own))
}

/// Detects a view that a reachable majority cannot continue, for example because a node has lost
/// its state. Its members hold nothing, so they can leave it and form a new cluster.
#[derive(Debug, Default)]
pub(super) struct Stalemate {
    since: Option<Instant>,
}

impl Stalemate {
    pub(super) fn check(
        &mut self,
        state: &State,
        peers: Peers,
        is_disposable: bool,
    ) -> Option<Eviction> {
        let (config, own) = (peers.config, state.view_id()?.number);
        let reachable = || peers.reachable().map(|it| it.0.node).chain([config.node]);
        let is_stuck = config.is_permissive
            && is_disposable
            && !state.has_votes(peers)
            && state.window.status(peers.now).is_none()
            && config.rule().is_majority(reachable());
        self.since = is_stuck.then(|| self.since.unwrap_or(peers.now));
        (peers.now.since(self.since?) >= CONTINUE_TIMEOUT * config.detection_ms)
            .then_some(Eviction::Stalemate { own })
    }
}
