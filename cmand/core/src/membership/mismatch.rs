// SPDX-License-Identifier: GPL-2.0-only
//! Nodes that have the cluster's key but a different configuration.
//!
//! Two configurations can give two disjoint sets a majority each. A node therefore forms no first
//! view while it knows of a mismatch. An existing view continues without the mismatched node. If
//! that node is quorate too, both sides block until an operator decides
//! ([`crate::Core::accept_config`]). Only proofs count, so replayed packets change nothing.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::mem::replace;
use std::net::SocketAddr;

use super::context::Context;
use crate::Config;
use crate::Effect;
use crate::Event;
use crate::Incarnation;
use crate::Instant;
use crate::NodeId;
use crate::detector::Peers;
use crate::endpoint::Origin;
use crate::env::Env;
use crate::env::Throttle;
use crate::event::BootstrapBlocker;
use crate::event::Difference;
use crate::event::Mismatch;
use crate::file_parts::OFFER_MS;
use crate::transport::Peer;
use crate::wire::FileSummary;
use crate::wire::Heartbeat;
use crate::wire::Message;

/// The most mismatched nodes that are remembered.
const LIMIT: usize = 64;

/// The interval at which a mismatched node is sent a summary of the local configuration.
const SUMMARY_MS: u64 = 1000;

/// The shortest time between two log lines about one node. The status is always current.
const LOG_MS: u64 = 10_000;

/// Identifies a mismatched node on all its links.
type Identity = (NodeId, SocketAddr);

#[derive(Debug)]
struct Foreign {
    incarnation: Incarnation,
    is_quorate: bool,
    /// It has been quorate since a time at which this node was too.
    is_conflict: bool,
    difference: Option<Difference>,
    /// Its last proof, and when that arrived.
    proof: Option<(Instant, Heartbeat)>,
    summary: Option<FileSummary>,
    summaries: Throttle,
    offers: Throttle,
    log: Throttle,
}

impl Foreign {
    fn new(incarnation: Incarnation, log: Throttle) -> Self {
        Self {
            incarnation,
            is_quorate: false,
            is_conflict: false,
            difference: None,
            proof: None,
            summary: None,
            summaries: Throttle::default(),
            offers: Throttle::default(),
            log,
        }
    }

    fn describe(&self, peers: Peers, (node, address): Identity) -> Mismatch {
        let is_listed = peers.transport.peer(node).map(Peer::address) == Some(address);
        Mismatch {
            node,
            address: address.ip(),
            name: is_listed.then(|| peers.config.name(node).to_owned()),
            difference: self.difference.clone().map(Box::new),
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Mismatches {
    foreign: BTreeMap<Identity, Foreign>,
    /// The incarnations that an operator has chosen to ignore.
    accepted: BTreeSet<Incarnation>,
    /// The members that report a conflict of their own.
    blocked: BTreeSet<NodeId>,
}

impl Mismatches {
    /// Records a proof, given whether this node is quorate. Returns the summary to
    /// send back, if one is due.
    pub(super) fn meet(
        &mut self,
        cx: &mut Context,
        from: Origin,
        (has_votes, beat): (bool, &Heartbeat),
        needs_offer: bool,
    ) -> Option<Message> {
        let (id, now) = (self.identify(cx.peers, from), cx.peers.now);
        let is_new = !self.foreign.contains_key(&id);
        if is_new && self.foreign.len() >= LIMIT {
            return None;
        }
        let fresh = Foreign::new(from.incarnation, Throttle::default());
        let foreign = self.foreign.entry(id).or_insert(fresh);
        if foreign.incarnation != from.incarnation {
            *foreign = Foreign::new(from.incarnation, foreign.log);
        }
        foreign.proof = Some((now, beat.clone()));
        let is_quorate = beat.quorate;
        let is_accepted =
            cx.peers.config.is_permissive || self.accepted.contains(&from.incarnation);
        let begins = has_votes && is_quorate && !foreign.is_conflict && !is_accepted;
        foreign.is_quorate = is_quorate;
        foreign.is_conflict = (foreign.is_conflict || begins) && is_quorate;
        if needs_offer && foreign.offers.admit(now, OFFER_MS) {
            let Origin { node, at, .. } = from;
            cx.out.push(Effect::Behind { node, at });
        }
        if (begins || is_new) && foreign.log.admit(now, LOG_MS) {
            let mismatch = foreign.describe(cx.peers, id);
            cx.out.report(if begins {
                Event::QuorumConflict { mismatch }
            } else {
                Event::MismatchFound { mismatch }
            });
        }
        let is_due = foreign.summaries.admit(now, SUMMARY_MS);
        is_due.then(|| Message::File {
            summary: cx.peers.config.summary(),
        })
    }

    /// A listed sender is identified by its first address, and any other by the address at which it
    /// was first seen. A record per link could outlast newer reports on the other links.
    fn identify(&self, peers: Peers, from: Origin) -> Identity {
        let listed = peers.transport.peer(from.node);
        match (
            listed.filter(|peer| peer.is_at(from.at)),
            self.records(from).next(),
        ) {
            (Some(peer), _) => (from.node, peer.address()),
            (None, Some((id, _))) => *id,
            (None, None) => (from.node, from.at.address),
        }
    }

    fn records(&self, of: Origin) -> impl Iterator<Item = (&Identity, &Foreign)> {
        let all = self.foreign.iter();
        all.filter(move |((node, _), it)| (*node, it.incarnation) == (of.node, of.incarnation))
    }

    /// Whether a mismatched sender is quorate; `None` if it has not proven to be alive.
    pub(crate) fn is_quorate(&self, sender: Origin) -> Option<bool> {
        self.records(sender).map(|(_, it)| it.is_quorate).max()
    }

    /// The last heartbeat and the settings of a mismatched sender.
    pub(super) fn report_of(&self, sender: Origin) -> Option<(&Heartbeat, &FileSummary)> {
        self.records(sender)
            .find_map(|(_, it)| Some((&it.proof.as_ref()?.1, it.summary.as_ref()?)))
    }

    /// A permissive node forgets the senders that have fallen silent.
    pub(super) fn expire(&mut self, env: Env) {
        self.foreign.retain(|_, it| {
            !env.config.is_permissive || it.proof.as_ref().is_some_and(|it| env.is_recent(it.0))
        });
    }

    /// Whether a sender is known to be in another cluster, whose view numbers mean nothing here.
    pub(super) fn is_rival(&self, sender: Origin) -> bool {
        self.accepted.contains(&sender.incarnation)
            || self.records(sender).any(|(_, it)| it.is_conflict)
    }

    /// Compares a mismatched node's summary with the local configuration. `to` is the id that the
    /// sender has for this node.
    pub(crate) fn compare(
        &mut self,
        cx: &mut Context,
        from: Origin,
        to: NodeId,
        summary: &FileSummary,
    ) {
        let id = self.identify(cx.peers, from);
        let difference = Some(difference(cx.peers.config, to, summary));
        if let Some(foreign) = self.foreign.get_mut(&id)
            && foreign.incarnation == from.incarnation
            && (foreign.summary.replace(summary.clone()).is_none()
                || foreign.difference != difference)
        {
            let is_first = replace(&mut foreign.difference, difference).is_none();
            if foreign.log.admit(cx.peers.now, LOG_MS) || is_first {
                let mismatch = foreign.describe(cx.peers, id);
                cx.out.report(Event::MismatchExplained { mismatch });
            }
        }
    }

    pub(super) fn note_match(&mut self, peers: Peers, node: NodeId) {
        if let Some(peer) = peers.transport.peer(node) {
            self.foreign.remove(&(node, peer.address()));
        }
    }

    /// Forgets the nodes that were just added to the configuration.
    pub(crate) fn forget(&mut self, added: &[NodeId]) {
        self.foreign.retain(|(node, _), _| !added.contains(node));
    }

    pub(super) fn note_blocked(&mut self, member: NodeId, is_blocked: bool) {
        if is_blocked {
            self.blocked.insert(member);
        } else {
            self.blocked.remove(&member);
        }
    }

    /// Ignores all mismatched incarnations that are known now.
    pub(super) fn accept(&mut self) {
        for foreign in self.foreign.values_mut() {
            foreign.is_conflict = false;
            self.accepted.insert(foreign.incarnation);
        }
        while self.accepted.len() > LIMIT {
            self.accepted.pop_first();
        }
        self.blocked.clear();
    }

    pub(super) fn has_own_conflict(&self) -> bool {
        self.foreign.values().any(|foreign| foreign.is_conflict)
    }

    pub(super) fn has_conflict(&self) -> bool {
        self.has_own_conflict() || !self.blocked.is_empty()
    }

    pub(super) fn explain_conflict(&self, peers: Peers) -> Option<String> {
        let remedy = "to prevent split brain, both sides are blocked: stop one side; only if that \
                      side uses no shared storage, run `cman_tool config accept` on";
        if let Some((id, foreign)) = self.foreign.iter().find(|(_, it)| it.is_conflict) {
            let who = foreign.describe(peers, *id);
            return Some(format!("{who}, and it also has quorum; {remedy} this node"));
        }
        let name = peers.config.name(*self.blocked.first()?);
        Some(format!(
            "{name} reaches a node that has a different configuration and also has quorum; \
             {remedy} {name} and this node"
        ))
    }

    /// An unlisted sender blocks only briefly after `started_at` unless it proves to be alive.
    pub(super) fn may_bootstrap(
        &self,
        peers: Peers,
        started_at: Instant,
    ) -> Result<(), BootstrapBlocker> {
        let counts = |incarnation| !self.accepted.contains(&incarnation);
        if let Some((id, foreign)) = self.foreign.iter().find(|(_, it)| counts(it.incarnation)) {
            let mismatch = foreign.describe(peers, *id);
            return Err(if foreign.is_quorate {
                BootstrapBlocker::QuorateMismatch { mismatch }
            } else {
                BootstrapBlocker::InquorateMismatch { mismatch }
            });
        }
        let is_starting = peers.now.since(started_at) < peers.config.detection_ms * 2;
        if is_starting && peers.transport.unlisted().recent(peers.env()).any(counts) {
            return Err(BootstrapBlocker::UnlistedSender);
        }
        Ok(())
    }

    /// One sentence for each mismatched node.
    pub(crate) fn describe(&self, peers: Peers) -> Vec<String> {
        let all = self.foreign.iter().map(|(id, it)| it.describe(peers, *id));
        all.map(|mismatch| mismatch.to_string()).collect()
    }
}

fn difference(ours: &Config, to: NodeId, theirs: &FileSummary) -> Difference {
    fn setting<T: PartialEq + ToString>(
        key: &'static str,
        there: T,
        here: T,
    ) -> Option<Difference> {
        (there != here).then(|| Difference::Setting {
            key,
            there: there.to_string(),
            here: here.to_string(),
        })
    }
    if to != ours.node {
        let (there, here) = (to, ours.node);
        return Difference::OwnId { there, here };
    }
    for (node, here) in ours.summary().nodes {
        match theirs.nodes.iter().find(|(other, _)| *other == node) {
            None => return Difference::OnlyHere { node },
            Some(&(_, there)) if there != here => return Difference::Votes { node, there, here },
            Some(_) => {}
        }
    }
    let mut nodes = theirs.nodes.iter().map(|(node, _)| *node);
    let (there, here) = (theirs.ties.clone(), ours.ties.clone());
    nodes
        .find(|node| !ours.nodes.contains_key(node))
        .map(|node| Difference::OnlyThere { node })
        .or_else(|| setting("expected_votes", theirs.expected_votes, ours.expected_votes))
        .or_else(|| setting("detection_ms", theirs.detection_ms, ours.detection_ms))
        .or_else(|| (there != here).then_some(Difference::TieRule { there, here }))
        .or_else(|| setting("wait_for_all", theirs.wait_for_all, ours.wait_for_all))
        .or_else(|| setting("[fence] enabled", theirs.has_fencing, ours.has_fencing))
        .unwrap_or(Difference::Addresses)
}
