// SPDX-License-Identifier: GPL-2.0-only
//! Evidence against reachable members: unresponsive daemons and dead DLM connections.
//!
//! No node evicts another on its own evidence. Each heartbeat reports how long a local daemon has
//! been unresponsive, which members have such a daemon by the sender's clock, and to which members
//! its DLM connection is dead. Every node evaluates all reports (`eviction.rs`), and the proposer
//! of the next view acts on the result. The limit is `answer_ms`.
//!
//! - A daemon is unresponsive when a majority of the other members report it.
//! - A node that was itself paused for a quarter of the limit reports nothing for one limit.
//! - A new view resets all evidence, so at most one node is evicted per limit.
//! - Evidence counts after three quarters of the limit. It arrives piecemeal, so the choice of the
//!   node must then be stable for the last quarter.
//! - Nothing is evaluated while a member is unreachable, or while node lists may differ.
//! - A dead DLM connection is no evidence while no link works in both directions. Nor is a failure
//!   to connect while link 0 is down: the DLM port may be closed on the other links, or the peer's
//!   module may listen on link 0 only.

use std::collections::BTreeMap;
use std::mem::take;

use super::context::Constraints;
use super::eviction::Case;
use super::eviction::Verdict;
use crate::Config;
use crate::Instant;
use crate::NodeId;
use crate::detector::Peers;
use crate::endpoint::FIRST_LINK;
use crate::env::Env;
use crate::event::Warning;
use crate::wire::Value;

/// After an outage, a connection needs as long again to recover, but at most this long: connection
/// attempts and retransmissions are a second apart.
const RECONNECT_MS: u64 = 10_000;

/// A reachable member that acknowledges no DLM messages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeadWire {
    /// The member at the other end.
    pub node: NodeId,
    /// A description of the connection's state.
    pub reason: String,
    /// Whether connections can be made, as far as is known.
    pub can_connect: bool,
}

#[derive(Debug)]
struct DeadConnection {
    wire: DeadWire,
    /// When DLM messages began to wait.
    since: Instant,
    /// The time from which the wait counts as evidence.
    counts_since: Instant,
}

/// By peer: the start and the end of a network outage from which connections have not recovered.
#[derive(Debug, Default)]
struct Outages(BTreeMap<NodeId, (Instant, Option<Instant>)>);

impl Outages {
    fn note(&mut self, now: Instant, node: NodeId, works: bool) {
        if !works {
            self.0.entry(node).or_insert((now, None)).1 = None;
        } else if let Some((start, end)) = self.0.get_mut(&node) {
            let end = *end.get_or_insert(now);
            if now.since(end) >= end.since(*start).min(RECONNECT_MS) {
                self.0.remove(&node);
            }
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Evidence {
    /// When the current view or configuration took effect.
    since: Instant,
    /// The monitored local clients, with their names and the time of their last answer.
    clients: BTreeMap<u64, (String, Instant)>,
    connections: BTreeMap<NodeId, DeadConnection>,
    /// Outages of all links that the DLM can use.
    outages: Outages,
    first_link_outages: Outages,
    /// When this node was last paused for a quarter of the limit.
    paused_at: Option<Instant>,
    /// The node that the evidence points to, and since when.
    suspect: Option<(NodeId, Instant)>,
}

impl Evidence {
    pub(super) fn new(since: Instant) -> Self {
        Self {
            since,
            ..Self::default()
        }
    }

    /// Discounts all evidence from before `now`.
    pub(crate) fn reset(&mut self, now: Instant) {
        (self.since, self.suspect) = (now, None);
    }

    pub(crate) fn client_asked(&mut self, now: Instant, client: u64, name: &str) {
        let known = self.clients.entry(client);
        known.or_insert_with(|| (name.to_owned(), now));
    }

    pub(crate) fn client_answered(&mut self, now: Instant, client: u64) {
        self.clients.entry(client).and_modify(|(_, at)| *at = now);
    }

    pub(crate) fn client_gone(&mut self, client: u64) {
        self.clients.remove(&client);
    }

    pub(crate) fn set_dead_connections(&mut self, env: Env, dead: &[DeadWire]) {
        let old = take(&mut self.connections);
        for wire in dead {
            if env.config.is_peer(wire.node) && !self.outages.0.contains_key(&wire.node) {
                let old = old.get(&wire.node);
                let connection = DeadConnection {
                    wire: wire.clone(),
                    since: old.map_or(env.now, |old| old.since),
                    counts_since: old.map_or(env.now, |old| old.counts_since),
                };
                self.connections.insert(wire.node, connection);
            }
        }
    }

    /// Records the time between two inputs.
    pub(crate) fn note_idle(&mut self, env: Env, idle_ms: u64) {
        if idle_ms >= env.config.answer_ms / 4 {
            self.paused_at = Some(env.now);
        }
    }

    fn lasted_ms(&self, now: Instant, since: Instant) -> u64 {
        now.since(since.max(self.since))
    }

    /// How long the slowest local daemon has been unresponsive.
    pub(super) fn unanswered_ms(&self, now: Instant) -> u64 {
        let oldest = self.clients.values().map(|(_, at)| *at).min();
        oldest.map_or(0, |at| self.lasted_ms(now, at))
    }

    /// The same for a peer, extrapolated from its last report.
    fn peer_unanswered_ms(&self, peers: Peers, node: NodeId) -> u64 {
        let beat = peers.beat(node).filter(|beat| beat.unanswered_ms > 0);
        let age_ms = || peers.heartbeat_age_ms(node).unwrap_or(0);
        let reported = beat.map_or(0, |beat| u64::from(beat.unanswered_ms) + age_ms());
        // The peer may not have installed this view yet.
        reported.min(peers.now.since(self.since))
    }

    /// The members with an unresponsive daemon and those with a dead DLM connection, as masks.
    pub(super) fn accusations(
        &self,
        peers: Peers,
        view: Option<&Value>,
        limits: Constraints,
    ) -> (u64, u64) {
        let Peers { now, config, .. } = peers;
        let is_recent = |at| now.since(at) < config.answer_ms;
        if self.paused_at.is_some_and(is_recent) || limits.is_recounting {
            return (0, 0);
        }
        let limit_ms = config.answer_ms - config.answer_ms / 4;
        let (mut silent, mut dead) = (0, 0);
        for (node, bit) in bits(config) {
            let is_silent = self.peer_unanswered_ms(peers, node) >= limit_ms;
            if is_silent && view.is_some_and(|view| view.member(node).is_some()) {
                silent |= bit;
            }
            let connection = self.connections.get(&node);
            if connection.is_some_and(|it| self.lasted_ms(now, it.counts_since) >= limit_ms) {
                dead |= bit;
            }
        }
        (silent, dead)
    }

    /// Discounts what network outages explain, and updates the suspect.
    pub(super) fn evaluate(&mut self, peers: Peers, view: Option<&Value>, limits: Constraints) {
        let (env, now) = (peers.env(), peers.now);
        for (node, peer, contact) in peers.links() {
            let is_carried = peer.carries_dlm(env, contact);
            let is_first_up = peer.works(env, contact, FIRST_LINK);
            self.outages.note(now, node, is_carried);
            self.first_link_outages.note(now, node, is_first_up);
            if !is_carried {
                self.connections.remove(&node);
            }
        }
        for (node, connection) in &mut self.connections {
            if !connection.wire.can_connect && self.first_link_outages.0.contains_key(node) {
                connection.counts_since = now;
            }
        }
        self.suspect = match self.verdict(peers, view, limits) {
            Some(Verdict::Out(node)) => {
                self.suspect.filter(|it| it.0 == node).or(Some((node, now)))
            }
            Some(Verdict::Sound | Verdict::Nobody(_)) | None => None,
        };
    }

    /// The reachable member that this node leaves out of its proposals.
    pub(super) fn evicted(&self, env: Env) -> Option<NodeId> {
        let (node, since) = self.suspect?;
        (env.now.since(since) >= env.config.answer_ms / 4).then_some(node)
    }

    /// Evaluates the reports of all members; `None` if they are empty or incomplete.
    fn verdict(&self, peers: Peers, view: Option<&Value>, limits: Constraints) -> Option<Verdict> {
        let (config, rule) = (peers.config, peers.config.rule());
        let mut reports = BTreeMap::from([(config.node, self.accusations(peers, view, limits))]);
        let view = view.filter(|_| !limits.is_recounting)?;
        for member in view.incarnations().filter(|it| config.is_peer(it.node)) {
            let beat = peers.beat_of(member.node, member.incarnation);
            let beat = beat.filter(|beat| beat.view == Some(view.id))?;
            reports.insert(member.node, (beat.silent, beat.dead));
        }
        reports.values().find(|report| **report != (0, 0))?;
        let mut case = Case {
            votes: reports.keys().map(|it| (*it, rule.votes([*it]))).collect(),
            quorum: rule.quorum(),
            ..Case::default()
        };
        for (accused, bit) in bits(config).filter(|(node, _)| reports.contains_key(node)) {
            let others = || reports.iter().filter(|(node, _)| **node != accused);
            if others().filter(|(_, (it, _))| it & bit != 0).count() * 2 > others().count() {
                case.silent.insert(accused);
            }
            for (&node, _) in others().filter(|(_, (_, dead))| dead & bit != 0) {
                case.wires.insert((accused.min(node), accused.max(node)));
            }
        }
        Some(case.judge())
    }

    pub(super) fn warnings(
        &self,
        peers: Peers,
        view: Option<&Value>,
        limits: Constraints,
    ) -> Vec<Warning> {
        let Peers { now, config, .. } = peers;
        // A third of the limit is far above any normal delay, and leaves time to react.
        let overdue_s = |silent_ms| (silent_ms >= config.answer_ms / 3).then_some(silent_ms / 1000);
        let (limit_s, mut all) = (config.answer_ms / 1000, Vec::new());
        for (name, at) in self.clients.values() {
            if let Some(silent_s) = overdue_s(self.lasted_ms(now, *at)) {
                all.push(Warning::ClientUnresponsive {
                    client: name.clone(),
                    silent_s,
                    limit_s,
                });
            }
        }
        for node in config.others() {
            if let Some(silent_s) = overdue_s(self.peer_unanswered_ms(peers, node)) {
                all.push(Warning::DaemonUnresponsive {
                    node: config.named(node),
                    silent_s,
                    limit_s,
                });
            }
        }
        for (node, dead) in &self.connections {
            if peers.is_reachable(*node) && !peers.has_missed(*node) {
                all.push(Warning::DlmConnectionDead {
                    node: config.named(*node),
                    dead_s: now.since(dead.since) / 1000,
                    reason: dead.wire.reason.clone(),
                });
            }
        }
        match self.verdict(peers, view, limits) {
            Some(Verdict::Out(node)) => all.push(Warning::EvictionPending {
                node: config.named(node),
            }),
            Some(Verdict::Nobody(reason)) => all.push(Warning::EvictionWithheld { reason }),
            Some(Verdict::Sound) | None => {}
        }
        all
    }
}

/// Each node's bit in a mask: its position in the configuration, which all members share.
fn bits(config: &Config) -> impl Iterator<Item = (NodeId, u64)> {
    let bits = (0..u64::BITS).map(|position| 1 << position);
    config.nodes.keys().copied().zip(bits)
}
