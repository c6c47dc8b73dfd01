// SPDX-License-Identifier: GPL-2.0-only
//! Configuration changes while the cluster runs. The members agree on a change outside the core:
//! see [`Core::tell`].
//!
//! Members adopt settings that no majority depends on (links and times) one after the other. From
//! when a node may hear of others that have taken the new file ([`Core::expect_config`]) until
//! every node it hears has, it counts both files as its own. Until then nobody is judged by a
//! shorter detection time, and heartbeats come as often as that time requires: a node that takes
//! the file late does not seem silent.
//!
//! Other nodes and votes come with a view: see `recount`. For another address on link 0 see
//! `moves`.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use super::Core;
use super::log;
use crate::Absent;
use crate::Config;
use crate::Instant;
use crate::Level;
use crate::LinkId;
use crate::NodeConfig;
use crate::NodeId;
use crate::Sink;
use crate::Ties;
use crate::peer::Peer;
use crate::wire::Heartbeat;

/// The part of a configuration that can change while a core runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LiveConfig {
    /// See [`crate::Config::nodes`].
    pub nodes: BTreeMap<NodeId, NodeConfig>,
    /// See [`crate::Config::expected_votes`].
    pub expected_votes: u32,
    /// See [`crate::Config::ties`].
    pub ties: Ties,
    /// See [`crate::Config::wait_for_all`].
    pub wait_for_all: bool,
    /// See [`crate::Config::absent`].
    pub absent: Absent,
    /// See [`crate::Config::priorities`].
    pub priorities: BTreeMap<LinkId, u8>,
    /// See [`crate::Config::detection_ms`].
    pub detection_ms: u64,
    /// See [`crate::Config::answer_ms`].
    pub answer_ms: u64,
}

impl LiveConfig {
    /// Whether majorities are counted the same with another one: then it is in force as soon as all
    /// have agreed to it, and with the next view otherwise.
    #[must_use]
    pub fn counts_as(&self, other: &Self) -> bool {
        let votes = |live: &Self| -> Vec<(NodeId, u32)> {
            let nodes = live.nodes.iter();
            nodes.map(|(id, node)| (*id, node.votes)).collect()
        };
        let rules = |live: &Self| (live.expected_votes, live.ties.clone(), live.wait_for_all);
        votes(self) == votes(other) && rules(self) == rules(other)
    }
}

impl Config {
    /// This configuration after a change.
    pub(super) fn with(&self, live: LiveConfig) -> Self {
        let LiveConfig {
            nodes,
            expected_votes,
            ties,
            wait_for_all,
            absent,
            priorities,
            detection_ms,
            answer_ms,
        } = live;
        Self {
            nodes,
            expected_votes,
            ties,
            wait_for_all,
            absent,
            priorities,
            detection_ms,
            answer_ms,
            ..self.clone()
        }
    }
}

/// Files that count as this node's beside its own.
#[derive(Debug, Default)]
pub(super) struct Others {
    /// The digest of one that members may take before this node.
    pub(super) expected: Option<u64>,
    /// The time from which the expected file, which moves a node, holds up joins.
    pub(super) moving_since: Option<Instant>,
    /// Until all others have taken the present one.
    before: Option<Before>,
}

/// Earlier files that other nodes may still use.
#[derive(Debug)]
struct Before {
    digests: Vec<u64>,
    /// Whether nodes or votes differ between these files and the present one.
    is_recount: bool,
    /// The shortest detection time of all these files and the present one.
    shortest_ms: u64,
    /// The detection time of the present file, which applies once the change is complete.
    detection_ms: u64,
}

impl Core {
    /// This change may be taken by other members before this node takes it. One that changes nodes
    /// or votes is remembered ([`crate::Effect::Remember`]) before this node may agree to it.
    ///
    /// # Errors
    /// Why this node cannot agree, for the operator; nothing changed.
    pub fn expect_config(&mut self, live: &LiveConfig, fx: &mut dyn Sink) -> Result<(), String> {
        let new = self.config.with(live.clone());
        let digest = new.digest();
        let moved = self.config.moved(&new);
        moved.iter().try_for_each(|node| self.may_move(*node))?;
        if new.majorities() != self.majorities {
            self.expect_recount(new, live, fx)?;
        }
        // The time of the next heartbeat is exact enough for a limit of seconds.
        self.others.moving_since = (!moved.is_empty()).then_some(self.beat_at);
        self.others.expected = Some(digest);
        Ok(())
    }

    /// The expected change is not taken: somebody objected, or another view ended it.
    pub fn forget_config(&mut self, fx: &mut dyn Sink) {
        self.others.moving_since = None;
        if self.forget_recount(fx) {
            self.others.expected = None;
        }
    }

    /// All members agreed to a change that leaves nodes and votes as they are: it is in force.
    pub fn take_config(&mut self, now: Instant, live: LiveConfig, fx: &mut dyn Sink) {
        if self.config.with(live.clone()).majorities() == self.majorities {
            self.go_by(now, live, fx);
        } else {
            let text =
                "cannot apply the configuration: its nodes or votes differ from the active ones";
            log(fx, Level::Warn, text.to_owned());
        }
        self.changed = true;
        self.settle(now, fx);
    }

    /// All members agreed to a change of nodes or votes. [`crate::Effect::Reconfigured`] says when
    /// it is in force, which may have been said already; when another view comes first, it is not
    /// taken.
    pub fn await_config(&mut self, now: Instant, live: &LiveConfig, fx: &mut dyn Sink) {
        let majorities = self.config.with(live.clone()).majorities();
        self.agree_on_recount(majorities);
        self.changed = true;
        self.settle(now, fx);
    }

    /// Goes by another configuration from now on.
    pub(super) fn go_by(&mut self, now: Instant, live: LiveConfig, fx: &mut dyn Sink) {
        let new = self.config.with(live);
        let (digest, majorities) = (new.digest(), new.majorities());
        // Where the last change is not over, somebody may go by a file from before it.
        let mut before = self.others.before.take().unwrap_or(Before {
            digests: Vec::new(),
            is_recount: false,
            shortest_ms: self.config.detection_ms,
            detection_ms: new.detection_ms,
        });
        before.digests.push(self.digest);
        before.digests.retain(|known| *known != digest);
        before.is_recount |= majorities != self.majorities;
        before.shortest_ms = before.shortest_ms.min(new.detection_ms);
        before.detection_ms = new.detection_ms;
        // This may be the cluster's file of which a node was told that joined, while the members
        // agree to another one.
        let expected = self.others.expected.filter(|known| *known != digest);
        self.others = Others {
            expected,
            moving_since: None,
            before: Some(before),
        };
        self.forget_moved(&self.config.moved(&new));
        (self.digest, self.majorities) = (digest, majorities);
        // Until all have it: the longest time to judge by.
        self.config = Config {
            detection_ms: self.config.detection_ms.max(new.detection_ms),
            ..new
        };
        self.change_peers(now);
        self.evidence.begin_anew(now);
        self.beat_at = now;
        log(fx, Level::Info, "configuration applied".to_owned());
    }

    pub(super) fn change_peers(&mut self, now: Instant) {
        let own = &self.config.nodes[&self.config.node].addresses;
        self.peers
            .retain(|node, _| self.config.nodes.contains_key(node));
        let others = self.config.nodes.iter();
        for (node, config) in others.filter(|(node, _)| **node != self.config.node) {
            let shared = config.addresses.iter();
            let shared = shared.filter(|(link, _)| own.contains_key(link));
            let shared: BTreeMap<LinkId, SocketAddr> =
                shared.map(|(link, address)| (*link, *address)).collect();
            match self.peers.get_mut(node) {
                Some(peer) => peer.move_to(now, shared),
                None => {
                    self.peers.insert(*node, Peer::new(shared));
                    self.strangers.is_listed_now(*node);
                }
            }
        }
    }

    /// Whether the sender of a heartbeat goes by this node's file, or by one that counts as
    /// it. Where these have other nodes or votes, only members do: they take the present one before
    /// they can decide anything with it, and who joins might never.
    pub(super) fn is_own_file(&self, from: NodeId, beat: &Heartbeat) -> bool {
        let digest = beat.config;
        if digest == self.digest {
            return true;
        }
        let is_expected = self.others.expected == Some(digest);
        let before = self.others.before.as_ref();
        let before = before.filter(|before| before.digests.contains(&digest));
        // A node that waits to join with an earlier file does not listen to who has the present
        // one. It has to be offered that, or neither its wait nor the change would ever end.
        if before.is_some() && beat.joining && !self.is_member(from) {
            return false;
        }
        let is_recount = match before {
            Some(before) => before.is_recount,
            None => self.expects_recount(),
        };
        (is_expected || before.is_some()) && (!is_recount || self.is_member(from))
    }

    /// Whether the incarnation of a node that is known here is in this node's view.
    fn is_member(&self, node: NodeId) -> bool {
        let remote = self.peers.get(&node).and_then(|peer| peer.remote.as_ref());
        let view = self.view.as_ref();
        remote
            .is_some_and(|remote| view.is_some_and(|view| view.value.has(node, remote.incarnation)))
    }

    /// Whether members may still have other nodes in their files, or in other places.
    pub(super) fn is_recounting(&self) -> bool {
        let before = self.others.before.as_ref();
        before.is_some_and(|before| before.is_recount)
    }

    /// Ends a change when every member and every node that is heard has taken it.
    pub(super) fn look_after_change(&mut self, now: Instant, fx: &mut dyn Sink) {
        let Some(Before { detection_ms, .. }) = self.others.before else {
            return;
        };
        let mut peers = self.peers.iter();
        let has_it = peers.all(|(node, peer)| {
            let is_heard = peer.heard(now, self.config.detection_ms).is_some();
            // A member that pauses takes it when it goes on, unless it is put out before.
            let counts = is_heard || self.is_member(*node);
            let beat = peer.remote.as_ref().and_then(|remote| remote.beat.as_ref());
            !counts || beat.is_none_or(|beat| beat.config == self.digest)
        });
        if has_it {
            self.others.before = None;
            self.config.detection_ms = detection_ms;
            let text = "all reachable nodes have applied the configuration";
            log(fx, Level::Info, text.to_owned());
        }
    }

    /// The time between two heartbeats. During a change it is the short interval of the shortest
    /// detection time that any node may go by.
    pub(super) fn beat_ms(&self) -> u64 {
        let Some(before) = &self.others.before else {
            return self.calm_interval_ms();
        };
        let shortest = Config {
            detection_ms: before.shortest_ms,
            ..self.config.clone()
        };
        shortest.short_interval_ms()
    }
}
