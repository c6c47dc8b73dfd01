// SPDX-License-Identifier: GPL-2.0-only
//! The cluster's key, and the other keys that exist during a rotation. The members agree on a new
//! key outside the core: see [`crate::rotation`].
//!
//! ```text
//!                 expected              taken               all members use it
//!   one key ----------------> two open ------> two open ---------------------> one key
//!      ^                      old seals        new seals
//!      +--------------------------+  somebody objected, or another view
//! ```
//! What keeps everybody heard:
//!
//! - A member says that it agrees when the new key is on its disk and opened here. All go over to
//!   it when the last one has agreed; so whoever seals with it is opened by all.
//! - Who seals with it has it in its key file, and nobody seals with it before all have agreed. So
//!   a packet that is sealed with it says that it is in force ([`KeyNews::InForce`]): that is how a
//!   node finds out that was killed, cut off or without power in between. It starts with both keys,
//!   the new one *in doubt*, and takes it when it hears it; in a view that goes by the old one the
//!   doubt is over.
//! - Who joins while members agree would not have the new key: it waits, unless the members need
//!   it to go on.
//!
//! The old key opens packets of members only, and only until all of them were heard with the new
//! one. After that it serves to recognise who still comes with it, and to tell it so: such a node
//! is told under its own key, and nothing else it says counts.

use super::Core;
use super::log;
use super::strangers::Opened;
use crate::Effect;
use crate::Endpoint;
use crate::Incarnation;
use crate::Instant;
use crate::Level;
use crate::Member;
use crate::NodeId;
use crate::Sink;
use crate::seal::Drop;
use crate::seal::Fingerprint;
use crate::seal::Header;
use crate::seal::Key;
use crate::seal::Keys;
use crate::seal::Secret;
use crate::wire::Message;

/// Keys that are not in force and whose users are told so.
const LEFT: usize = 4;

/// Nobody joins for so long while members agree on a key or a move: longer than an operator waits
/// for it. A member that does not hear how it ended must not keep others out for ever.
const AGREEING_MS: u64 = 5000;

/// A node with a key that is not in force is told so at most this often.
const REFUSE_MS: u64 = 1000;

/// A core's report about the cluster's key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyNews {
    /// Another node seals with the expected key: it is the cluster's, and [`Core::take_key`] is to
    /// follow as soon as it is in the key file.
    InForce(Fingerprint),
    /// All members seal with this key, and the one of before opens nothing any more.
    Settled(Fingerprint),
    /// This key was in doubt when the incarnation began, and is not the cluster's.
    Dropped(Fingerprint),
}

/// All keys that this node knows.
#[derive(Debug)]
pub(super) struct Ring {
    /// Seals what this node sends.
    present: Keys,
    next: Option<Next>,
    /// Members may still seal with it; and since when that is so.
    former: Option<(Keys, Instant)>,
    /// Not in force, the last one at the end.
    left: Vec<Keys>,
    /// Packets that did not open with the present key, and were tried with others.
    opened: Opened,
}

/// A key that others may seal with before this node does.
#[derive(Debug)]
struct Next {
    keys: Keys,
    stage: Stage,
    /// Whether the key has been reported as in force.
    is_told: bool,
}

#[derive(Debug, PartialEq, Eq)]
enum Stage {
    /// The members of this view agree on it, since then.
    Offered(Instant),
    /// An earlier incarnation agreed to it, and did not hear the end. Since when this one is in a
    /// view that goes by the other key.
    Doubted(Option<Instant>),
}

impl Stage {
    fn is_offered(&self) -> bool {
        match self {
            Self::Offered(_) => true,
            Self::Doubted(_) => false,
        }
    }
}

/// Packets that came from a node's address and do not open with the present key.
#[derive(Debug)]
pub(crate) struct Unopened {
    incarnation: Incarnation,
    since: Instant,
    last: Instant,
    /// The key that they are sealed with, if this node knows it.
    key: Option<Fingerprint>,
}

impl Ring {
    pub(super) fn new(present: Keys) -> Self {
        Self {
            present,
            next: None,
            former: None,
            left: Vec::new(),
            opened: Opened::default(),
        }
    }

    pub(super) fn present(&self) -> &Keys {
        &self.present
    }

    /// The later of two keys has the higher rank.
    fn rank(&self, name: Fingerprint) -> u8 {
        if self.is_next(name) {
            2
        } else {
            u8::from(self.present.name() == name)
        }
    }

    fn is_next(&self, name: Fingerprint) -> bool {
        let next = self.next.as_ref();
        next.is_some_and(|next| next.keys.name() == name)
    }

    /// Keeps the newest key that an incarnation was heard with.
    pub(super) fn note(&self, known: &mut Key, key: Key) {
        if self.rank(key.of()) > self.rank(known.of()) {
            *known = key;
        }
    }

    fn leave(&mut self, keys: Keys) {
        self.left.retain(|known| known.name() != keys.name());
        if self.left.len() == LEFT {
            self.left.remove(0);
        }
        self.left.push(keys);
    }
}

impl Core {
    /// An earlier incarnation of this node agreed to this key, and it is not known whether all
    /// others did.
    pub fn doubt_key(&mut self, secret: &Secret) {
        if self.ring.is_next(Fingerprint::of(&secret.0)) {
            self.doubt_next_key();
        } else {
            self.add_key(secret, Stage::Doubted(None));
        }
    }

    /// Members may seal with this key before this node does.
    ///
    /// # Errors
    /// Why this node cannot agree to it, for the operator; nothing changed.
    pub fn expect_key(&mut self, now: Instant, secret: &Secret) -> Result<(), String> {
        // Members take one key before they look at the next, so nobody seals with the former one
        // of the last change any more when this one is agreed on.
        let next = self.ring.next.as_ref();
        if next.is_some_and(|next| next.stage.is_offered()) {
            return Err("another key rotation is in progress".to_owned());
        }
        self.add_key(secret, Stage::Offered(now));
        Ok(())
    }

    fn add_key(&mut self, secret: &Secret, stage: Stage) {
        let next = Next {
            keys: Keys::new(&self.config.cluster, &secret.0),
            stage,
            is_told: false,
        };
        if let Some(old) = self.ring.next.replace(next) {
            self.ring.leave(old.keys);
        }
    }

    /// The expected key is not taken: somebody objected, or another view ended it.
    pub fn forget_key(&mut self) {
        if let Some(next) = self.ring.next.take_if(|next| next.stage.is_offered()) {
            self.ring.leave(next.keys);
        }
        self.changed = true;
    }

    /// The expected key is the cluster's, and in this node's file: it seals with it from now on.
    pub fn take_key(&mut self, now: Instant, fx: &mut dyn Sink) {
        let Some(next) = self.ring.next.take() else {
            return;
        };
        let name = next.keys.name();
        let former = std::mem::replace(&mut self.ring.present, next.keys);
        let text = format!("new key activated: key={name} former={}", former.name());
        log(fx, Level::Info, text);
        if let Some((oldest, _)) = self.ring.former.replace((former, now)) {
            self.ring.leave(oldest);
        }
        let (me, incarnation) = (self.config.node, self.config.incarnation);
        self.key = self.ring.present.key(me, incarnation);
        self.forget_others(name);
        self.changed = true;
        // The others wait for a packet that is sealed with it.
        self.send_heartbeats(now, fx);
        self.look_after_key(now, fx);
        self.settle(now, fx);
    }

    /// A non-member that was heard with the old key is not heard any more: a view that is proposed
    /// to it would wait for an answer.
    fn forget_others(&mut self, name: Fingerprint) {
        let view = self.view.as_ref();
        let is_member =
            |node, incarnation| view.is_some_and(|view| view.value.has(node, incarnation));
        let remotes = self.peers.iter_mut();
        for (node, remote) in
            remotes.filter_map(|(node, peer)| Some((*node, peer.remote.as_mut()?)))
        {
            if remote.key.of() != name && !is_member(node, remote.incarnation) {
                remote.beat = None;
            }
        }
    }

    /// Whether the cluster goes by a key that this node is about to take.
    pub(super) fn is_taking_key(&self) -> bool {
        self.ring.next.as_ref().is_some_and(|next| next.is_told)
    }

    /// The key that this node seals with.
    pub(super) fn key_name(&self) -> Fingerprint {
        self.ring.present.name()
    }

    /// Opens a packet with the keys that count for its sender, and says with which. `known`: that
    /// of its last packets.
    pub(super) fn unseal(
        &mut self,
        header: &Header,
        known: Option<Key>,
        datagram: &[u8],
        fx: &mut dyn Sink,
    ) -> Result<(Key, Vec<u8>), Drop> {
        let ring = &self.ring;
        let present = ring.present.name();
        let known = known.filter(|key| key.of() == present);
        let key = known.unwrap_or_else(|| ring.present.key(header.from, header.incarnation));
        let result = ring.present.open(&key, header, datagram);
        if result.is_ok() || ring.next.is_none() && ring.former.is_none() {
            return result.map(|body| (key, body));
        }
        let view = self.view.as_ref();
        let has = |view: &super::Installed| view.value.has(header.from, header.incarnation);
        let is_member = view.is_some_and(has);
        let counts = |next: &&Next| is_member || next.stage.is_offered() || view.is_none();
        let next = ring.next.as_ref().filter(counts).map(|next| &next.keys);
        let former = ring.former.as_ref().filter(|_| is_member);
        let others = next.into_iter().chain(former.map(|(keys, _)| keys));
        let opened = others.into_iter().find_map(|keys| {
            let key = keys.key(header.from, header.incarnation);
            let body = keys.open(&key, header, datagram).ok()?;
            Some((key, body))
        });
        let (key, body) = opened.ok_or(Drop::Unauthenticated)?;
        if let Some(next) = &mut self.ring.next
            && next.keys.name() == key.of()
            && !std::mem::replace(&mut next.is_told, true)
        {
            fx.push(Effect::Key(KeyNews::InForce(key.of())));
        }
        Ok((key, body))
    }

    /// A packet from a node's own address does not open. With a key that this node knows, its
    /// sender is told, once it had the time to find out by itself.
    pub(super) fn note_unopened(
        &mut self,
        now: Instant,
        from: Endpoint,
        header: &Header,
        datagram: &[u8],
        fx: &mut dyn Sink,
    ) {
        let detection_ms = self.config.detection_ms;
        let peer = self.peers.get(&header.from);
        let Some(peer) = peer.filter(|peer| peer.is_at(from)) else {
            return;
        };
        let heard = peer.heard(now, detection_ms);
        // The packet was in flight when the peer switched to the present key.
        let is_late = heard.is_some_and(|(remote, _)| remote.incarnation == header.incarnation);
        if is_late || !self.ring.opened.may_open(now) {
            return;
        }
        let former = self.ring.former.iter().map(|(keys, _)| keys);
        let next = self.ring.next.iter().map(|next| &next.keys);
        let mut others = former.chain(next).chain(self.ring.left.iter().rev());
        let keys = others.find(|keys| {
            let key = keys.key(header.from, header.incarnation);
            keys.open(&key, header, datagram).is_ok()
        });
        let (keys, name) = (keys.cloned(), keys.map(Keys::name));
        let Some(peer) = self.peers.get_mut(&header.from) else {
            return;
        };
        let known = peer.unopened.as_ref().filter(|known| {
            known.incarnation == header.incarnation && now.since(known.last) < detection_ms
        });
        let since = known.map_or(now, |known| known.since);
        peer.unopened = Some(Unopened {
            incarnation: header.incarnation,
            since,
            last: now,
            key: name,
        });
        let is_due = peer.refused_at.is_none_or(|at| now.since(at) >= REFUSE_MS);
        let Some(keys) = keys.filter(|_| is_due && now.since(since) >= detection_ms) else {
            return;
        };
        peer.refused_at = Some(now);
        let (theirs, ours) = (keys.name(), self.key_name());
        let text = format!(
            "this node uses key {theirs}, but the cluster uses {ours}: copy the key file of a \
             member to this node, and restart cmand"
        );
        let (to, incarnation) = (header.from, header.incarnation);
        let key = keys.key(self.config.node, self.config.incarnation);
        let refuse = Message::Refuse { incarnation, text };
        self.post_under(&key, to, from, &refuse, fx);
    }

    /// Ends a change when all members were heard with the new key, and a doubt in a view that goes
    /// by the other one.
    pub(super) fn look_after_key(&mut self, now: Instant, fx: &mut dyn Sink) {
        let present = self.key_name();
        if self.ring.former.is_some() && self.laggards().is_empty() {
            if let Some((former, _)) = self.ring.former.take() {
                self.ring.leave(former);
            }
            let text = format!("all members use the new key: key={present}");
            log(fx, Level::Info, text);
            fx.push(Effect::Key(KeyNews::Settled(present)));
        }
        let (has_view, limit_ms) = (self.view.is_some(), self.config.detection_ms * 2);
        let is_over = |next: &mut Next| match &mut next.stage {
            Stage::Offered(_) => false,
            Stage::Doubted(since) if !has_view => {
                *since = None;
                false
            }
            Stage::Doubted(since) => {
                !next.is_told && now.since(*since.get_or_insert(now)) >= limit_ms
            }
        };
        if let Some(next) = self.ring.next.take_if(is_over) {
            let name = next.keys.name();
            self.ring.leave(next.keys);
            let text = format!(
                "discarding a key that the cluster did not activate: key={name} present={present}"
            );
            log(fx, Level::Info, text);
            fx.push(Effect::Key(KeyNews::Dropped(name)));
        }
    }

    /// Members that were not heard with the present key.
    fn laggards(&self) -> Vec<NodeId> {
        let present = self.key_name();
        let members = self.view.iter().flat_map(|view| &view.value.members);
        let members = members.map(|(member, _)| member);
        let lags = |member: &&Member| {
            let peer = self.peers.get(&member.node);
            let remote = peer.and_then(|peer| peer.known(member.incarnation));
            member.node != self.config.node
                && remote.is_none_or(|remote| remote.key.of() != present)
        };
        members.filter(lags).map(|member| member.node).collect()
    }

    /// This incarnation ends, and the next one does not know whether the others took a key.
    pub(super) fn doubt_next_key(&mut self) {
        if let Some(next) = &mut self.ring.next {
            next.stage = Stage::Doubted(None);
        }
    }

    /// While members agree on a key, no node may join that would lack it. The same holds while they
    /// agree on a move (`moves`). Returns `members` without the joining nodes; `None` if no change
    /// is needed, or if the members cannot go on without those nodes.
    pub(super) fn without_joiners(&self, now: Instant, members: &[Member]) -> Option<Vec<Member>> {
        let key_since = self.ring.next.as_ref().and_then(|next| match next.stage {
            Stage::Offered(since) => Some(since),
            Stage::Doubted(_) => None,
        });
        let since = key_since.max(self.others.moving_since)?;
        let is_new = now.since(since) < AGREEING_MS;
        let view = self.view.as_ref().filter(|_| is_new)?;
        let stays = |member: &&Member| view.value.has(member.node, member.incarnation);
        let stayers: Vec<Member> = members.iter().filter(stays).copied().collect();
        let ground = self.ground(&stayers, &view.leaving);
        let is_enough = ground.is_some_and(super::quorum::Ground::is_quorate);
        (stayers.len() < members.len() && is_enough).then_some(stayers)
    }

    /// The key problems of each node, including nodes that hold up a rotation.
    pub(super) fn key_troubles(&self, now: Instant) -> Vec<(NodeId, String)> {
        let detection_ms = self.config.detection_ms;
        let (present, mut all) = (self.key_name(), Vec::new());
        for (node, peer) in &self.peers {
            let unopened = peer.unopened.as_ref();
            let unopened = unopened.filter(|known| now.since(known.last) < detection_ms);
            let is_heard = peer.heard(now, detection_ms).is_some();
            let Some(unopened) = unopened.filter(|_| !is_heard) else {
                continue;
            };
            let name = self.config.name(*node);
            // A sender with an abandoned key may be anybody; nothing is known of a sender with any
            // other key.
            let text = match unopened.key {
                Some(key) => format!(
                    "packets from the address of {name} use the obsolete key {key}, but this node \
                     uses {present}: copy this node's key file to {name}, and restart cmand there"
                ),
                None => format!(
                    "packets from the address of {name} fail authentication with this node's key \
                     {present}: if `cman_tool status` on {name} shows a different key, copy the \
                     key file from the node that is a cluster member to the other node, and \
                     restart cmand there"
                ),
            };
            all.push((*node, text));
        }
        let former = self.ring.former.as_ref();
        if let Some((keys, _)) = former.filter(|(_, since)| now.since(*since) >= detection_ms) {
            for node in self.laggards() {
                let (name, key) = (self.config.name(node), keys.name());
                let text = format!(
                    "{name} has not activated the new key {present} yet; until it does, the \
                     previous key {key} is still accepted from members"
                );
                all.push((node, text));
            }
        }
        all
    }
}
