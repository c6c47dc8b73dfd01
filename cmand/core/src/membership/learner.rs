// SPDX-License-Identifier: GPL-2.0-only
//! The Paxos learner: finds out which view was decided, and whether it includes this node.

use super::acceptor::Acceptor;
use super::context::Context;
use super::context::Decided;
use super::context::Transition;
use super::state::Standing;
use super::state::State;
use super::state::assert_legal;
use crate::Event;
use crate::Instant;
use crate::NodeId;
use crate::Ties;
use crate::ViewId;
use crate::detector::Peers;
use crate::endpoint::Origin;
use crate::env::Env;
use crate::event::Eviction;
use crate::groups::Groups;
use crate::wire::Fate;
use crate::wire::Heartbeat;
use crate::wire::Message;
use crate::wire::Value;

/// Handles the news that a view is decided, and requests the view if it is unknown here.
pub(super) fn learn(
    state: &State,
    acceptor: &mut Acceptor,
    cx: &mut Context,
    from: NodeId,
    id: ViewId,
) -> Option<Transition> {
    if state.view_id() == Some(id) {
        return None;
    }
    if acceptor.pending().is_some_and(|value| value.id == id) {
        return check_pending(state, acceptor, cx, from);
    }
    if state.view_id().is_some_and(|own| own.number < id.number) {
        cx.send(from, Message::FetchView { id });
    }
    None
}

/// Handles a decided view that another node has sent.
pub(super) fn adopt(
    state: &mut State,
    acceptor: &mut Acceptor,
    cx: &mut Context,
    from: NodeId,
    value: Value,
) -> Option<Transition> {
    let Peers { now, config, .. } = cx.peers;
    let is_next = state.view_id().is_none_or(|own| value.base == Some(own));
    if !is_next || !state.is_legal(config, &value) {
        return None;
    }
    if !value.has(config.node, config.incarnation) {
        let has_left = value.departed.contains(&(config.me(), Fate::Left));
        return (has_left && state.view.is_some()).then_some(Transition::Left);
    }
    state.storage.raise_floor(now, value.id.number, cx.out);
    acceptor.set_pending(Some(value));
    check_pending(state, acceptor, cx, from)
}

/// Handles a heartbeat of a peer with another configuration. An inquorate node that has missed
/// both a view and a push must rejoin, because only a joining node is offered the new file.
pub(super) fn compare_mismatched(
    state: &State,
    peers: Peers,
    from: Origin,
    beat: &Heartbeat,
) -> Option<Transition> {
    let (theirs, own) = (beat.view?.number, state.view_id()?.number);
    let is_leaving = matches!(state.standing, Standing::Leaving | Standing::Going { .. });
    let is_overtaken =
        theirs > own && beat.quorate && !beat.member && !state.mismatches.is_rival(from);
    (is_overtaken && !is_leaving && !state.has_votes(peers)).then(|| {
        let node = peers.config.named(from.node);
        Transition::Evicted(Eviction::Overtaken { node, theirs, own })
    })
}

/// Checks whether the pending value, which is decided, can be installed.
fn check_pending(
    state: &State,
    acceptor: &mut Acceptor,
    cx: &mut Context,
    from: NodeId,
) -> Option<Transition> {
    let (value, config) = (acceptor.pending()?.clone(), cx.peers.config);
    let view = value.id.number;
    if state.view_id().is_some_and(|own| value.base != Some(own)) {
        return None;
    }
    if !value.has(config.node, config.incarnation) {
        acceptor.set_pending(None);
        let evicted = Transition::Evicted(Eviction::Omitted { view });
        return state.view.is_some().then_some(evicted);
    }
    // Two clusters may have admitted this incarnation, and a half of each could win its own tie.
    if state.view.is_none() && acceptor.has_passed(value.id) {
        return Some(Transition::Evicted(Eviction::Superseded { view }));
    }
    let groups = if let Some(own) = state.view() {
        let (first, last) = (own.order().received() + 1, value.flush);
        if first <= last {
            let view = own.value().id;
            cx.send(from, Message::Fetch { view, first, last });
            return None;
        }
        let groups = own.preview(value.flush).groups;
        // The table comes from the proposer, so a wrong one must not trip an assertion.
        if groups.encode() != value.groups {
            acceptor.set_pending(None);
            cx.out.report(Event::GroupTableDiffers { view });
            return Some(Transition::Evicted(Eviction::Diverged { view }));
        }
        groups
    } else if let Ok(groups) = Groups::decode(&value.groups) {
        groups
    } else {
        cx.out.report(Event::GroupTableMalformed);
        return None;
    };
    assert_legal(config, &value);
    Some(Transition::Install(Decided { value, groups }))
}

#[derive(Debug, Default)]
pub(super) struct Learner {
    /// The first and the last inconclusive sign that the cluster has continued without this node.
    suspicion: Option<(Instant, Instant)>,
}

impl Learner {
    /// Handles a heartbeat whose view differs from this node's.
    pub(super) fn compare_views(
        &mut self,
        state: &State,
        acceptor: &mut Acceptor,
        cx: &mut Context,
        from: Origin,
        beat: &Heartbeat,
    ) -> Option<Transition> {
        let (id, peers) = (beat.view?, cx.peers);
        let is_pending = acceptor.pending().is_some_and(|value| value.id == id);
        if is_pending || beat.member && state.view.is_some() {
            return learn(state, acceptor, cx, from.node, id);
        }
        if beat.member {
            cx.send(from.node, Message::FetchView { id });
        }
        let (theirs, own) = (id.number, state.view_id()?.number);
        let is_newer = theirs > own;
        if is_newer && matches!(state.standing, Standing::Going { .. }) {
            return Some(Transition::Left);
        }
        let may_have_left = is_newer && state.standing == Standing::Leaving;
        if may_have_left {
            // The view shows whether the leave was delivered.
            cx.send(from.node, Message::FetchView { id });
        }
        // A member's later view is a successor even if it has lost quorum. It may need this node's
        // votes, which count only in a new incarnation. With two voters, the tie decides instead.
        let is_quorate = state.is_quorate(peers);
        let is_superseded = is_newer
            && state.is_member(from.node, from.incarnation)
            && peers.config.ties != Ties::Fencing
            && !is_quorate;
        if !beat.quorate && !is_superseded {
            return None;
        }
        // Ordered operations may arrive after this heartbeat. Waiting is safe, because the votes of
        // nodes in a later view do not count here.
        let must_wait = may_have_left && cx.limits.has_groups;
        let is_certain = is_newer && beat.quorate && !must_wait;
        // If both of two nodes have continued, fencing decides unless one has a later view.
        let is_likely = must_wait || !is_quorate && state.tie.falsely_fenced().is_none();
        (is_certain || is_likely && self.persists(peers.env())).then(|| {
            let node = peers.config.named(from.node);
            Transition::Evicted(Eviction::Overtaken { node, theirs, own })
        })
    }

    /// Records an inconclusive sign, and returns whether such signs have lasted long enough. Until
    /// then the others may be about to follow this node, or its leave may complete.
    fn persists(&mut self, env: Env) -> bool {
        self.suspicion.take_if(|(_, last)| !env.is_recent(*last));
        let (first, last) = self.suspicion.get_or_insert((env.now, env.now));
        *last = env.now;
        env.now.since(*first) >= env.config.detection_ms * 3
    }
}
