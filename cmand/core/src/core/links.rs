// SPDX-License-Identifier: GPL-2.0-only
//! The choice of links to a node, and the health of each link.
//!
//! - Heartbeats, whatever views depend on, and all that is sent again go on every link.
//! - Group messages go on one: that on which both nodes hear each other best, of equal ones that
//!   with the highest priority, then the lowest number.
//!
//! A link is left as soon as another one brings heartbeats that it lacks, or something sent on it
//! has to be sent again; whoever leaves it says so to the other node at once. It is used again
//! after it was steady for a while. When links fail and recover is in [`crate::link`].
//!
//! A dead switch is noticed between two nodes first. So group messages go on every link, too, while
//! there is doubt: a link that was left with one node is in doubt with all others until they are
//! heard on it again, and so is one that the other node does not use.

use std::cmp::Reverse;

use super::Core;
use super::log;
use crate::Effect;
use crate::Endpoint;
use crate::HeardOn;
use crate::Instant;
use crate::Level;
use crate::LinkId;
use crate::LinkSet;
use crate::NodeId;
use crate::Sink;
use crate::link::Link;
use crate::peer::Peer;
use crate::wire::Message;

/// Priority of a link that has none of its own.
const PRIORITY: u8 = 1;

/// Users for whom a change of link is costly leave a link that has been unsteady for this many
/// detection times. Such a link delivers heartbeats but loses much other traffic.
const UNSTEADY_TIMES: u64 = 4;

/// How a link between this node and another one does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkState {
    /// Both hear each other.
    Up,
    /// Both hear each other, and heartbeats were lost lately.
    Unsteady,
    /// The other node hears this one, and nothing comes from it.
    Mute,
    /// The peer is heard, but does not hear this node.
    Deaf,
    /// Neither hears the other one.
    Down,
}

/// A link between this node and another one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LinkStatus {
    /// Where the other node is.
    pub endpoint: Endpoint,
    /// How it does.
    pub state: LinkState,
    /// Whether group messages to the other node go on it.
    pub used: bool,
    /// Milliseconds since the other node was heard on it; none if never.
    pub silent_ms: Option<u64>,
}

impl Core {
    /// A node has proven to be alive on a link, by a heartbeat made at this time of its clock.
    pub(super) fn note_link(
        &mut self,
        now: Instant,
        node: NodeId,
        link: LinkId,
        time: u64,
        fx: &mut dyn Sink,
    ) {
        let detection_ms = self.config.detection_ms;
        // An early heartbeat does not count as a round that another link could have missed.
        let round_ms = self.config.short_interval_ms() / 2;
        let Some(peer) = self.peers.get_mut(&node) else {
            return;
        };
        let Some(remote) = &mut peer.remote else {
            return;
        };
        remote.link(link).hear(now, time, detection_ms);
        if time >= remote.rounds[0].saturating_add(round_ms) {
            remote.rounds = [time, remote.rounds[0], remote.rounds[1]];
            // The newest may be under way; two before it are not.
            let missed = remote.rounds[2];
            for other in remote.links.values_mut().filter(|link| link.lacks(missed)) {
                other.fail(now, detection_ms);
            }
        }
        self.choose_link(now, node, fx);
    }

    /// Something had to be sent again to these nodes. Where another link is left, the one that was
    /// used is not trusted for a while.
    pub(super) fn doubt_links(&mut self, now: Instant, nodes: &[NodeId], fx: &mut dyn Sink) {
        let detection_ms = self.config.detection_ms;
        for node in nodes {
            let peer = self.peers.get_mut(node);
            let Some(peer) = peer.filter(|peer| peer.addresses.len() > 1) else {
                continue;
            };
            let used = peer.used.link;
            if let Some(remote) = &mut peer.remote {
                remote.link(used).doubt(now, detection_ms);
            }
            self.choose_link(now, *node, fx);
        }
    }

    /// Finds the best link to a node, for messages of groups and for others that need one.
    fn choose_link(&mut self, now: Instant, node: NodeId, fx: &mut dyn Sink) {
        self.use_best_link(now, node, fx);
        self.note_unsteady(now, node);
        let Some(peer) = self.peers.get(&node) else {
            return;
        };
        if let Some(link) = self.better_link(now, peer) {
            fx.push(Effect::BestLink { node, link });
            if let Some(peer) = self.peers.get_mut(&node) {
                peer.best = Some(link);
            }
            self.note_unsteady(now, node);
        }
    }

    /// Notes since when the link that was told as the best one is not steady.
    fn note_unsteady(&mut self, now: Instant, node: NodeId) {
        let is_steady = |peer: &Peer| peer.best.is_none_or(|told| self.is_steady_link(peer, told));
        let is_steady = self.peers.get(&node).is_none_or(is_steady);
        let peer = self.peers.get_mut(&node);
        if let Some(remote) = peer.and_then(|peer| peer.remote.as_mut()) {
            let since = remote.unsteady_since.unwrap_or(now);
            remote.unsteady_since = (!is_steady).then_some(since);
        }
    }

    /// Another link than was told before, for those to whom a change costs more than a message:
    /// they leave one only when it works no more or was unsteady for long, or one that is to be
    /// preferred is steady.
    fn better_link(&self, now: Instant, peer: &Peer) -> Option<LinkId> {
        let preference = |link: LinkId| (self.priority(link), Reverse(link));
        let steady = peer.addresses.keys().copied();
        let steady = steady.filter(|link| self.is_steady_link(peer, *link));
        let best = steady.max_by_key(|link| preference(*link))?;
        let limit_ms = self.config.detection_ms * UNSTEADY_TIMES;
        let remote = peer.remote.as_ref();
        let unsteady_since = remote.and_then(|remote| remote.unsteady_since);
        let is_bad = unsteady_since.is_some_and(|since| now.since(since) >= limit_ms);
        let told = peer
            .best
            .filter(|told| !is_bad && self.works(now, peer, *told));
        let is_better = told.is_none_or(|told| preference(best) > preference(told));
        (peer.addresses.len() > 1 && is_better).then_some(best)
    }

    /// Whether a link carries something in both directions.
    pub(super) fn works(&self, now: Instant, peer: &Peer, link: LinkId) -> bool {
        match self.link_state(now, peer, link) {
            LinkState::Up | LinkState::Unsteady => true,
            LinkState::Mute | LinkState::Deaf | LinkState::Down => false,
        }
    }

    fn priority(&self, link: LinkId) -> u8 {
        let priority = self.config.priorities.get(&link);
        priority.copied().unwrap_or(PRIORITY)
    }

    fn use_best_link(&mut self, now: Instant, node: NodeId, fx: &mut dyn Sink) {
        let Some(peer) = self.peers.get(&node) else {
            return;
        };
        let best = peer.endpoints().max_by_key(|at| self.rank(peer, at.link));
        let Some(best) = best.filter(|best| *best != peer.used) else {
            return;
        };
        let left = peer.used.link;
        if !self.is_steady_link(peer, left) {
            self.doubted.insert(left, now);
        }
        let is_steady = remote_link(peer, best.link).is_some_and(Link::is_steady);
        let text = format!(
            "group messages switched to another link: node={node} link={}",
            best.link
        );
        log(fx, Level::Debug, text);
        self.count("link_changes");
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.used = best;
            // Until it is heard there.
            peer.elsewhere = peer.addresses.len();
        }
        // Where no link is steady, it changes with everything that is sent again.
        if is_steady {
            self.send_heartbeat(now, node, fx);
        }
    }

    /// Whether both nodes hear each other well on a link.
    fn is_steady_link(&self, peer: &Peer, link: LinkId) -> bool {
        let is_steady = remote_link(peer, link).is_some_and(Link::is_steady);
        is_steady && heard_there(peer).is_none_or(|heard| heard.steady.has(link))
    }

    /// A message of a group came from a node on a link.
    pub(super) fn note_message(&mut self, from: NodeId, link: LinkId, message: &Message) {
        if let Some(peer) = self.peers.get_mut(&from)
            && message.is_of_a_group()
        {
            // A peer that sends on all links is heard on the link in use as well, but often not
            // last.
            let is_there = link == peer.used.link;
            peer.elsewhere = if is_there { 0 } else { peer.elsewhere + 1 };
        }
    }

    /// Whether a message may get lost on the link that is used to a node although others work.
    pub(super) fn is_in_doubt(&self, peer: &Peer) -> bool {
        if peer.addresses.len() < 2 {
            return false;
        }
        let used = peer.used.link;
        let heard_at = remote_link(peer, used).and_then(Link::heard_at);
        let doubted_at = self.doubted.get(&used);
        doubted_at.is_some_and(|at| heard_at < Some(*at)) || peer.elsewhere >= peer.addresses.len()
    }

    /// The rank of a link; the highest is used. The main criterion is that the peer hears this node
    /// on the link. Among links in doubt, the link that was missed longest ago comes first.
    fn rank(&self, peer: &Peer, link: LinkId) -> impl Ord + use<> {
        let there = match heard_there(peer) {
            Some(heard) if heard.steady.has(link) => 2,
            Some(heard) if heard.any.has(link) => 1,
            Some(_) => 0,
            None => 2,
        };
        let here = remote_link(peer, link);
        let is_steady = here.is_some_and(Link::is_steady);
        let missed_at = here.and_then(Link::missed_at);
        (
            there == 2 && is_steady,
            there,
            is_steady,
            Reverse(missed_at),
            self.priority(link),
            Reverse(link),
        )
    }

    /// The links on which this node hears a peer, to be reported to that peer. This node reports a
    /// silent link before it judges the link itself, so both nodes see a link that is dead in both
    /// directions as down.
    pub(super) fn heard_on(&self, now: Instant, peer: &Peer) -> Option<HeardOn> {
        if peer.addresses.len() < 2 {
            return None;
        }
        let limit_ms = self.config.detection_ms - self.config.short_interval_ms() * 2;
        let links = || peer.addresses.keys().copied();
        let is_steady = |link: &LinkId| remote_link(peer, *link).is_some_and(Link::is_steady);
        Some(HeardOn {
            steady: links().filter(is_steady).collect(),
            any: links()
                .filter(|link| silent_ms(now, peer, *link) < limit_ms)
                .collect(),
        })
    }

    /// How a link to a node does. One that was just met may yet be heard on it, and hear.
    pub(super) fn link_state(&self, now: Instant, peer: &Peer, link: LinkId) -> LinkState {
        let detection_ms = self.config.detection_ms;
        let Some((remote, _)) = peer.heard(now, detection_ms) else {
            return LinkState::Down;
        };
        let silent_ms = silent_ms(now, peer, link);
        let is_new = remote.met_at.is_none_or(|at| now.since(at) < detection_ms);
        // If the peer hears this node on no link, that is evidence about this node, not about the
        // links.
        let hears =
            heard_there(peer).is_none_or(|heard| heard.any.has(link) || heard.any == LinkSet(0));
        if silent_ms >= detection_ms {
            return if hears {
                LinkState::Mute
            } else {
                LinkState::Down
            };
        }
        if !hears && !is_new && silent_ms < self.config.short_interval_ms() * 3 {
            return LinkState::Deaf;
        }
        if hears && self.is_steady_link(peer, link) {
            LinkState::Up
        } else {
            LinkState::Unsteady
        }
    }

    /// All links to a node.
    pub(super) fn link_status(&self, now: Instant, peer: &Peer) -> Vec<LinkStatus> {
        let status = |endpoint: Endpoint| {
            let heard_at = remote_link(peer, endpoint.link).and_then(Link::heard_at);
            LinkStatus {
                endpoint,
                state: self.link_state(now, peer, endpoint.link),
                used: peer.used == endpoint,
                silent_ms: heard_at.map(|at| now.since(at)),
            }
        };
        peer.endpoints().map(status).collect()
    }
}

fn remote_link(peer: &Peer, link: LinkId) -> Option<&Link> {
    peer.remote.as_ref()?.links.get(&link)
}

/// For how long nothing has come from a node on a link; where it never did, since it was met.
fn silent_ms(now: Instant, peer: &Peer, link: LinkId) -> u64 {
    let heard_at = remote_link(peer, link).and_then(Link::heard_at);
    let met_at = peer.remote.as_ref().and_then(|remote| remote.met_at);
    heard_at.max(met_at).map_or(u64::MAX, |at| now.since(at))
}

/// On which links the other node said last that it hears this one.
fn heard_there(peer: &Peer) -> Option<HeardOn> {
    let beat = peer.remote.as_ref()?.beat.as_ref();
    beat?.links
}
