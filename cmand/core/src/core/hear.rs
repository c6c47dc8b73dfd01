// SPDX-License-Identifier: GPL-2.0-only
//! Packets and heartbeats: who is there, in which incarnation, and who was not.

use std::collections::VecDeque;

use super::Core;
use super::Standing;
use super::log;
use super::versions::LATER_FIELDS;
use crate::Effect;
use crate::Endpoint;
use crate::Incarnation;
use crate::Instant;
use crate::Level;
use crate::LinkId;
use crate::NodeId;
use crate::Sink;
use crate::peer::Peer;
use crate::peer::RemoteIncarnation;
use crate::peer::Rival;
use crate::seal::Drop;
use crate::seal::HEADER;
use crate::seal::Header;
use crate::seal::Key;
use crate::seal::TAG;
use crate::wire::Heartbeat;
use crate::wire::Message;
use crate::wire::NUMBER_JUMP;

/// While two incarnations of a node are heard, every which heartbeat carries back the second one's.
const RIVAL_BEATS: u64 = 4;

/// A second holder of an id is told so at most this often.
const REFUSE_MS: u64 = 1000;

impl Core {
    /// The message that a datagram completes, if it is authentic and of an incarnation
    /// that counts.
    pub(super) fn open(
        &mut self,
        now: Instant,
        from: Endpoint,
        datagram: &[u8],
        fx: &mut dyn Sink,
    ) -> Result<Option<(NodeId, Message)>, Drop> {
        let header = self.ring.present().claim(from.link, datagram)?;
        let peer = self.peers.get(&header.from);
        let Some(peer) = peer.filter(|_| header.to == self.config.node) else {
            return Err(self.open_strange(now, from, &header, datagram, fx));
        };
        let address = peer.addresses.get(&from.link);
        // The kernel has a socket of its own.
        let is_last_word =
            header.is_last_word() && address.is_some_and(|at| at.ip() == from.address.ip());
        let is_there = peer.is_at(from);
        if !is_there && !self.strangers.may_open(now) {
            return Err(Drop::Unlisted);
        }
        let known = peer
            .known(header.incarnation)
            .map(|remote| remote.key.clone());
        let is_known = known.is_some();
        let opened = self.unseal(&header, known, datagram, fx);
        if opened.is_err() {
            self.note_unopened(now, from, &header, datagram, fx);
        }
        let (key, body) = opened?;
        if is_last_word {
            return self.take_last_word(now, &header, &body, fx).map(|()| None);
        }
        if !is_there {
            // On another link it may come from where it should.
            if !is_known {
                self.refuse_address(now, &header, from, fx);
            }
            return Err(Drop::WrongAddress);
        }
        let message = self.assemble(&header, key, &body);
        if matches!(message, Err(Drop::Retired | Drop::Replayed)) {
            self.note_revived(now, (&header, from), &body, fx);
        }
        let message = message?;
        self.note_size(now, &header, datagram.len());
        let Some(message) = message else {
            return Ok(None);
        };
        let message = Message::decode(&message).map_err(|_| Drop::Malformed)?;
        if let Message::File { summary } = &message {
            self.compare_files(now, from, &header, summary, fx);
        }
        if let Message::Offer { part } = &message {
            self.take_offer(now, &header, part.clone(), fx);
        }
        if self.is_rival(&header) {
            return self.handle_rival(now, &header, from, message, fx);
        }
        Ok(Some((header.from, message)))
    }

    /// The incarnation a packet is of, made known if it is new, and its message if whole.
    fn assemble(
        &mut self,
        header: &Header,
        key: Key,
        body: &[u8],
    ) -> Result<Option<Vec<u8>>, Drop> {
        let peer = self.peers.get_mut(&header.from).ok_or(Drop::UnknownNode)?;
        if peer.retired.contains(&header.incarnation) {
            return Err(Drop::Retired);
        }
        let remote = remote_of(peer, header.incarnation, key.clone());
        self.ring.note(&mut remote.key, key);
        let link = remote.link(header.link);
        link.replay.accept(header.counter)?;
        link.assembly.take(body).map_err(|_| Drop::Malformed)
    }

    /// A datagram of this length came for the first time.
    fn note_size(&mut self, now: Instant, header: &Header, length: usize) {
        let window_ms = self.config.window_ms();
        let remote = self
            .peers
            .get_mut(&header.from)
            .and_then(|peer| peer.remote.as_mut());
        if let Some(remote) = remote.filter(|remote| remote.incarnation == header.incarnation) {
            let sizes = &mut remote.link(header.link).sizes;
            sizes.note(now, length, window_ms);
        }
    }

    fn is_rival(&self, header: &Header) -> bool {
        let rival = self
            .peers
            .get(&header.from)
            .and_then(|peer| peer.rival.as_ref());
        rival.is_some_and(|rival| rival.remote.incarnation == header.incarnation)
    }

    /// A second incarnation of a known node. If the known one goes on living, the second
    /// is refused; if it falls silent, the node has started again.
    fn handle_rival(
        &mut self,
        now: Instant,
        header: &Header,
        from: Endpoint,
        message: Message,
        fx: &mut dyn Sink,
    ) -> Result<Option<(NodeId, Message)>, Drop> {
        let Message::Heartbeat(beat) = message else {
            return Err(Drop::Rival);
        };
        let proven = self.proves_alive(now, &beat);
        if proven {
            self.answer_probes(header.from, &beat, fx);
            self.void_fencing(header.from, &beat, fx);
            self.note_returned(now, (header.from, header.incarnation), &beat, fx);
        }
        let patience_ms = self.config.interval_ms() * 2;
        let detection_ms = self.config.detection_ms;
        let Some(peer) = self.peers.get_mut(&header.from) else {
            return Err(Drop::UnknownNode);
        };
        let known_is_heard = peer.heard(now, detection_ms).is_some();
        let Some(rival) = &mut peer.rival else {
            return Err(Drop::Rival);
        };
        rival.remote.time = beat.time;
        rival.remote.came_at = now;
        if !proven {
            return Err(Drop::Rival);
        }
        let since = *rival.heard_since.get_or_insert(now);
        if rival.both && known_is_heard {
            let what = "stop the other machine that uses this id and address";
            self.refuse(now, header, from, what, fx);
            return Err(Drop::Rival);
        }
        if known_is_heard && now.since(since) < patience_ms {
            return Err(Drop::Rival);
        }
        let text = format!(
            "node restarted: node={} incarnation={}",
            header.from, header.incarnation
        );
        log(fx, Level::Info, text);
        peer.promote_rival();
        Ok(Some((header.from, Message::Heartbeat(beat))))
    }

    pub(super) fn incarnation_of(&self, node: NodeId) -> Option<Incarnation> {
        let remote = self.peers.get(&node)?.remote.as_ref()?;
        Some(remote.incarnation)
    }

    /// Tells a node at a wrong address why nobody answers it, unless it is heard from a right one
    /// within two heartbeats: then one of its links is not as in this node's file.
    fn refuse_address(&mut self, now: Instant, header: &Header, from: Endpoint, fx: &mut dyn Sink) {
        let patience_ms = self.config.interval_ms() * 2;
        let Some(peer) = self.peers.get_mut(&header.from) else {
            return;
        };
        let known = peer
            .misplaced
            .filter(|(incarnation, _)| *incarnation == header.incarnation);
        let (_, since) = known.unwrap_or((header.incarnation, now));
        peer.misplaced = Some((header.incarnation, since));
        if now.since(since) >= patience_ms && !self.only_others_hear(now, header.from) {
            self.refuse(now, header, from, "use the configured address", fx);
        }
    }

    fn refuse(
        &mut self,
        now: Instant,
        header: &Header,
        to: Endpoint,
        what: &str,
        fx: &mut dyn Sink,
    ) {
        let Some(peer) = self.peers.get_mut(&header.from) else {
            return;
        };
        if peer.refused_at.is_some_and(|at| now.since(at) < REFUSE_MS) {
            return;
        }
        peer.refused_at = Some(now);
        let holder = match peer.remote.as_ref() {
            Some(remote) => format!(
                "in use by {} (incarnation {})",
                peer.address(),
                remote.incarnation
            ),
            None => format!("configured for {}", peer.address()),
        };
        let text = format!(
            "node id {} is {holder}, but the joining node sends from {}: give it a unique id, or \
             {what}",
            header.from, to.address
        );
        log(fx, Level::Warn, format!("join rejected: {text}"));
        let incarnation = header.incarnation;
        self.post_to(header.from, to, &Message::Refuse { incarnation, text }, fx);
    }

    pub(super) fn handle_refuse(
        &mut self,
        from: NodeId,
        incarnation: Incarnation,
        text: &str,
        fx: &mut dyn Sink,
    ) {
        // A member is never talked out of its view.
        if incarnation != self.config.incarnation || self.standing != Standing::Joining {
            return;
        }
        // For the key that it has until the new one is in its file.
        if self.is_taking_key() {
            return;
        }
        self.standing = Standing::Refused;
        let reason = format!("{} reports: {text}", self.config.name(from));
        fx.push(Effect::Refused { reason });
    }

    pub(super) fn handle_heartbeat(
        &mut self,
        now: Instant,
        (from, at): (NodeId, Endpoint),
        beat: Heartbeat,
        fx: &mut dyn Sink,
    ) {
        self.note_echo(now, &beat);
        let proven = self.proves_alive(now, &beat);
        if proven {
            self.answer_probes(from, &beat, fx);
            self.void_fencing(from, &beat, fx);
            if let Some(incarnation) = self.incarnation_of(from) {
                self.note_returned(now, (from, incarnation), &beat, fx);
            }
        }
        let is_own_file = self.is_own_file(from, &beat);
        let (detection_ms, late_ms) = (self.config.detection_ms, self.config.late_ms());
        let Some(peer) = self.peers.get_mut(&from) else {
            return;
        };
        let Some(remote) = &mut peer.remote else {
            return;
        };
        let incarnation = remote.incarnation;
        // A slower link brings again what another one has brought.
        let is_newest = beat.time >= remote.time;
        let is_new = beat.time > remote.time;
        if is_newest {
            remote.time = beat.time;
            remote.came_at = now;
        }
        if !proven {
            return self.count("heartbeats_unproven");
        }
        // A heartbeat that was overtaken may be from before the node took the present file.
        if is_newest {
            peer.other_config = !is_own_file;
        }
        if peer.other_config {
            self.changed = true;
            self.meet(now, (at, from, incarnation), &beat, fx);
            return self.count(Drop::OtherConfig.name());
        }
        remote.link(at.link).sizes.learn(beat.largest);
        let silent_ms = remote.hear(now, detection_ms);
        if silent_ms >= self.config.gap_ms() {
            remote.gap_at = Some(now);
        }
        if (late_ms..detection_ms).contains(&silent_ms) {
            let text =
                format!("heartbeat late: node={from} silent_ms={silent_ms} of={detection_ms}");
            log(fx, Level::Warn, text);
        }
        self.changed |= !peer.was_heard || silent_ms >= late_ms;
        if !is_newest {
            return self.note_link(now, from, at.link, beat.time, fx);
        }
        if !beat.blocked {
            remote.blocked_since = None;
        } else if remote.blocked_since.is_none() {
            remote.blocked_since = Some(now);
        }
        if let Some(rival) = &mut peer.rival {
            // An answer to what we sent after the rival appeared: both live.
            rival.both |= rival
                .heard_since
                .is_some_and(|since| Instant(beat.echo.1) >= since);
        }
        let before = remote.beat.replace(beat.clone());
        let boot = beat.boot;
        let same = before.is_some_and(|before| before.calls_for_the_same(&beat));
        self.changed |= !same;
        self.note_link(now, from, at.link, beat.time, fx);
        if is_new {
            self.keep_step(now, from);
        }
        self.log_kept_out(from, boot, fx);
        self.agree(from);
        self.look_at_joiner(now, (from, at), &beat, fx);
        if beat.view.is_some() && beat.view == self.view_id() {
            self.note_stopped(from, beat.stopped);
        }
        self.waives |= beat.waives;
        self.take_round(beat.round);
        let mut out = Vec::new();
        if let Some(installed) = &mut self.view
            && beat.view == Some(installed.value.id)
        {
            let order = &mut installed.order;
            order.take_heartbeat(from, beat.received, beat.stable, now, &mut out);
        }
        self.post_all(out, fx);
        self.compare_views(now, from, &beat, fx);
    }

    /// Somebody has seen this round. `false`: so far ahead that it was made up; nothing follows.
    pub(super) fn take_round(&mut self, round: u64) -> bool {
        if round > self.round.saturating_add(NUMBER_JUMP) {
            self.count("absurd_rounds");
            return false;
        }
        self.round = self.round.max(round);
        true
    }

    /// The heartbeat of now, but for what is said to one node only.
    pub(super) fn heartbeat(&self, now: Instant) -> Heartbeat {
        let detection_ms = self.config.detection_ms;
        let heard: Vec<NodeId> = self
            .peers
            .iter()
            .filter(|(_, peer)| peer.heard(now, detection_ms).is_some())
            .filter(|(node, peer)| !self.is_kept_out(**node, peer))
            .map(|(node, _)| *node)
            .collect();
        let (silent, dead) = self.testimony(now);
        let later = [&self.health(now, &heard).encode(), LATER_FIELDS].concat();
        let order = self.view.as_ref().map(|installed| &installed.order);
        Heartbeat {
            boot: self.config.boot,
            config: self.digest,
            time: now.0,
            echo: (Incarnation(0), 0),
            view: self.view_id(),
            quorate: self.acts(now),
            stopped: self.has_conflict(),
            founds: self.may_found(now).is_ok(),
            waives: self.waives,
            member: false,
            blocked: self.acceptor.blocked,
            joining: self.standing == Standing::Joining,
            round: self.round,
            heard,
            received: order.map_or(0, super::Order::received),
            stable: order.map_or(0, super::Order::stable),
            unanswered_ms: u32::try_from(self.unanswered_ms(now)).unwrap_or(u32::MAX),
            silent,
            dead,
            largest: 0,
            links: None,
            protocol: self.own_protocol,
            lacks_module: self.lacks_module,
            later,
            padding: 0,
        }
    }

    /// Sends a heartbeat to everybody, on all links.
    pub(super) fn send_heartbeats(&mut self, now: Instant, fx: &mut dyn Sink) {
        self.tell_founding(now, fx);
        let beat = self.heartbeat(now);
        for (node, to, incarnation, time) in self.answered(now) {
            let mut beat = beat.clone();
            beat.echo = (incarnation, time);
            self.post_to(node, to, &Message::Heartbeat(beat), fx);
        }
        self.beats = self.beats.wrapping_add(1);
        let nodes: Vec<NodeId> = self.peers.keys().copied().collect();
        for node in nodes {
            self.beat_to(now, node, beat.clone(), true, fx);
        }
    }

    /// Sends one node a heartbeat before its time: something changed that it must know at once.
    pub(super) fn send_heartbeat(&mut self, now: Instant, node: NodeId, fx: &mut dyn Sink) {
        self.beat_to(now, node, self.heartbeat(now), false, fx);
    }

    fn beat_to(
        &mut self,
        now: Instant,
        node: NodeId,
        mut beat: Heartbeat,
        probes_sizes: bool,
        fx: &mut dyn Sink,
    ) {
        let is_rivals = self.beats.is_multiple_of(RIVAL_BEATS);
        let recent_ms = self.config.interval_ms() * 2;
        let Some(peer) = self.peers.get(&node) else {
            return;
        };
        if let Some(remote) = echoed(peer, is_rivals, now, recent_ms) {
            beat.echo = (remote.incarnation, remote.time);
            let has = |value: &crate::wire::Value| value.has(node, remote.incarnation);
            beat.member = self.view.as_ref().is_some_and(|view| has(&view.value));
        }
        beat.links = self.heard_on(now, peer);
        let endpoints: Vec<Endpoint> = peer.endpoints().collect();
        for to in endpoints {
            let mut beat = beat.clone();
            self.size_up(now, (node, to.link), probes_sizes, &mut beat);
            self.post_to(node, to, &Message::Heartbeat(beat), fx);
        }
    }

    /// Says what came from a node on a link, and probes what gets to it.
    fn size_up(
        &mut self,
        now: Instant,
        (node, link): (NodeId, LinkId),
        probes: bool,
        beat: &mut Heartbeat,
    ) {
        let window_ms = self.config.window_ms();
        let peer = self.peers.get_mut(&node);
        let remote = peer.and_then(|peer| peer.remote.as_mut());
        let theirs = remote.as_ref().and_then(|remote| remote.beat.as_ref());
        let protocol = theirs.map_or(1, |beat| beat.protocol);
        let beats_per_proof = self.config.beats_per_proof(protocol);
        let Some(link) = remote.and_then(|remote| remote.links.get_mut(&link)) else {
            return;
        };
        beat.largest = link.sizes.largest(now, window_ms);
        if probes && let Some(size) = link.sizes.probe(self.beats, beats_per_proof) {
            beat.pad(size - HEADER - TAG);
        }
    }

    /// Forgets what incarnations proved to the incarnation of this node that ends.
    pub(super) fn forget_proofs(&mut self) {
        for peer in self.peers.values_mut() {
            if let Some(remote) = &mut peer.remote {
                remote.heard_at = None;
                remote.beat = None;
                remote.blocked_since = None;
            }
        }
        self.waiting = VecDeque::new();
    }
}

/// The incarnation whose newest heartbeat is carried back: the known one while it is at it; every
/// [`RIVAL_BEATS`]th time, and once the known one is silent, the one heard last. A recording of an
/// earlier incarnation that is played without end then costs the living one a quarter of its
/// proofs, and a node that started again waits for three heartbeats.
fn echoed(
    peer: &Peer,
    is_rivals: bool,
    now: Instant,
    recent_ms: u64,
) -> Option<&RemoteIncarnation> {
    let rival = peer.rival.as_ref().map(|rival| &rival.remote);
    match (peer.remote.as_ref(), rival) {
        (Some(remote), Some(rival)) if rival.came_at >= remote.came_at => {
            let is_silent = now.since(remote.came_at) > recent_ms;
            Some(if is_rivals || is_silent {
                rival
            } else {
                remote
            })
        }
        (remote, _) => remote,
    }
}

/// The state of this incarnation of a peer. The first one seen is taken for the
/// node's; another beside it is a rival until it proves to be alive.
fn remote_of(peer: &mut Peer, incarnation: Incarnation, key: Key) -> &mut RemoteIncarnation {
    let remote = peer
        .remote
        .get_or_insert_with(|| RemoteIncarnation::new(incarnation, key.clone()));
    if remote.incarnation == incarnation {
        return remote;
    }
    let other = |rival: &Rival| rival.remote.incarnation != incarnation;
    if peer.rival.as_ref().is_some_and(other) {
        peer.rival = None;
    }
    let rival = peer.rival.get_or_insert_with(|| Rival {
        remote: RemoteIncarnation::new(incarnation, key),
        heard_since: None,
        both: false,
    });
    &mut rival.remote
}
