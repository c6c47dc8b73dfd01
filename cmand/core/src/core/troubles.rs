// SPDX-License-Identifier: GPL-2.0-only
//! Troubles that an operator should know of although the cluster works: daemons that do not answer,
//! dead lock wires, links that are down or drop large packets. The status shows them as sentences;
//! the log records when each begins and ends.

use std::collections::BTreeSet;

use super::Core;
use super::LinkState;
use super::evidence::FIRST_LINK;
use super::log;
use super::verdict::Verdict;
use crate::Instant;
use crate::Level;
use crate::LinkId;
use crate::NodeId;
use crate::Sink;
use crate::link::Link;
use crate::peer::Peer;

/// The subject of a trouble. It identifies the trouble while the numbers in its text change.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Trouble {
    /// A daemon of this node does not answer.
    Client(String),
    /// A daemon of another member does not answer.
    Daemon(NodeId),
    /// Lock messages do not get to a member.
    Wire(NodeId),
    /// A member is put out for it, or would be.
    Out(NodeId),
    /// Nobody is put out for it.
    Nobody,
    /// Large packets do not get to a node on a link.
    Size(NodeId, LinkId),
    /// One of several links to a node does not work.
    Link(NodeId, LinkId),
    /// A node goes by another key.
    Key(NodeId),
    /// Votes of nodes that are back cannot be counted again.
    Uncounted,
    /// A node runs another lock manager than the file says.
    Module(NodeId),
    /// The state file cannot be written.
    Storage,
    /// A node asks to join and cannot be admitted.
    Unadmitted(NodeId),
}

impl Trouble {
    /// The message for the end of the trouble; `None` if the end is reported elsewhere.
    fn end(&self, name: impl Fn(NodeId) -> String) -> Option<String> {
        match self {
            Self::Client(client) => Some(format!(
                "{client} on this node is responding again, or has exited"
            )),
            Self::Daemon(node) => Some(format!(
                "all daemons on {} are responding again",
                name(*node)
            )),
            Self::Wire(node) => Some(format!("the DLM connection to {} works again", name(*node))),
            Self::Size(node, _) => Some(format!("large packets reach {} again", name(*node))),
            Self::Link(node, link) => Some(format!("link {link} to {} works again", name(*node))),
            Self::Storage => Some("the state file cmand.view is up to date again".to_owned()),
            Self::Out(_)
            | Self::Nobody
            | Self::Key(_)
            | Self::Uncounted
            | Self::Module(_)
            | Self::Unadmitted(_) => None,
        }
    }
}

impl Core {
    /// All troubles, each with a sentence.
    pub(super) fn troubles(&self, now: Instant) -> Vec<(Trouble, String)> {
        let mut all = Vec::new();
        let limit_ms = self.config.answer_ms;
        // A third of the limit is long beside any answer, and leaves time to do something.
        let told_ms = limit_ms / 3;
        let limit_s = limit_ms / 1000;
        for (name, at) in self.evidence.clients.values() {
            let silent_ms = self.evidence.lasted_ms(now, *at);
            if silent_ms >= told_ms {
                let silent_s = silent_ms / 1000;
                let text = format!(
                    "{name} on this node has not responded for {silent_s} s; after {limit_s} s \
                     this node can be evicted"
                );
                all.push((Trouble::Client(name.clone()), text));
            }
        }
        for node in self.peers.keys().copied() {
            let silent_ms = self.daemon_silent_ms(now, node);
            if silent_ms >= told_ms {
                let (name, silent_s) = (self.config.name(node), silent_ms / 1000);
                let text = format!(
                    "a daemon on {name} has not responded for {silent_s} s; after {limit_s} s \
                     {name} can be evicted"
                );
                all.push((Trouble::Daemon(node), text));
            }
        }
        all.extend(self.dead_wires(now));
        match self.verdict(now) {
            Verdict::Sound => {}
            Verdict::Out(node) => {
                let name = self.config.name(node);
                let text = format!("{name} will be evicted unless the fault clears soon");
                all.push((Trouble::Out(node), text));
            }
            Verdict::Nobody(reason) => {
                all.push((Trouble::Nobody, format!("no node is evicted: {reason}")));
            }
        }
        all.extend(self.storage_trouble(now));
        all.extend(self.unadmitted(now));
        all.extend(self.lacking_modules(now));
        all.extend(self.broken_links(now));
        all.extend(self.small_links(now));
        let keys = self.key_troubles(now).into_iter();
        all.extend(keys.map(|(node, text)| (Trouble::Key(node), text)));
        all.extend(self.uncounted().map(|text| (Trouble::Uncounted, text)));
        all
    }

    fn dead_wires(&self, now: Instant) -> impl Iterator<Item = (Trouble, String)> {
        let heard = move |node: &NodeId| {
            let peer = self.peers.get(node);
            peer.is_some_and(|peer| peer.heard(now, self.config.detection_ms).is_some())
        };
        let wires = self.evidence.wires.iter();
        wires
            .filter(move |(node, _)| heard(node))
            .map(move |(node, found)| {
                let (name, dead_s) = (self.config.name(*node), now.since(found.since) / 1000);
                let reason = &found.wire.reason;
                let text = format!(
                    "the DLM connection to {name} is dead although its heartbeats arrive: nothing \
                     acknowledged for {dead_s} s: {reason}"
                );
                (Trouble::Wire(*node), text)
            })
    }

    fn small_links(&self, now: Instant) -> Vec<(Trouble, String)> {
        let mut all = Vec::new();
        for (node, peer) in &self.peers {
            let heard = peer.heard(now, self.config.detection_ms);
            let links = heard.iter().flat_map(|(remote, _)| &remote.links);
            for (link, known) in links.filter(|(_, known)| known.sizes.is_limited()) {
                // Probes also fail when packets of every size are lost.
                if self.lossy_peers(now).any(|lossy| lossy == *node) {
                    continue;
                }
                let (name, room) = (self.config.name(*node), known.sizes.room());
                let on = if peer.addresses.len() > 1 {
                    format!(" on link {link}")
                } else {
                    String::new()
                };
                let text = format!(
                    "packets larger than {room} bytes do not reach {name}{on}, so smaller ones are \
                     sent: check the path MTU"
                );
                all.push((Trouble::Size(*node, *link), text));
            }
        }
        all
    }

    /// Links that do not work to nodes that are heard on others.
    fn broken_links(&self, now: Instant) -> Vec<(Trouble, String)> {
        let heard = |peer: &&Peer| peer.heard(now, self.config.detection_ms).is_some();
        let mut all = Vec::new();
        for (node, peer) in &self.peers {
            let several = Some(peer).filter(|peer| peer.addresses.len() > 1);
            for link in several
                .filter(heard)
                .iter()
                .flat_map(|peer| peer.addresses.keys())
            {
                let trouble = Trouble::Link(*node, *link);
                if let Some(text) = self.broken_link(now, (*node, peer), *link, &trouble) {
                    all.push((trouble, text));
                }
            }
        }
        all
    }

    fn broken_link(
        &self,
        now: Instant,
        (node, peer): (NodeId, &Peer),
        link: LinkId,
        trouble: &Trouble,
    ) -> Option<String> {
        // Members take a file one after the other, and then heartbeats have to go to and fro.
        let is_new = |at: &Instant| now.since(*at) < self.config.detection_ms;
        if peer.changed_at.get(&link).is_some_and(is_new) {
            return None;
        }
        let name = self.config.name(node);
        let known = peer
            .remote
            .as_ref()
            .and_then(|remote| remote.links.get(&link));
        let is_flapping = |link: &Link| link.is_flapping(self.config.detection_ms);
        let what = match self.link_state(now, peer, link) {
            LinkState::Up => return None,
            LinkState::Down => "is down".to_owned(),
            LinkState::Mute => format!("is one-way: packets from {name} do not arrive"),
            LinkState::Deaf => format!("is one-way: packets to {name} do not arrive"),
            LinkState::Unsteady if known.is_some_and(is_flapping) => {
                "is flapping or losing packets".to_owned()
            }
            // The trouble is over when the link is used again.
            LinkState::Unsteady if self.told_troubles.contains(trouble) => {
                "is up again, but not stable yet".to_owned()
            }
            LinkState::Unsteady => return None,
        };
        let locks = match (
            self.carries_wire(now, node, peer),
            self.needs_first_link(node),
        ) {
            (true, _) => "",
            (false, true) if link != FIRST_LINK => "",
            (false, true) => "; DLM traffic is blocked: it can use only this link",
            (false, false) => "; DLM traffic is blocked: no link works in both directions",
        };
        Some(format!("link {link} to {name} {what}{locks}"))
    }

    /// Writes down what has begun and what is over.
    pub(super) fn tell_troubles(&mut self, now: Instant, fx: &mut dyn Sink) {
        let troubles = self.troubles(now);
        if troubles.is_empty() && self.told_troubles.is_empty() {
            return;
        }
        for (trouble, text) in &troubles {
            if !self.told_troubles.contains(trouble) {
                log(fx, Level::Warn, text.clone());
            }
        }
        let present: BTreeSet<Trouble> = troubles.into_iter().map(|(trouble, _)| trouble).collect();
        for over in self.told_troubles.difference(&present) {
            let name = |node| self.config.name(node).to_owned();
            if let Some(text) = over.end(name) {
                log(fx, Level::Info, text);
            }
        }
        self.told_troubles = present;
    }
}
