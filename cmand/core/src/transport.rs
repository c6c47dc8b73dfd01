// SPDX-License-Identifier: GPL-2.0-only
//! The transport layer: authenticated, encrypted, unreliable messages over redundant links.
//!
//! It turns datagrams into messages and back, and owns keys, replay windows, fragmentation and the
//! choice of links. It does not decide whether a node is alive or a member: where that matters, the
//! caller passes a [`Contact`] or the view.

mod drop_log;
mod keyring;
mod link;
mod peer;
mod rejection;
mod sender;
mod session;
mod sizes;
mod stopwatch;
#[cfg(test)]
mod tests;
mod unlisted;

pub(crate) use peer::Contact;
pub use peer::LinkState;
pub use peer::LinkStatus;
pub(crate) use peer::Peer;
pub(crate) use session::Received;
pub(crate) use session::is_proof;

use std::cmp::Ordering;
use std::collections::BTreeMap;

use cmand_view::protocols::TOO_OLD;

use crate::Config;
use crate::Endpoint;
use crate::Event;
use crate::Incarnation;
use crate::Instant;
use crate::LinkId;
use crate::NodeId;
use crate::endpoint::Origin;
use crate::env::Env;
use crate::env::Output;
use crate::event::Warning;
use crate::seal::Drop;
use crate::seal::Header;
use crate::seal::Keys;
use crate::seal::SMALLEST;
use crate::wire::Heartbeat;
use crate::wire::Message;
use crate::wire::Value;

use drop_log::DropLog;
use keyring::Budget;
use keyring::Keyring;
use sender::Sender;
use session::Ruling;
use session::Session;
use unlisted::UnlistedSenders;

#[derive(Debug)]
pub(crate) struct Transport {
    keyring: Keyring,
    sender: Sender,
    peers: BTreeMap<NodeId, Peer>,
    /// When each link last failed with any peer.
    failed_at: BTreeMap<LinkId, Instant>,
    unlisted: UnlistedSenders,
    /// Limits the decryption of packets from unexpected addresses.
    unexpected: Budget,
    drop_log: DropLog,
    /// The clock for round trips; `None` if they are not measured.
    now_us: Option<u32>,
}

impl Transport {
    pub(crate) fn new(env: Env) -> Self {
        let keys = Keys::new(&env.config.cluster, &env.config.key);
        let mut transport = Self {
            sender: Sender::new(env.config, keys.clone()),
            keyring: Keyring::new(keys),
            peers: BTreeMap::new(),
            failed_at: BTreeMap::new(),
            unlisted: UnlistedSenders::default(),
            unexpected: Budget::default(),
            drop_log: DropLog::default(),
            now_us: None,
        };
        transport.reconfigure(env);
        transport
    }

    /// Starts a new local incarnation. Sessions remain, so that old packets cannot be replayed.
    pub(crate) fn restart(&mut self, config: &Config) {
        self.sender = self.sender.successor(config);
        self.keyring.mark_next_in_doubt();
    }

    /// Applies the configured nodes and addresses, and returns the nodes that are new.
    pub(crate) fn reconfigure(&mut self, Env { now, config }: Env) -> Vec<NodeId> {
        let own = &config.nodes[&config.node].addresses;
        self.peers.retain(|node, _| config.is_peer(*node));
        let mut added = Vec::new();
        for node in config.others() {
            let mut shared = config.nodes[&node].addresses.clone();
            shared.retain(|link, _| own.contains_key(link));
            if let Some(peer) = self.peers.get_mut(&node) {
                peer.move_to(now, shared);
            } else {
                self.peers.insert(node, Peer::new(node, shared));
                self.unlisted.forget(node);
                added.push(node);
            }
        }
        added
    }

    pub(crate) fn set_microseconds(&mut self, now_us: u32) {
        self.now_us = Some(now_us);
    }

    pub(crate) fn peer(&self, node: NodeId) -> Option<&Peer> {
        self.peers.get(&node)
    }

    pub(crate) fn has_redundant_links(&self) -> bool {
        self.peers.values().any(Peer::has_redundant_links)
    }

    pub(crate) fn unlisted(&self) -> &UnlistedSenders {
        &self.unlisted
    }

    /// Authenticates and decodes a datagram. `view` determines which keys its sender may use.
    pub(crate) fn receive(
        &mut self,
        env: Env,
        view: Option<&Value>,
        from: Endpoint,
        datagram: &[u8],
        out: &mut Output,
    ) -> Result<(Header, Received), Drop> {
        out.count(&Event::PacketReceived);
        let header = self.keyring.active().claim(from.link, datagram)?;
        let peer = self.peers.get_mut(&header.from);
        let peer = peer.filter(|_| header.to == env.config.node);
        let is_expected = peer.as_ref().is_some_and(|peer| peer.is_at(from));
        if !is_expected && !self.unexpected.spend(env.now) {
            return Err(Drop::Unlisted);
        }
        let Some(peer) = peer else {
            if env.config.is_permissive {
                return Err(Drop::UnknownNode);
            }
            let (_, body) = self.keyring.open(&header, None, view, datagram, out)?;
            let message = self.unlisted.receive(env.now, from, &header, &body)?;
            let is_peer = env.config.is_peer(header.from);
            let reason = if is_peer {
                Drop::NotForUs
            } else {
                Drop::UnknownNode
            };
            return Ok((header, Received::Unlisted(message.ok_or(reason)?, reason)));
        };
        let cached = peer.sessions.key_of(header.incarnation);
        let received = match self.keyring.open(&header, cached, view, datagram, out) {
            Err(reason) => Received::Undecryptable(reason),
            // Death notices are sent from other ports than the daemon's.
            Ok((_, body)) if header.is_last_word() && peer.has_ip(from) => {
                peer.sessions.close(header.incarnation, &body)?
            }
            Ok(_) if !is_expected && cached.is_some() => return Err(Drop::WrongAddress),
            Ok(_) if !is_expected => Received::Misaddressed,
            Ok((key, body)) => peer
                .sessions
                .receive(env, &self.keyring, &header, key, &body)?,
        };
        if matches!(&received, Received::Current(message) if message.is_of_a_group()) {
            peer.note_group_message(from.link);
        }
        Ok((header, received))
    }

    /// Counts a dropped packet, and logs it subject to a rate limit.
    pub(crate) fn note_drop(&mut self, now: Instant, why: Drop, from: Endpoint, out: &mut Output) {
        out.count(&Event::PacketDropped { reason: why });
        let is_peer = self.peers.values().any(|peer| peer.is_at(from));
        self.drop_log.note(now, why, from.address, is_peer, out);
    }

    pub(crate) fn summarize_drops(&mut self, now: Instant, out: &mut Output) {
        self.drop_log.summarize(now, out);
    }

    /// Records a heartbeat's timestamp for echoing, and compares it with the newest one so far.
    pub(crate) fn note_heartbeat(&mut self, now: Instant, node: NodeId, time: u64) -> Ordering {
        let session = self.session(node);
        session.map_or(Ordering::Less, |session| session.note_time(now, time))
    }

    /// Records a heartbeat that proves its sender alive. Returns whether group messages switched to
    /// a steady link, which the peer must learn from an immediate heartbeat.
    pub(crate) fn note_proof(
        &mut self,
        env: Env,
        from: Origin,
        beat: &Heartbeat,
        contact: Contact,
        out: &mut Output,
    ) -> bool {
        if let Some(now_us) = self.now_us
            && let Some(stamps) = beat.stamps()
            && let Some(session) = self.session(from.node)
        {
            let link = session.link_mut(from.at.link);
            link.stopwatch.receive(now_us, stamps);
        }
        self.peers.get_mut(&from.node).is_some_and(|peer| {
            peer.sessions.note_proof(env, from.at.link, beat);
            peer.choose_link(env, contact, &mut self.failed_at, out)
        })
    }

    /// Records that a message to `node` was lost. Returns the same as [`Self::note_proof`].
    pub(crate) fn note_loss(
        &mut self,
        env: Env,
        node: NodeId,
        contact: Contact,
        out: &mut Output,
    ) -> bool {
        let peer = self.peers.get_mut(&node);
        peer.filter(|peer| peer.has_redundant_links())
            .is_some_and(|peer| {
                peer.suspect_used_link(env);
                peer.choose_link(env, contact, &mut self.failed_at, out)
            })
    }

    /// After a local pause, treats the links that worked after `since` as working until `until`.
    pub(crate) fn give_grace(&mut self, node: NodeId, since: Instant, until: Instant) {
        if let Some(session) = self.session(node) {
            session.give_grace(since, until);
        }
    }

    fn session(&mut self, node: NodeId) -> Option<&mut Session> {
        self.peers.get_mut(&node)?.sessions.current_mut()
    }

    /// Handles a rival's heartbeat. Returns whether the rival has become the current incarnation.
    pub(crate) fn arbitrate(
        &mut self,
        env: Env,
        from: Origin,
        beat: &Heartbeat,
        contact: Contact,
        out: &mut Output,
    ) -> bool {
        let Some(peer) = self.peers.get_mut(&from.node) else {
            return false;
        };
        let ruling = peer
            .sessions
            .arbitrate(env, beat, contact.is_reachable, contact.is_proven);
        let (node, incarnation) = (from.node, from.incarnation);
        match ruling {
            Ruling::Undecided => {}
            Ruling::Duplicate => self.reject_id(env.now, from, out),
            Ruling::Restarted => out.report(Event::NodeRestarted { node, incarnation }),
        }
        ruling == Ruling::Restarted
    }

    /// Records a [`Received::Misaddressed`] packet, and returns whether such packets persist.
    pub(crate) fn note_misaddressed(&mut self, env: Env, from: Origin) -> bool {
        let peer = self.peers.get_mut(&from.node);
        peer.is_some_and(|peer| peer.rejections.note_misaddressed(env, from.incarnation))
    }

    /// Notifies a sender that its node id belongs to another machine.
    pub(crate) fn reject_id(&mut self, now: Instant, sender: Origin, out: &mut Output) {
        let (node, incarnation) = (sender.node, sender.incarnation);
        if let Some(peer) = self.peers.get_mut(&node)
            && peer.rejections.admit(now)
        {
            let conflict = peer.id_conflict(sender.at);
            let text = conflict.to_string();
            out.report(Event::JoinRejected { conflict });
            self.send_to(node, sender.at, &Message::Refuse { incarnation, text }, out);
        }
    }

    /// Reports a sender whose protocol is below the minimum. If `may_reject`, it is told why it
    /// cannot join, and its daemon exits.
    pub(crate) fn refuse_protocol(
        &mut self,
        now: Instant,
        sender: Origin,
        protocol: u16,
        may_reject: bool,
        out: &mut Output,
    ) {
        let node = sender.node;
        let peer = self.peers.get_mut(&node);
        if !peer.is_some_and(|peer| peer.rejections.admit(now)) {
            return;
        }
        out.report(Event::PeerOutdated { node, protocol });
        if may_reject {
            let refuse = Message::Refuse {
                incarnation: sender.incarnation,
                text: format!("this node {TOO_OLD}"),
            };
            self.send_to(node, sender.at, &refuse, out);
        }
    }

    /// Records a [`Received::Undecryptable`] packet. A sender that keeps using an obsolete key is
    /// rejected under that key.
    pub(crate) fn note_undecryptable(
        &mut self,
        env: Env,
        from: Endpoint,
        header: &Header,
        datagram: &[u8],
        out: &mut Output,
    ) {
        let peer = self.peers.get_mut(&header.from);
        let Some(peer) = peer.filter(|peer| peer.is_at(from)) else {
            return;
        };
        if !self.keyring.may_identify(env.now) {
            return;
        }
        let keys = self.keyring.identify(header, datagram);
        let (rejections, incarnation) = (&mut peer.rejections, header.incarnation);
        let persists = rejections.note_wrong_key(env, incarnation, keys.map(Keys::name));
        if let Some(keys) = keys
            .filter(|_| persists && rejections.admit(env.now))
            .cloned()
        {
            let (theirs, ours) = (keys.name(), self.keyring.active().name());
            let text = format!(
                "this node uses key {theirs}, but the cluster uses {ours}: run `cman_tool node \
                 add` for it on a member, or under Pacemaker copy the key file of a member"
            );
            self.flush(out);
            let refuse = Message::Refuse { incarnation, text };
            self.sender
                .send_with(&keys, (header.from, from), &refuse, out);
        }
    }

    /// Sends a message to a configured node, which may be this one. Group messages wait for
    /// [`Self::flush`]; all others go out at once on every link.
    pub(crate) fn send(&mut self, to: NodeId, message: Message, out: &mut Output) {
        if let Some(message) = self.sender.enqueue(to, message) {
            for at in self.endpoints(to) {
                self.send_to(to, at, &message, out);
            }
        }
    }

    /// Sends a message to one address, after all queued group messages.
    pub(crate) fn send_to(&mut self, to: NodeId, at: Endpoint, what: &Message, out: &mut Output) {
        self.flush(out);
        self.sender.send((to, at), what, out);
    }

    /// Sends the queued group messages in as few packets as possible.
    pub(crate) fn flush(&mut self, out: &mut Output) {
        for (to, messages) in self.sender.take_outbox() {
            let Some(peer) = self.peers.get(&to) else {
                continue;
            };
            let used = peer.used();
            if peer.is_in_doubt(&self.failed_at) {
                for at in peer.endpoints().filter(|at| *at != used) {
                    self.sender
                        .pack((to, at), messages.clone(), peer.mtu(at), out);
                }
            }
            self.sender.pack((to, used), messages, peer.mtu(used), out);
        }
    }

    /// Retransmits group messages on every link, in small packets in case the path MTU has shrunk.
    pub(crate) fn retransmit(&mut self, messages: Vec<(NodeId, Message)>, out: &mut Output) {
        let mut by_node: BTreeMap<NodeId, Vec<Message>> = BTreeMap::new();
        for (to, message) in messages {
            by_node.entry(to).or_default().push(message);
        }
        for (to, messages) in by_node {
            for at in self.endpoints(to) {
                self.sender.pack((to, at), messages.clone(), SMALLEST, out);
            }
        }
    }

    /// Sends a heartbeat on every link, with that link's MTU report. A periodic heartbeat has a
    /// `serial` number, and may be padded to probe the MTU.
    pub(crate) fn send_heartbeat(
        &mut self,
        env: Env,
        (node, contact): (NodeId, Contact),
        beat: &Heartbeat,
        serial: Option<u64>,
        out: &mut Output,
    ) {
        let links = self.peer(node).and_then(|peer| peer.heard_on(env, contact));
        let now_us = self.now_us;
        for at in self.endpoints(node) {
            let mut beat = beat.clone();
            beat.links = links;
            if let Some(session) = self.session(node) {
                session.stamp(now_us, at.link, &mut beat);
                session.probe_mtu(env, at.link, serial, &mut beat);
            }
            self.send_to(node, at, &Message::Heartbeat(beat), out);
        }
    }

    /// Answers the heartbeats of unlisted senders, so that both sides can detect the mismatch.
    pub(crate) fn answer_unlisted(&mut self, env: Env, beat: &Heartbeat, out: &mut Output) {
        for (to, time) in self.unlisted.echoes(env) {
            self.answer(to, time, beat.clone(), out);
        }
    }

    /// Sends one heartbeat that echoes `time` to a sender without a current session.
    pub(crate) fn answer(&mut self, to: Origin, time: u64, mut beat: Heartbeat, out: &mut Output) {
        beat.echo = (to.incarnation, time);
        self.send_to(to.node, to.at, &Message::Heartbeat(beat), out);
    }

    fn endpoints(&self, node: NodeId) -> Vec<Endpoint> {
        Vec::from_iter(self.peer(node).into_iter().flat_map(Peer::endpoints))
    }

    pub(crate) fn sender(&self) -> &Sender {
        &self.sender
    }

    /// The next message that this node sent to itself.
    pub(crate) fn next_loopback(&mut self) -> Option<Message> {
        self.sender.next_loopback()
    }

    pub(crate) fn keyring(&self) -> &Keyring {
        &self.keyring
    }

    pub(crate) fn keyring_mut(&mut self) -> &mut Keyring {
        &mut self.keyring
    }

    /// Starts to send with the next key. Returns `false` if there is none.
    pub(crate) fn activate_key(&mut self, now: Instant, out: &mut Output) -> bool {
        let keys = self.keyring.activate_next(now, out);
        keys.map(|keys| self.sender.rekey(keys)).is_some()
    }

    /// Whether this incarnation has sent a packet with the active key.
    pub(crate) fn uses_active_key(&self, node: NodeId, incarnation: Incarnation) -> bool {
        let key = self
            .peer(node)
            .and_then(|peer| peer.sessions.key_of(incarnation));
        key.is_some_and(|key| key.of() == self.keyring.active().name())
    }

    /// The other members that have not yet followed a key rotation.
    fn laggards(&self, me: NodeId, view: Option<&Value>) -> impl Iterator<Item = NodeId> {
        let members = view.into_iter().flat_map(Value::incarnations);
        let late = members.filter(|member| !self.uses_active_key(member.node, member.incarnation));
        late.map(|member| member.node)
            .filter(move |node| *node != me)
    }

    /// Retires the keys that no member needs any more.
    pub(crate) fn expire_keys(&mut self, env: Env, view: Option<&Value>, out: &mut Output) {
        if self.keyring.former().is_some() && self.laggards(env.config.node, view).count() == 0 {
            self.keyring.retire_former(out);
        }
        self.keyring.expire_key_in_doubt(env, view.is_some(), out);
    }

    /// Warnings about `unreachable` nodes with a wrong key, and members that delay a rotation.
    pub(crate) fn key_warnings(
        &self,
        env: Env,
        view: Option<&Value>,
        unreachable: impl Iterator<Item = NodeId>,
    ) -> Vec<Warning> {
        let active = self.keyring.active().name();
        let wrong = |node| self.peer(node)?.rejections.key_warning(env, node, active);
        let mut all: Vec<Warning> = unreachable.filter_map(wrong).collect();
        if let Some((key, _)) = self.keyring.former().filter(|(_, at)| !env.is_recent(*at)) {
            for node in self.laggards(env.config.node, view) {
                let node = env.config.named(node);
                all.push(Warning::FormerKey { node, key, active });
            }
        }
        all
    }

    #[cfg(test)]
    pub(crate) fn is_in_doubt(&self, node: NodeId) -> bool {
        self.peers[&node].is_in_doubt(&self.failed_at)
    }
}
