// SPDX-License-Identifier: GPL-2.0-only
//! The addresses of one peer, the state of the links to it, and the choice between them.
//!
//! Heartbeats, membership messages and retransmissions use every link. Group messages use the link
//! that works best in both directions; priority and then the lower number break ties. A node leaves
//! a link as soon as the link misses heartbeats or loses a message, and notifies the peer at once.
//!
//! One pair of nodes notices a dead switch before the others do. Group messages are therefore
//! duplicated on all links while the chosen link is *in doubt*: it failed with another peer after
//! its last heartbeat from this one, or this peer sends on a different link.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::net::SocketAddr;

use cmand_view::RoundTrips;

use super::link::Link;
use super::rejection::Rejections;
use super::session::Session;
use super::session::Sessions;
use crate::Config;
use crate::Effect;
use crate::Endpoint;
use crate::Event;
use crate::HeardOn;
use crate::Incarnation;
use crate::Instant;
use crate::LinkId;
use crate::LinkSet;
use crate::NodeId;
use crate::endpoint::FIRST_LINK;
use crate::env::Env;
use crate::env::Output;
use crate::event::DlmImpact;
use crate::event::IdConflict;
use crate::event::IdHolder;
use crate::event::LinkFault;
use crate::event::Subject;
use crate::event::Warning;
use crate::seal::SMALLEST;

/// The priority of a link that has none configured.
const DEFAULT_PRIORITY: u8 = 1;

/// Detection times after which [`Effect::BestLink`] abandons an unsteady link. Such a link delivers
/// heartbeats but loses much other traffic.
const UNSTEADY_TIMES: u64 = 4;

/// The state of a link between this node and a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkState {
    /// Works in both directions.
    Up,
    /// Works in both directions, but recently lost heartbeats.
    Unsteady,
    /// One-way: packets from the peer do not arrive.
    Mute,
    /// One-way: packets to the peer do not arrive.
    Deaf,
    /// Works in neither direction.
    Down,
}

/// A link between this node and a peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LinkStatus {
    /// The peer's address.
    pub endpoint: Endpoint,
    /// The link's state.
    pub state: LinkState,
    /// Whether group messages to the peer use it.
    pub used: bool,
    /// Milliseconds since the peer's last heartbeat on it; `None` if there was none.
    pub silent_ms: Option<u64>,
    /// The round trips to the peer's current incarnation, if any were measured.
    pub round_trips: Option<RoundTrips>,
}

/// The failure detector's findings about the current incarnation of a peer.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Contact {
    pub(crate) is_reachable: bool,
    /// Whether it has ever proven itself to this local incarnation.
    pub(crate) is_proven: bool,
    /// The time of its first proof.
    pub(crate) met_at: Option<Instant>,
    /// The links on which it receives from this node.
    pub(crate) heard_on: Option<HeardOn>,
}

#[derive(Debug)]
pub(crate) struct Peer {
    node: NodeId,
    /// Its addresses on the links that it shares with this node; at least one.
    addresses: BTreeMap<LinkId, SocketAddr>,
    /// When a configuration change added or moved each link.
    changed_at: BTreeMap<LinkId, Instant>,
    /// The destination of group messages.
    used: Endpoint,
    /// The link last reported by [`Effect::BestLink`].
    best: Option<LinkId>,
    /// Group messages received on other links since the last one on the used link.
    elsewhere: usize,
    pub(super) sessions: Sessions,
    pub(super) rejections: Rejections,
}

impl Peer {
    pub(super) fn new(node: NodeId, addresses: BTreeMap<LinkId, SocketAddr>) -> Self {
        Self {
            node,
            used: first(&addresses),
            addresses,
            changed_at: BTreeMap::new(),
            best: None,
            elsewhere: 0,
            sessions: Sessions::default(),
            rejections: Rejections::default(),
        }
    }

    pub(super) fn move_to(&mut self, now: Instant, addresses: BTreeMap<LinkId, SocketAddr>) {
        for (link, address) in &addresses {
            if self.addresses.get(link) != Some(address) {
                self.changed_at.insert(*link, now);
            }
        }
        (self.addresses, self.elsewhere) = (addresses, 0);
        if !self.is_at(self.used) {
            self.used = first(&self.addresses);
        }
    }

    pub(super) fn endpoints(&self) -> impl Iterator<Item = Endpoint> {
        let addresses = self.addresses.iter();
        addresses.map(|(&link, &address)| Endpoint { link, address })
    }

    fn link_ids(&self) -> impl Iterator<Item = LinkId> {
        self.addresses.keys().copied()
    }

    pub(super) fn used(&self) -> Endpoint {
        self.used
    }

    pub(super) fn has_redundant_links(&self) -> bool {
        self.addresses.len() > 1
    }

    pub(crate) fn is_at(&self, from: Endpoint) -> bool {
        self.addresses.get(&from.link) == Some(&from.address)
    }

    pub(super) fn has_ip(&self, from: Endpoint) -> bool {
        self.addresses.get(&from.link).map(SocketAddr::ip) == Some(from.address.ip())
    }

    /// The address on the first shared link, which identifies the peer in messages.
    pub(crate) fn address(&self) -> SocketAddr {
        first(&self.addresses).address
    }

    pub(crate) fn incarnation(&self) -> Option<Incarnation> {
        self.sessions.current().map(Session::incarnation)
    }

    /// When its newest heartbeat arrived, whether or not that was a proof.
    pub(crate) fn heartbeat_at(&self) -> Option<Instant> {
        self.sessions.current()?.heartbeat_at()
    }

    /// See [`Sessions::echo`].
    pub(crate) fn echo(&self, env: Env, serial: u64) -> Option<(Incarnation, u64)> {
        self.sessions.echo(env, serial)
    }

    /// Why another machine at this endpoint cannot have the peer's id.
    pub(super) fn id_conflict(&self, at: Endpoint) -> IdConflict {
        let (node, address, from) = (self.node, self.address(), at.address);
        let holder = match self.incarnation() {
            Some(incarnation) => IdHolder::Running {
                address,
                incarnation,
            },
            None => IdHolder::Configured { address },
        };
        if self.is_at(at) {
            IdConflict::Duplicate { node, holder, from }
        } else {
            IdConflict::WrongAddress { node, holder, from }
        }
    }

    fn link(&self, link: LinkId) -> Option<&Link> {
        self.sessions.current()?.links().get(&link)
    }

    fn heard_at(&self, link: LinkId) -> Option<Instant> {
        self.link(link)?.heard_at()
    }

    /// The largest datagram that is known to arrive.
    pub(super) fn mtu(&self, at: Endpoint) -> usize {
        self.link(at.link).map_or(SMALLEST, |it| it.sizes.room())
    }

    pub(super) fn note_group_message(&mut self, link: LinkId) {
        // A peer that duplicates its messages also sends on the used link, but often not last.
        let is_used = link == self.used.link;
        self.elsewhere = if is_used { 0 } else { self.elsewhere + 1 };
    }

    pub(super) fn is_in_doubt(&self, failed_at: &BTreeMap<LinkId, Instant>) -> bool {
        let used = self.used.link;
        let has_failed = || self.heard_at(used) < failed_at.get(&used).copied();
        self.has_redundant_links() && (has_failed() || self.elsewhere >= self.addresses.len())
    }

    pub(super) fn suspect_used_link(&mut self, env: Env) {
        if let Some(session) = self.sessions.current_mut() {
            let link = session.link_mut(self.used.link);
            link.suspect(env.now, env.config.detection_ms);
        }
    }

    /// Chooses the links for group messages and for the DLM. Returns whether group messages
    /// switched to a steady link; without one, they switch at every retransmission.
    pub(super) fn choose_link(
        &mut self,
        env: Env,
        contact: Contact,
        failed_at: &mut BTreeMap<LinkId, Instant>,
        out: &mut Output,
    ) -> bool {
        let node = self.node;
        let rank = |at: &Endpoint| self.rank(env, contact, at.link);
        let best = self.endpoints().max_by_key(rank);
        let switch = best.filter(|best| *best != self.used);
        if let Some(to @ Endpoint { link, .. }) = switch {
            if !self.is_steady(contact, self.used.link) {
                failed_at.insert(self.used.link, env.now);
            }
            out.report(Event::LinkSwitched { node, link });
            // The new link is in doubt until the peer sends on it.
            (self.used, self.elsewhere) = (to, self.addresses.len());
        }
        self.track_unsteady(env.now, contact);
        if let Some(link) = self.better_link(env, contact) {
            out.push(Effect::BestLink { node, link });
            self.best = Some(link);
            self.track_unsteady(env.now, contact);
        }
        switch.is_some_and(|to| self.is_steady_inbound(to.link))
    }

    /// The outbound direction matters most. Among unsteady links, the oldest miss wins.
    fn rank(&self, env: Env, contact: Contact, link: LinkId) -> impl Ord + use<> {
        let outbound = match contact.heard_on {
            Some(heard) if !heard.steady.has(link) => u8::from(heard.any.has(link)),
            Some(_) | None => 2,
        };
        let inbound = self.is_steady_inbound(link);
        let missed_at = self.link(link).and_then(Link::missed_at);
        (outbound, inbound, Reverse(missed_at), preference(env, link))
    }

    fn track_unsteady(&mut self, now: Instant, contact: Contact) {
        let is_unsteady = self.best.is_some_and(|best| !self.is_steady(contact, best));
        if let Some(session) = self.sessions.current_mut() {
            session.unsteady_since = is_unsteady.then(|| session.unsteady_since.unwrap_or(now));
        }
    }

    /// A new link for the DLM. Moving a connection is costly, so it moves only when its link has
    /// failed or has long been unsteady, or when a preferred link is steady.
    fn better_link(&self, env: Env, contact: Contact) -> Option<LinkId> {
        let steady = self.link_ids().filter(|id| self.is_steady(contact, *id));
        let best = steady.max_by_key(|link| preference(env, *link))?;
        let limit_ms = env.config.detection_ms * UNSTEADY_TIMES;
        let unsteady_since = self.sessions.current()?.unsteady_since;
        let is_bad = unsteady_since.is_some_and(|since| env.now.since(since) >= limit_ms);
        let is_better = self.best.is_none_or(|old| {
            is_bad || !self.works(env, contact, old) || preference(env, best) > preference(env, old)
        });
        (self.has_redundant_links() && is_better).then_some(best)
    }

    fn is_steady_inbound(&self, link: LinkId) -> bool {
        self.link(link).is_some_and(Link::is_steady)
    }

    fn is_steady(&self, contact: Contact, link: LinkId) -> bool {
        self.is_steady_inbound(link) && contact.heard_on.is_none_or(|heard| heard.steady.has(link))
    }

    /// The time since the last proof on a link, or since the first proof on any.
    fn silent_ms(&self, now: Instant, contact: Contact, link: LinkId) -> u64 {
        let since = self.heard_at(link).max(contact.met_at);
        since.map_or(u64::MAX, |at| now.since(at))
    }

    /// The links to report to the peer as working. A silent link is reported before it times out
    /// here, so both nodes see a link that is dead in both directions as down.
    pub(super) fn heard_on(&self, env: Env, contact: Contact) -> Option<HeardOn> {
        self.has_redundant_links().then(|| {
            let limit_ms = env.config.detection_ms - env.config.short_interval_ms() * 2;
            let is_steady = |link: &LinkId| self.is_steady_inbound(*link);
            let is_alive = |link: &LinkId| self.silent_ms(env.now, contact, *link) < limit_ms;
            HeardOn {
                steady: self.link_ids().filter(is_steady).collect(),
                any: self.link_ids().filter(is_alive).collect(),
            }
        })
    }

    fn state(&self, env: Env, contact: Contact, link: LinkId) -> LinkState {
        let silent_ms = self.silent_ms(env.now, contact, link);
        let is_new = contact.met_at.is_none_or(|at| env.is_recent(at));
        let is_fresh = silent_ms < env.config.short_interval_ms() * 3;
        // If the peer receives on no link, the fault is this node's and not the link's.
        let receives = |heard: HeardOn| heard.any.has(link) || heard.any == LinkSet(0);
        let outbound = contact.heard_on.is_none_or(receives);
        match (silent_ms < env.config.detection_ms, outbound) {
            _ if !contact.is_reachable => LinkState::Down,
            (false, false) => LinkState::Down,
            (false, true) => LinkState::Mute,
            (true, false) if !is_new && is_fresh => LinkState::Deaf,
            (true, true) if self.is_steady(contact, link) => LinkState::Up,
            (true, _) => LinkState::Unsteady,
        }
    }

    /// Whether a link works in both directions.
    pub(crate) fn works(&self, env: Env, contact: Contact, link: LinkId) -> bool {
        [LinkState::Up, LinkState::Unsteady].contains(&self.state(env, contact, link))
    }

    fn dlm_needs_first_link(&self, config: &Config) -> bool {
        config.nodes[&self.node].locks_on_link_0 || config.nodes[&config.node].locks_on_link_0
    }

    /// Whether any link can carry DLM traffic, which needs both directions.
    pub(crate) fn carries_dlm(&self, env: Env, contact: Contact) -> bool {
        let is_usable = |link| link == FIRST_LINK || !self.dlm_needs_first_link(env.config);
        self.link_ids()
            .any(|link| is_usable(link) && self.works(env, contact, link))
    }

    pub(crate) fn status(&self, env: Env, contact: Contact) -> Vec<LinkStatus> {
        let status = |endpoint: Endpoint| LinkStatus {
            endpoint,
            state: self.state(env, contact, endpoint.link),
            used: self.used == endpoint,
            silent_ms: self.heard_at(endpoint.link).map(|at| env.now.since(at)),
            round_trips: self
                .link(endpoint.link)
                .map(|it| it.stopwatch.samples())
                .filter(|it| it.smoothed_us.is_some()),
        };
        self.endpoints().map(status).collect()
    }

    /// The faulty links of a reachable peer. A `raised` warning lasts until its link is steady.
    pub(crate) fn link_warnings(
        &self,
        env: Env,
        contact: Contact,
        raised: &BTreeSet<Subject>,
    ) -> impl Iterator<Item = Warning> {
        self.link_ids().filter_map(move |link| {
            // Members apply a new address one by one, and must then exchange heartbeats.
            let changed_at = self.changed_at.get(&link);
            if !self.has_redundant_links() || changed_at.is_some_and(|at| env.is_recent(*at)) {
                return None;
            }
            let node = || env.config.named(self.node);
            let flaps = |link: &Link| link.is_flapping(env.config.detection_ms);
            let is_raised = raised.contains(&Subject::Link(self.node, link));
            let fault = match self.state(env, contact, link) {
                LinkState::Down => LinkFault::Down,
                LinkState::Mute => LinkFault::Inbound { from: node() },
                LinkState::Deaf => LinkFault::Outbound { to: node() },
                LinkState::Unsteady if self.link(link).is_some_and(flaps) => LinkFault::Flapping,
                LinkState::Unsteady if is_raised => LinkFault::Recovering,
                LinkState::Unsteady | LinkState::Up => return None,
            };
            let needs_first = self.dlm_needs_first_link(env.config);
            let dlm = match (self.carries_dlm(env, contact), needs_first) {
                (false, false) => DlmImpact::NoLink,
                (false, true) if link == FIRST_LINK => DlmImpact::OnlyLink,
                _ => DlmImpact::Unaffected,
            };
            Some(Warning::LinkFaulty {
                node: node(),
                link,
                fault,
                dlm,
            })
        })
    }

    pub(crate) fn mtu_warnings(&self, env: Env) -> impl Iterator<Item = Warning> {
        let links = self.sessions.current().into_iter().flat_map(Session::links);
        let limited = links.filter(|(_, state)| state.sizes.is_limited());
        limited.map(move |(&link, state)| {
            let (node, bytes) = (env.config.named(self.node), state.sizes.room());
            if self.has_redundant_links() {
                Warning::SmallMtuOnLink { node, link, bytes }
            } else {
                Warning::SmallMtu { node, link, bytes }
            }
        })
    }
}

fn first(addresses: &BTreeMap<LinkId, SocketAddr>) -> Endpoint {
    let first = addresses.first_key_value();
    let (&link, &address) = first.expect("every two nodes share a link");
    Endpoint { link, address }
}

fn preference(env: Env, link: LinkId) -> (u8, Reverse<LinkId>) {
    let priority = env.config.priorities.get(&link);
    (*priority.unwrap_or(&DEFAULT_PRIORITY), Reverse(link))
}
