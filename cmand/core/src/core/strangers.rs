// SPDX-License-Identifier: GPL-2.0-only
//! One cluster, whatever is in the files: nodes that hold the cluster's key and whose file is not
//! this node's.
//!
//! Two files can give two sets of nodes a majority each. So a node founds no view while it hears
//! somebody who goes by another file, nor with a file that is not that of the last quorate view it
//! was in. A view that exists goes on and refuses the stranger; where the stranger can act, too,
//! both stop until an operator has decided ([`Core::accept_config`]).
//!
//! Only who answers to a recent heartbeat of this incarnation counts: a recording changes nothing.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::net::SocketAddr;

use super::Core;
use super::log;
use super::offer::OFFER_MS;
use crate::Config;
use crate::Effect;
use crate::Endpoint;
use crate::Incarnation;
use crate::Instant;
use crate::Level;
use crate::NodeId;
use crate::RememberedConfig;
use crate::Sink;
use crate::peer::RemoteIncarnation;
use crate::seal::Drop;
use crate::seal::Header;
use crate::wire::FileSummary;
use crate::wire::Heartbeat;
use crate::wire::Message;

/// Packets a second from who is not in the file that are looked at: what a few nodes with another
/// file send, and a load nobody notices.
const OPENED_PER_SECOND: u32 = 64;

/// Most senders outside the file that are answered, and most nodes with another file remembered.
const LIMIT: usize = 64;

/// This node describes its file to a node with a different file at most this often.
const TELL_MS: u64 = 1000;

/// A line about a node that goes by another file is logged at most this often; the status always
/// has what it last said.
const LOG_MS: u64 = 10_000;

/// A sender as its packets name it: where from, which node, which incarnation.
type Sender = (Endpoint, NodeId, Incarnation);

/// Under which a node with another file is known: once, on however many links it is heard.
type Place = (NodeId, SocketAddr);

/// A node that goes by another file and proved to be alive.
#[derive(Debug)]
struct Foreign {
    incarnation: Incarnation,
    /// Whether both it and this node could act for the cluster.
    conflict: bool,
    /// Whether it can.
    acts: bool,
    /// The first difference between the files, once it has told its own.
    difference: Option<String>,
    told_at: Option<Instant>,
    offered_at: Option<Instant>,
    logged_at: Option<Instant>,
}

impl Foreign {
    fn new(incarnation: Incarnation) -> Self {
        Self {
            incarnation,
            conflict: false,
            acts: false,
            difference: None,
            told_at: None,
            offered_at: None,
            logged_at: None,
        }
    }

    /// Whether a line about it is due: what it says can change with each of its packets.
    fn is_line_due(&mut self, now: Instant) -> bool {
        let is_due = self.logged_at.is_none_or(|at| now.since(at) >= LOG_MS);
        if is_due {
            self.logged_at = Some(now);
        }
        is_due
    }
}

/// Packets that were looked at in the present second, although they may be anybody's.
#[derive(Debug, Default)]
pub(super) struct Opened {
    since: Instant,
    count: u32,
}

impl Opened {
    /// Whether one more may be.
    pub(super) fn may_open(&mut self, now: Instant) -> bool {
        if now.since(self.since) >= 1000 {
            *self = Self {
                since: now,
                count: 0,
            };
        }
        self.count += 1;
        self.count <= OPENED_PER_SECOND
    }
}

/// All that is known of other files.
#[derive(Debug, Default)]
pub(super) struct Strangers {
    /// Senders outside the file.
    remotes: BTreeMap<Sender, RemoteIncarnation>,
    /// Nodes that go by another file, listed in this one or not.
    foreign: BTreeMap<Place, Foreign>,
    /// Incarnations that an operator decided to go on beside.
    accepted: BTreeSet<Incarnation>,
    /// Members of the view that stopped for a conflict of their own.
    stopped: BTreeSet<NodeId>,
    opened: Opened,
    /// The last message about founding a view.
    told: Option<String>,
}

impl Strangers {
    /// Whether one more packet from outside the file may be looked at in this second.
    pub(super) fn may_open(&mut self, now: Instant) -> bool {
        self.opened.may_open(now)
    }

    /// The incarnation of a sender; the one that was not heard for longest makes room.
    fn remote(
        &mut self,
        sender: Sender,
        new: impl FnOnce() -> RemoteIncarnation,
    ) -> &mut RemoteIncarnation {
        if !self.remotes.contains_key(&sender) && self.remotes.len() >= LIMIT {
            let oldest = self.remotes.iter().min_by_key(|(_, remote)| remote.came_at);
            if let Some(oldest) = oldest.map(|(sender, _)| *sender) {
                self.remotes.remove(&oldest);
            }
        }
        self.remotes.entry(sender).or_insert_with(new)
    }

    /// A node that this node's file did not have is in it now.
    pub(super) fn is_listed_now(&mut self, node: NodeId) {
        self.remotes.retain(|(_, from, _), _| *from != node);
        self.foreign.retain(|(from, _), _| *from != node);
    }

    /// Whether this incarnation goes by another file, and proved to be alive.
    pub(super) fn has_met(&self, node: NodeId, incarnation: Incarnation) -> bool {
        let mut foreign = self.foreign.iter();
        foreign.any(|((from, _), one)| *from == node && one.incarnation == incarnation)
    }

    /// Whether it can act, too.
    pub(super) fn acts(&self, node: NodeId, incarnation: Incarnation) -> bool {
        let mut foreign = self.foreign.iter();
        foreign.any(|((from, _), one)| *from == node && one.incarnation == incarnation && one.acts)
    }

    fn is_accepted(&self, foreign: &Foreign) -> bool {
        self.accepted.contains(&foreign.incarnation)
    }
}

impl Core {
    /// A packet whose sender or receiver is not what this node's file says. Never a message of the
    /// cluster; at most it shows that there is another file.
    pub(super) fn open_strange(
        &mut self,
        now: Instant,
        from: Endpoint,
        header: &Header,
        datagram: &[u8],
        fx: &mut dyn Sink,
    ) -> Drop {
        if !self.strangers.may_open(now) {
            return Drop::Unlisted;
        }
        let (key, body) = match self.unseal(header, None, datagram, fx) {
            Ok(opened) => opened,
            Err(reason) => return reason,
        };
        let sender = (from, header.from, header.incarnation);
        let remote = self
            .strangers
            .remote(sender, || RemoteIncarnation::new(header.incarnation, key));
        remote.came_at = now;
        let link = remote.link(header.link);
        if let Err(reason) = link.replay.accept(header.counter) {
            return reason;
        }
        let Ok(message) = link.assembly.take(&body) else {
            return Drop::Malformed;
        };
        match message.map(|bytes| Message::decode(&bytes)) {
            None => {}
            Some(Err(_)) => return Drop::Malformed,
            Some(Ok(Message::Heartbeat(beat))) => {
                remote.time = remote.time.max(beat.time);
                if self.proves_alive(now, &beat) {
                    self.meet(now, sender, &beat, fx);
                }
            }
            Some(Ok(Message::File { summary })) => {
                self.compare_files(now, from, header, &summary, fx)
            }
            Some(Ok(Message::Offer { part })) => self.take_offer(now, header, part, fx),
            Some(Ok(_)) => {}
        }
        if self.peers.contains_key(&header.from) {
            Drop::NotForUs
        } else {
            Drop::UnknownNode
        }
    }

    /// A node that goes by another file is alive.
    pub(super) fn meet(
        &mut self,
        now: Instant,
        sender: Sender,
        beat: &Heartbeat,
        fx: &mut dyn Sink,
    ) {
        let conflict = beat.quorate && self.acts(now);
        let place = self.place_of(sender);
        let (from, node, incarnation) = sender;
        let needs_file = self.needs_file(node, beat);
        let strangers = &mut self.strangers;
        let known = strangers.foreign.contains_key(&place);
        if !known && strangers.foreign.len() >= LIMIT {
            return;
        }
        let foreign = strangers.foreign.entry(place);
        let foreign = foreign.or_insert_with(|| Foreign::new(incarnation));
        if foreign.incarnation != incarnation {
            let logged_at = foreign.logged_at;
            *foreign = Foreign {
                logged_at,
                ..Foreign::new(incarnation)
            };
        }
        foreign.acts = beat.quorate;
        let begins = conflict && !foreign.conflict && !strangers.accepted.contains(&incarnation);
        foreign.conflict = (foreign.conflict || begins) && beat.quorate;
        let is_due = foreign
            .offered_at
            .is_none_or(|at| now.since(at) >= OFFER_MS);
        if needs_file && is_due {
            foreign.offered_at = Some(now);
            fx.push(Effect::Behind { node, at: from });
        }
        let log_it = (begins || !known) && foreign.is_line_due(now);
        let tell = foreign.told_at.is_none_or(|at| now.since(at) >= TELL_MS);
        if tell {
            foreign.told_at = Some(now);
            let summary = self.config.summary();
            self.post_to(node, from, &Message::File { summary }, fx);
        }
        if log_it {
            let who = self.describe_foreign(place);
            let text = if begins {
                format!(
                    "{who}; it also has quorum, so both sides are blocked to prevent split brain: \
                     stop one side, or run `cman_tool config accept` on this node"
                )
            } else {
                format!("{who}; it is not admitted")
            };
            log(fx, Level::Warn, text);
        }
    }

    /// The place under which a sender is kept. Its reports on one link must not outlast those on
    /// other links, so it has only one place: its first address if this node's file lists it,
    /// otherwise the address it was first heard from.
    fn place_of(&self, (from, node, incarnation): Sender) -> Place {
        let listed = self.peers.get(&node).filter(|peer| peer.is_at(from));
        if let Some(peer) = listed {
            return (node, peer.address());
        }
        let mut known = self.strangers.foreign.iter();
        let same = |(place, foreign): &(&Place, &Foreign)| {
            place.0 == node && foreign.incarnation == incarnation
        };
        let known = known.find(same).map(|(place, _)| *place);
        known.unwrap_or((node, from.address))
    }

    /// A listed node goes by the same file as this one.
    pub(super) fn agree(&mut self, node: NodeId) {
        if let Some(peer) = self.peers.get(&node) {
            self.strangers.foreign.remove(&(node, peer.address()));
        }
    }

    /// Compares this node's file with the summary from a node that uses a different file.
    pub(super) fn compare_files(
        &mut self,
        now: Instant,
        from: Endpoint,
        header: &Header,
        summary: &FileSummary,
        fx: &mut dyn Sink,
    ) {
        let difference = difference(&self.config, header.to, summary);
        let place = self.place_of((from, header.from, header.incarnation));
        let Some(foreign) = self.strangers.foreign.get_mut(&place) else {
            return;
        };
        if foreign.incarnation != header.incarnation
            || foreign.difference.as_ref() == Some(&difference)
        {
            return;
        }
        // The first that it says is worth a line beside the one that it was met.
        let is_first = foreign.difference.replace(difference).is_none();
        if !foreign.is_line_due(now) && !is_first {
            return;
        }
        let who = self.describe_foreign(place);
        log(fx, Level::Warn, who);
    }

    /// A member of this node's view says whether it stopped for a conflict.
    pub(super) fn note_stopped(&mut self, node: NodeId, stopped: bool) {
        if stopped {
            self.strangers.stopped.insert(node);
        } else {
            self.strangers.stopped.remove(&node);
        }
    }

    /// Whether this node itself hears somebody with another file who can act, too.
    pub(super) fn has_conflict(&self) -> bool {
        self.strangers
            .foreign
            .values()
            .any(|foreign| foreign.conflict)
    }

    /// Why this node must not act although it has the votes.
    pub(super) fn conflict(&self) -> Option<String> {
        let strangers = &self.strangers;
        let own = strangers
            .foreign
            .iter()
            .find(|(_, foreign)| foreign.conflict);
        let remedy = "to prevent split brain, both sides are blocked: stop one side, or run \
                      `cman_tool config accept` on";
        if let Some((place, _)) = own {
            let who = self.describe_foreign(*place);
            return Some(format!("{who}, and it also has quorum; {remedy} this node"));
        }
        let node = strangers.stopped.first()?;
        let name = self.config.name(*node);
        Some(format!(
            "{name} reaches a node that has a different configuration and also has quorum; \
             {remedy} {name} and this node"
        ))
    }

    /// Whether this node may be of those that found the first view of a cluster.
    ///
    /// # Errors
    /// Why not, for the operator.
    pub(super) fn may_found(&self, now: Instant) -> Result<(), String> {
        match self.remembered {
            RememberedConfig::Nothing => {}
            // Versions before this one kept the digest of all that nodes must agree on.
            RememberedConfig::Digest(digest)
                if [self.majorities, self.digest].contains(&digest) => {}
            RememberedConfig::Digest(_) => {
                return Err(
                    "this node's configuration differs from that of its last quorate view, so it \
                     waits to join a running cluster; only if no other node can be quorate, \
                     install the configuration with the highest config_version of all nodes here \
                     and run `cman_tool config accept`"
                        .to_owned(),
                );
            }
            RememberedConfig::Unreadable => {
                return Err(
                    "the state file cmand.view is unusable, so this node waits to join a running \
                     cluster; if no other node is quorate, check that this node has the latest \
                     configuration and run `cman_tool config accept`"
                        .to_owned(),
                );
            }
        }
        let strangers = &self.strangers;
        let mut foreign = strangers.foreign.iter();
        if let Some((place, one)) = foreign.find(|(_, one)| !strangers.is_accepted(one)) {
            let who = self.describe_foreign(*place);
            if one.acts {
                return Err(format!(
                    "{who}, and it is quorate: copy its configuration to this node, and restart \
                     cmand"
                ));
            }
            return Err(format!(
                "{who}; a new cluster cannot form until the configurations match. If that node is \
                 permanently gone, run `cman_tool config accept`"
            ));
        }
        let patience_ms = self.config.detection_ms * 2;
        let unproven = strangers.remotes.values().any(|remote| {
            now.since(remote.came_at) < self.config.detection_ms
                && !strangers.accepted.contains(&remote.incarnation)
        });
        if unproven && now.since(self.born) < patience_ms {
            return Err(
                "receiving packets for this cluster from a node that is not in the local \
                 configuration"
                    .to_owned(),
            );
        }
        Ok(())
    }

    /// Says why no view is founded, when that changes.
    pub(super) fn tell_founding(&mut self, now: Instant, fx: &mut dyn Sink) {
        let reason = match self.view {
            None => self.may_found(now).err(),
            Some(_) => None,
        };
        if reason != self.strangers.told {
            if let Some(text) = &reason {
                log(
                    fx,
                    Level::Warn,
                    format!("cannot form a new cluster: {text}"),
                );
            }
            self.strangers.told = reason;
        }
    }

    /// The senders outside the file that are answered with heartbeats, and what is carried back.
    pub(super) fn answered(&mut self, now: Instant) -> Vec<(NodeId, Endpoint, Incarnation, u64)> {
        let detection_ms = self.config.detection_ms;
        let remotes = &mut self.strangers.remotes;
        remotes.retain(|_, remote| now.since(remote.came_at) < detection_ms);
        let answer = remotes.iter().filter(|(_, remote)| remote.time > 0);
        answer
            .map(|((from, node, incarnation), known)| (*node, *from, *incarnation, known.time))
            .collect()
    }

    /// An operator decided that this node's present file is the cluster's: it founds views with it,
    /// and goes on beside the nodes with another one that it hears now. Answers who these are.
    pub fn accept_config(&mut self, now: Instant, fx: &mut dyn Sink) -> Vec<String> {
        let beside = self.foreign_nodes();
        let strangers = &mut self.strangers;
        for foreign in strangers.foreign.values_mut() {
            foreign.conflict = false;
            strangers.accepted.insert(foreign.incarnation);
        }
        while strangers.accepted.len() > LIMIT {
            strangers.accepted.pop_first();
        }
        strangers.stopped.clear();
        log(
            fx,
            Level::Warn,
            "an operator accepted this node's configuration".to_owned(),
        );
        self.remember_config(fx);
        self.changed = true;
        self.settle(now, fx);
        beside
    }

    /// This node's file is that of a quorate view.
    pub(super) fn remember_config(&mut self, fx: &mut dyn Sink) {
        // The others may go over to the one that this node agreed to.
        if self.expects_recount() {
            return;
        }
        let digest = RememberedConfig::Digest(self.majorities);
        if self.remembered != digest {
            self.remember_majorities(self.majorities, fx);
        }
    }

    /// Has the digest of a file written down by which this node founds a cluster after a start.
    pub(super) fn remember_majorities(&mut self, majorities: u64, fx: &mut dyn Sink) {
        self.remembered = RememberedConfig::Digest(majorities);
        self.remember(fx);
    }

    pub(super) fn remember(&self, fx: &mut dyn Sink) {
        fx.push(Effect::Remember {
            view_floor: self.floor,
            config: self.remembered,
        });
    }

    /// A sentence about each node with another file that was met.
    pub(super) fn foreign_nodes(&self) -> Vec<String> {
        let places = self.strangers.foreign.keys();
        places.map(|place| self.describe_foreign(*place)).collect()
    }

    fn describe_foreign(&self, (node, address): Place) -> String {
        let listed = self.peers.get(&node);
        let who = if listed.is_some_and(|peer| peer.address() == address) {
            format!("{} has a different configuration", self.config.name(node))
        } else {
            format!(
                "node {node} at {} belongs to this cluster but is not in the local configuration",
                address.ip()
            )
        };
        let foreign = self.strangers.foreign.get(&(node, address));
        match foreign.and_then(|foreign| foreign.difference.as_ref()) {
            Some(difference) => format!("{who}: {difference}"),
            None => who,
        }
    }
}

/// The first thing in which this node's file and another one differ. `me` is which node the other
/// file has for this one.
fn difference(ours: &Config, me: NodeId, theirs: &FileSummary) -> String {
    if me != ours.node {
        return format!(
            "this node's address belongs to node {me} there, and to node {} here",
            ours.node
        );
    }
    let own = ours.summary();
    for (node, votes) in &own.nodes {
        match theirs.nodes.iter().find(|(other, _)| other == node) {
            None => return format!("node {node} is configured here but not there"),
            Some((_, other)) if other != votes => {
                return format!("node {node} has {other} votes there, {votes} here");
            }
            Some(_) => {}
        }
    }
    let listed = |node: &NodeId| ours.nodes.contains_key(node);
    if let Some((node, _)) = theirs.nodes.iter().find(|(node, _)| !listed(node)) {
        return format!("node {node} is configured there but not here");
    }
    if theirs.expected_votes != own.expected_votes {
        return format!(
            "expected_votes is {} there, {} here",
            theirs.expected_votes, own.expected_votes
        );
    }
    if theirs.detection_ms != own.detection_ms {
        return format!(
            "detection_ms is {} there, {} here",
            theirs.detection_ms, own.detection_ms
        );
    }
    if theirs.ties != own.ties {
        return format!("{} there, {} here", theirs.ties, own.ties);
    }
    if theirs.wait_for_all != own.wait_for_all {
        return format!(
            "wait_for_all is {} there, {} here",
            theirs.wait_for_all, own.wait_for_all
        );
    }
    if theirs.has_fencing != own.has_fencing {
        return format!(
            "[fence] enabled is {} there, {} here",
            theirs.has_fencing, own.has_fencing
        );
    }
    "the node addresses differ".to_owned()
}
