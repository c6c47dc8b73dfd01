// SPDX-License-Identifier: GPL-2.0-only
//! The read-only view of the failure detector and the transport at one instant.

use std::collections::BTreeMap;

use super::record::Record;
use crate::Incarnation;
use crate::Instant;
use crate::Member;
use crate::NodeId;
use crate::env::ActiveConfig;
use crate::env::Env;
use crate::transport::Contact;
use crate::transport::Peer;
use crate::transport::Transport;
use crate::wire::Health;
use crate::wire::Heartbeat;

/// What the lower layers know about the other nodes. The local node is not a peer.
#[derive(Clone, Copy)]
pub(crate) struct Peers<'a> {
    pub(crate) now: Instant,
    pub(crate) config: &'a ActiveConfig,
    pub(crate) transport: &'a Transport,
    records: &'a BTreeMap<NodeId, Record>,
    resumed_at: Option<Instant>,
}

impl<'a> Peers<'a> {
    pub(super) fn new(
        Env { now, config }: Env<'a>,
        transport: &'a Transport,
        records: &'a BTreeMap<NodeId, Record>,
        resumed_at: Option<Instant>,
    ) -> Self {
        Self {
            now,
            config,
            transport,
            records,
            resumed_at,
        }
    }

    pub(crate) fn env(self) -> Env<'a> {
        self.config.at(self.now)
    }

    pub(crate) fn record(self, node: NodeId) -> Option<&'a Record> {
        self.records.get(&node)
    }

    /// The incarnation and newest heartbeat of a reachable peer.
    pub(crate) fn get(self, node: NodeId) -> Option<(Incarnation, &'a Heartbeat)> {
        self.record(node)?.reachable(self.env())
    }

    /// The newest heartbeat of a reachable peer.
    pub(crate) fn beat(self, node: NodeId) -> Option<&'a Heartbeat> {
        Some(self.get(node)?.1)
    }

    /// The same, if the peer is reachable in this incarnation.
    pub(crate) fn beat_of(self, node: NodeId, incarnation: Incarnation) -> Option<&'a Heartbeat> {
        Some(self.get(node).filter(|(it, _)| *it == incarnation)?.1)
    }

    pub(crate) fn is_reachable(self, node: NodeId) -> bool {
        self.get(node).is_some()
    }

    /// The reachable peers in ascending order, with their newest heartbeats.
    pub(crate) fn reachable(self) -> impl Iterator<Item = (Member, &'a Heartbeat)> {
        self.records.iter().filter_map(move |(&node, record)| {
            let (incarnation, beat) = record.reachable(self.env())?;
            let member = Member {
                node,
                incarnation,
                boot: beat.boot,
            };
            Some((member, beat))
        })
    }

    /// Whether any reachable peer is in a view.
    pub(crate) fn has_cluster(self) -> bool {
        self.reachable().any(|(_, beat)| beat.view.is_some())
    }

    /// Whether a peer is unreachable from here, but reachable from another peer.
    pub(crate) fn is_hidden(self, node: NodeId) -> bool {
        !self.is_reachable(node) && self.reachable().any(|(_, beat)| beat.heard.contains(&node))
    }

    /// The time since a peer's last proof.
    pub(crate) fn silent_ms(self, node: NodeId) -> Option<u64> {
        self.record(node)?.silent_ms(self.now)
    }

    /// The time since a peer's newest heartbeat arrived, whether or not that was a proof.
    pub(crate) fn heartbeat_age_ms(self, node: NodeId) -> Option<u64> {
        Some(self.now.since(self.transport.peer(node)?.heartbeat_at()?))
    }

    /// Whether a long silence of a peer has ended within the detection time.
    pub(crate) fn was_late(self, node: NodeId) -> bool {
        self.record(node).is_some_and(|it| it.was_late(self.env()))
    }

    /// Whether a peer is known to be expelled, and still runs.
    pub(crate) fn is_expelled(self, node: NodeId) -> bool {
        let at = self.record(node).and_then(|it| it.expelled_at);
        at.is_some_and(|at| self.env().is_recent(at))
    }

    /// Whether the peer is refused because its protocol is below the minimum.
    pub(crate) fn is_outdated(self, node: NodeId) -> bool {
        let at = self.record(node).and_then(|record| record.outdated_at);
        at.is_some_and(|at| self.env().is_recent(at))
    }

    pub(crate) fn has_exited(self, node: NodeId) -> bool {
        self.record(node).is_some_and(Record::has_exited)
    }

    /// Whether fenced has reported the node as off, and it has then been silent for long enough.
    pub(crate) fn is_off(self, node: NodeId) -> bool {
        self.record(node)
            .is_some_and(|record| record.is_off(self.env()))
    }

    /// Whether the peer's last heartbeat is missing.
    pub(crate) fn has_missed(self, node: NodeId) -> bool {
        self.record(node).is_some_and(Record::has_missed)
    }

    /// Whether a local pause ended within the detection time.
    pub(crate) fn has_just_resumed(self) -> bool {
        self.resumed_at.is_some_and(|at| self.env().is_recent(at))
    }

    pub(crate) fn contact(self, node: NodeId) -> Contact {
        let record = self.record(node);
        record.map_or_else(Contact::default, |record| record.contact(self.env()))
    }

    /// The transport's state for every configured peer.
    pub(crate) fn links(self) -> impl Iterator<Item = (NodeId, &'a Peer, Contact)> {
        let others = self.config.others();
        others.filter_map(move |node| Some((node, self.transport.peer(node)?, self.contact(node))))
    }

    /// The node whose heartbeats trigger the local ones: the lowest reachable one below this node.
    pub(crate) fn pacesetter(self) -> Option<NodeId> {
        let (lowest, _) = self.reachable().next()?;
        (lowest.node < self.config.node).then_some(lowest.node)
    }

    fn has_gaps(self, node: NodeId) -> bool {
        self.record(node).is_some_and(|it| it.has_gaps(self.env()))
    }

    /// The reachable peers with which this node loses packets, in either direction.
    pub(crate) fn lossy(self) -> impl Iterator<Item = NodeId> {
        self.reachable()
            .filter_map(move |(Member { node, .. }, beat)| {
                let mut theirs = beat.nodes_in(beat.health().lossy);
                (self.has_gaps(node) || theirs.any(|it| it == self.config.node)).then_some(node)
            })
    }

    /// The report for a heartbeat that lists these nodes as reachable.
    pub(crate) fn health(self, listed: &[NodeId]) -> Health {
        let (mut late, mut lossy) = (0, 0);
        for (node, bit) in listed.iter().zip(0..u64::BITS) {
            late |= u64::from(self.silent_ms(*node) >= Some(self.config.late_ms())) << bit;
            lossy |= u64::from(self.has_gaps(*node)) << bit;
        }
        Health {
            late,
            lossy,
            ..Health::default()
        }
    }
}
