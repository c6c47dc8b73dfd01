// SPDX-License-Identifier: GPL-2.0-only
//! Collects the status and the health warnings from all layers.

use std::collections::BTreeMap;
use std::mem::replace;

use cmand_view::watchdog::Armed;

use super::Core;
use crate::Event;
use crate::Incarnation;
use crate::Instant;
use crate::LinkStatus;
use crate::NodeId;
use crate::env::Output;
use crate::event::Subject;
use crate::event::Warning;
use crate::membership::Standing;
use crate::membership::WindowStatus;
use crate::membership::explain;
use crate::seal::Drop;
use crate::seal::Fingerprint;
use crate::services::absence::Absence;
use crate::services::lease::OwnLease;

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
    /// Whether this node is quorate.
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
    /// The same as typed warnings.
    pub warnings: Vec<Warning>,
    /// The maintenance window, if one is open.
    pub window: Option<WindowStatus>,
    /// The members that have not confirmed the last change of the window.
    pub uninformed: Vec<NodeId>,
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
    /// Whether it is expelled, and still runs.
    pub is_expelled: bool,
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
    /// Its watchdog, as of its last membership.
    pub armed: Option<Armed>,
}

impl Core {
    /// Whether this node is quorate.
    #[must_use]
    pub fn is_quorate(&self, now: Instant) -> bool {
        self.state().is_quorate(self.peers(now))
    }

    /// A snapshot of the core's state.
    #[must_use]
    pub fn status(&self, now: Instant) -> Status {
        let (state, peers) = (self.state(), self.peers(now));
        let mut counters = BTreeMap::from(Drop::ALL.map(|reason| (reason.name(), 0)));
        counters.extend(&self.counters);
        let nodes = self.config.nodes.keys();
        let warnings = self.warnings(now);
        Status {
            standing: state.standing(),
            key: self.transport.keyring().active().name(),
            protocol: state.protocol(peers),
            incarnation: self.config.incarnation,
            view: state.view_id().map_or(0, |id| id.number),
            members: state.members().count(),
            votes: state.reachable_votes(peers),
            quorum: state.needed_votes(&self.config),
            quorate: state.is_quorate(peers),
            reason: explain::inquorate(state, peers),
            longest_pause_ms: self.detector.longest_pause_ms(),
            counters,
            foreign: state.mismatches().describe(peers),
            troubles: warnings.iter().map(Warning::to_string).collect(),
            warnings,
            window: state.window().status(now),
            uninformed: state.uninformed(&self.config),
            nodes: nodes.map(|id| (*id, self.node_status(now, *id))).collect(),
        }
    }

    fn node_status(&self, now: Instant, node: NodeId) -> PeerStatus {
        let (state, peers) = (self.state(), self.peers(now));
        let (is_local, peer) = (node == self.config.node, self.transport.peer(node));
        let own = self.lease.as_ref().filter(|_| is_local);
        PeerStatus {
            member: state.member(node).is_some(),
            heard: is_local || state.is_present(peers, node),
            is_expelled: peers.is_expelled(node),
            silent_ms: peers.silent_ms(node).or(is_local.then_some(0)),
            longest_silent_ms: peers.record(node).map_or(0, |it| it.longest_silent_ms()),
            incarnation: state.member(node).map(|member| member.incarnation),
            joined_view: state.view().and_then(|it| it.joined_in(node)).unwrap_or(0),
            links: peer.map_or_else(Vec::new, |it| it.status(peers.env(), peers.contact(node))),
            armed: own.map(OwnLease::armed).or(self.grants.armed(node)),
        }
    }

    /// What the reason in the status asks of an operator.
    #[must_use]
    pub fn need(&self, now: Instant) -> Option<explain::Need> {
        explain::need(self.state(), self.peers(now))
    }

    /// The current health warnings. [`Status::troubles`] has their texts.
    #[must_use]
    pub fn warnings(&self, now: Instant) -> Vec<Warning> {
        let (state, peers, env) = (self.state(), self.peers(now), self.config.at(now));
        let mut all = explain::warnings(state, peers, self.constraints());
        let own = self.lacks_module.then_some(self.config.node);
        let others = peers.reachable().filter(|(_, beat)| beat.lacks_module);
        for node in own.into_iter().chain(others.map(|(it, _)| it.node)) {
            let node = self.config.named(node);
            all.push(Warning::InTreeModule { node });
        }
        let mut mtus = Vec::new();
        for (node, peer, contact) in peers.links().filter(|(.., it)| it.is_reachable) {
            all.extend(peer.link_warnings(env, contact, &self.raised));
            // MTU probes also fail when packets of every size are lost.
            let is_lossless = |_: &Warning| peers.lossy().all(|lossy| lossy != node);
            mtus.extend(peer.mtu_warnings(env).filter(is_lossless));
        }
        all.extend(mtus);
        let unreachable = self.config.others().filter(|it| !peers.is_reachable(*it));
        all.extend(self.transport.key_warnings(env, state.value(), unreachable));
        all.extend(Absence::warning(&self.config, state));
        all
    }

    /// Reports the warnings that have appeared or cleared since the last call.
    pub(super) fn report_warnings(&mut self, now: Instant, out: &mut Output) {
        let warnings = self.warnings(now);
        let current = warnings.iter().map(Warning::subject).collect();
        let before = replace(&mut self.raised, current);
        for warning in warnings {
            if !before.contains(&warning.subject()) {
                out.report(Event::WarningRaised { warning });
            }
        }
        let named = |node| self.config.named(node);
        for cleared in before.difference(&self.raised).cloned() {
            out.report(match cleared {
                Subject::Client(client) => Event::ClientRecovered { client },
                Subject::Daemon(node) => Event::DaemonsRecovered { node: named(node) },
                Subject::Dlm(node) => Event::DlmRecovered { node: named(node) },
                Subject::Mtu(node, _) => Event::MtuRecovered { node: named(node) },
                Subject::Link(node, link) => Event::LinkRecovered {
                    node: named(node),
                    link,
                },
                Subject::Storage => Event::StorageRecovered,
                // Other events report the end of these.
                Subject::Eviction(_)
                | Subject::Key(_)
                | Subject::Votes
                | Subject::Module(_)
                | Subject::Admission(_) => continue,
            });
        }
    }
}
