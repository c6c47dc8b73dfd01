// SPDX-License-Identifier: GPL-2.0-only
//! Quorum, and what a core tells about itself.

use std::collections::BTreeMap;

use super::Core;
use super::LinkStatus;
use super::Standing;
use crate::Incarnation;
use crate::Instant;
use crate::NodeId;
use crate::peer::RemoteIncarnation;
use crate::seal::Fingerprint;
use crate::wire::Fate;

/// Where a core stands.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    /// Where the node stands.
    pub standing: Standing,
    /// The key that it seals with, by its public name.
    pub key: Fingerprint,
    /// Incarnation of cmand on this node; a restart brings another one.
    pub incarnation: Incarnation,
    /// The highest protocol that all members know.
    pub protocol: u16,
    /// Number of the view; 0 if there is none.
    pub view: u64,
    /// Members of the view.
    pub members: usize,
    /// Votes that count now: of this node and of members that are heard.
    pub votes: u32,
    /// Votes that must be heard for this node to act.
    pub quorum: u32,
    /// Whether this node may act.
    pub quorate: bool,
    /// Why not; empty when it may.
    pub reason: String,
    /// The longest this node was late with a heartbeat, because it was not scheduled.
    pub longest_pause_ms: u64,
    /// Counters by name.
    pub counters: BTreeMap<&'static str, u64>,
    /// A sentence about each node of this cluster that goes by another file.
    pub foreign: Vec<String>,
    /// Sentences about what is wrong although the cluster works.
    pub troubles: Vec<String>,
    /// All configured nodes.
    pub nodes: BTreeMap<NodeId, PeerStatus>,
}

/// The status of a configured node, as a core sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerStatus {
    /// Whether it is in the view.
    pub member: bool,
    /// Whether it is heard now; this node always is.
    pub heard: bool,
    /// Milliseconds since it was heard last.
    pub silent_ms: Option<u64>,
    /// The longest this incarnation of it was silent and heard again in time; against the
    /// detection time it tells the margin.
    pub longest_silent_ms: u64,
    /// Its incarnation, while it is a member.
    pub incarnation: Option<Incarnation>,
    /// Number of the view it joined in; 0 if it is no member.
    pub joined_view: u64,
    /// The links between it and this node; none for this node.
    pub links: Vec<LinkStatus>,
}

impl Core {
    /// Where the core stands.
    #[must_use]
    pub fn status(&self, now: Instant) -> Status {
        let mut counters = self.counters.clone();
        for reason in crate::seal::Drop::ALL {
            counters.entry(reason.name()).or_default();
        }
        let value = self.view.as_ref().map(|view| &view.value);
        Status {
            standing: self.standing,
            key: self.key_name(),
            protocol: self.protocol(),
            incarnation: self.config.incarnation,
            view: value.map_or(0, |value| value.id.number),
            members: value.map_or(0, |value| value.members.len()),
            votes: self.votes_heard(now),
            quorum: self.votes_needed(),
            quorate: self.is_quorate(now),
            reason: self.quorum_reason(now),
            longest_pause_ms: self.longest_pause_ms,
            counters,
            foreign: self.foreign_nodes(),
            troubles: self
                .troubles(now)
                .into_iter()
                .map(|(_, text)| text)
                .collect(),
            nodes: self
                .config
                .nodes
                .keys()
                .map(|node| (*node, self.peer_status(*node, now)))
                .collect(),
        }
    }

    fn peer_status(&self, node: NodeId, now: Instant) -> PeerStatus {
        let installed = self.view.as_ref();
        let member = installed.and_then(|view| view.value.member(node));
        let peer = self.peers.get(&node);
        let joined = installed.and_then(|view| view.joined_in.get(&node));
        PeerStatus {
            member: member.is_some(),
            heard: peer.is_none_or(|p| p.heard(now, self.config.detection_ms).is_some()),
            silent_ms: peer.map_or(Some(0), |peer| peer.silent_ms(now)),
            longest_silent_ms: peer
                .and_then(|peer| peer.remote.as_ref())
                .map_or(0, |remote| remote.longest_silent_ms),
            incarnation: member.map(|member| member.incarnation),
            joined_view: *joined.unwrap_or(&0),
            links: peer.map_or_else(Vec::new, |peer| self.link_status(now, peer)),
        }
    }

    /// Why this node may not act; empty if it may.
    pub(super) fn quorum_reason(&self, now: Instant) -> String {
        match self.standing {
            Standing::Expelled => {
                return "the cluster continued without this node; reset this node".to_owned();
            }
            Standing::Refused => return "the cluster rejected this node's join".to_owned(),
            Standing::Left => return "this node has left the cluster".to_owned(),
            Standing::Joining | Standing::Member | Standing::Leaving | Standing::Going { .. } => {}
        }
        if self.is_quorate(now) {
            return String::new();
        }
        if let Some(member) = self.falsely_fenced() {
            let name = self.config.name(member.node);
            let remedy = self.remedy();
            return format!("{name} is still running although fencing reported success{remedy}");
        }
        if let Some(conflict) = self.conflict().filter(|_| self.acts(now)) {
            return conflict;
        }
        let has_cluster = self.beats(now).any(|(_, beat)| beat.view.is_some());
        if self.view.is_none()
            && !has_cluster
            && let Err(reason) = self.may_found(now)
        {
            return format!("joining: {reason}");
        }
        let (needed, heard) = (self.votes_needed(), self.votes_heard(now));
        let mut missing = Vec::new();
        for (node, config) in &self.config.nodes {
            if !self.counts(*node, now) {
                missing.push(format!("{} {}", config.name, self.absence(*node, now)));
            }
        }
        let missing = missing.join(", ");
        let joining = self.standing == Standing::Joining;
        let prefix = if joining { "joining: " } else { "" };
        if joining && heard >= needed {
            let waited_for = self.waited_for(now).filter(|_| !has_cluster);
            let cause = waited_for.unwrap_or_else(|| self.admission_blocker(now));
            return format!("joining: {cause}");
        }
        let remedy = self.remedy();
        format!(
            "{prefix}{needed} of {} votes needed, {heard} reachable: {missing}{remedy}",
            self.expected()
        )
    }

    /// The remedy that restores quorum to one of two nodes, and is safe whatever the other node
    /// does.
    fn remedy(&self) -> String {
        let Some(node) = self.waits_for_fencing_of() else {
            return String::new();
        };
        let name = self.config.name(node);
        if !self.config.has_fencing {
            return format!("; fencing is disabled, so this node waits for {name}");
        }
        let now = format!("`fence_tool fence {node}`");
        if self.view.is_some() {
            format!("; this node regains quorum once {name} is fenced; to fence it now, run {now}")
        } else {
            format!("; start {name}, or fence it to form the cluster without it: {now}")
        }
    }

    /// The nodes that a cluster waits for although it has enough votes to begin.
    fn waited_for(&self, now: Instant) -> Option<String> {
        if !self.config.wait_for_all || self.waives {
            return None;
        }
        let missing = self.config.voters().filter(|node| !self.counts(*node, now));
        let missing: Vec<&str> = missing.map(|node| self.config.name(node)).collect();
        (!missing.is_empty()).then(|| {
            format!(
                "wait_for_all: waiting for {}; start them, or run `cman_tool quorum unblock` to \
                 form the cluster without them",
                missing.join(", ")
            )
        })
    }

    fn expected(&self) -> u32 {
        self.config.expected_votes
    }

    /// Why a node's votes do not count, as the rest of a sentence about it.
    pub(super) fn absence(&self, node: NodeId, now: Instant) -> String {
        let Some(peer) = self.peers.get(&node) else {
            return "here".to_owned();
        };
        if peer.other_config {
            return "has a different configuration".to_owned();
        }
        if let Some((_, beat)) = peer.heard(now, self.config.detection_ms) {
            let text = match beat.view {
                None => "is joining",
                Some(_) if self.has_left(node) => "has left",
                Some(_) => "is in another view",
            };
            return text.to_owned();
        }
        if self.has_left(node) {
            return "has left".to_owned();
        }
        if self.has_ended(node) {
            return "is not running cmand".to_owned();
        }
        // Its heartbeats arrive, but echo none of this node's.
        let arrives = |remote: &RemoteIncarnation| {
            remote.time > 0 && now.since(remote.came_at) < self.config.late_ms()
        };
        if peer.remote.as_ref().is_some_and(arrives) {
            return "does not receive this node's packets".to_owned();
        }
        match peer.silent_ms(now) {
            None => "never seen".to_owned(),
            Some(silent) => format!(
                "unreachable for {}.{} s",
                silent / 1000,
                silent % 1000 / 100
            ),
        }
    }

    /// Whether a node left cleanly just before the present view.
    fn has_left(&self, node: NodeId) -> bool {
        let departed = self.view.iter().flat_map(|view| &view.value.departed);
        let mut left = departed.filter(|(_, fate)| *fate == Fate::Left);
        left.any(|(member, _)| member.node == node)
    }
}
