// SPDX-License-Identifier: GPL-2.0-only
//! The receive state for each incarnation of a peer.
//!
//! The first incarnation seen is the *current* one. A second one is a *rival*: the node has
//! restarted, two machines share an id, or old packets are being replayed. A rival must prove that
//! it is alive. It then replaces a current incarnation that has gone quiet, and is rejected if the
//! current one keeps answering.
//!
//! A machine that has rebooted sends nothing from its old boot. So the rival waits while the
//! current incarnation sends heartbeats, even if they answer nothing. For example, a restored
//! backup of n3 boots beside n3 and takes over its address. The original then hears nobody, but
//! still runs. Admitting the copy would tell fenced that n3 has rebooted, and needs no fencing.
//!
//! A death notice ([`crate::seal::Keys::last_word`]) retires an incarnation at once and for good.
//! cmand leaves the notices with a helper process and with the kernel module, which send them only
//! after the kernel has closed the daemon's files.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::collections::VecDeque;
use std::mem::replace;

use super::keyring::Keyring;
use super::link::Link;
use crate::Incarnation;
use crate::Instant;
use crate::LinkId;
use crate::env::Env;
use crate::seal::Drop;
use crate::seal::HEADER;
use crate::seal::Header;
use crate::seal::Key;
use crate::seal::TAG;
use crate::wire::Assembly;
use crate::wire::Heartbeat;
use crate::wire::Message;

/// Retired incarnations remembered per node, so that their replayed packets change nothing.
const RETIRED_MAX: usize = 16;

/// One in this many heartbeats echoes the rival instead of the current incarnation.
const RIVAL_BEATS: u64 = 4;

/// The result of receiving a datagram with a valid header.
#[derive(Debug, PartialEq)]
pub(crate) enum Received {
    /// A fragment of an incomplete message, or a repeated death notice.
    Nothing,
    /// A message from the current incarnation of a peer.
    Current(Message),
    /// A message from a second incarnation of a peer.
    Rival(Message),
    /// A message whose sender or receiver does not match the configuration.
    Unlisted(Message, Drop),
    /// A heartbeat of a retired incarnation, or with a used counter. It is either replayed or comes
    /// from a machine that was reverted to a snapshot.
    Stale(Heartbeat, Drop),
    /// The sender's daemon has exited, and its incarnation is now retired.
    DeathNotice,
    /// No valid key opens the packet.
    Undecryptable(Drop),
    /// An unknown incarnation of a peer sends from the wrong address.
    Misaddressed,
}

/// Whether a heartbeat echoes a recent one of this incarnation, which a replayed packet cannot do.
pub(crate) fn is_proof(env: Env, beat: &Heartbeat) -> bool {
    let (incarnation, time) = beat.echo;
    incarnation == env.config.incarnation && env.is_recent(Instant(time))
}

#[derive(Debug)]
pub(super) struct Session {
    incarnation: Incarnation,
    /// The newest key that it has used.
    key: Key,
    links: BTreeMap<LinkId, Link>,
    /// The timestamps of its last periodic heartbeats on any link, newest first.
    rounds: [u64; 3],
    /// The timestamp of its newest heartbeat, and when that arrived.
    time: u64,
    came_at: Instant,
    /// Since when the link that was reported as the best has been unsteady.
    pub(super) unsteady_since: Option<Instant>,
    is_closed: bool,
}

impl Session {
    fn new(incarnation: Incarnation, key: Key) -> Self {
        Self {
            incarnation,
            key,
            links: BTreeMap::new(),
            rounds: [0; 3],
            time: 0,
            came_at: Instant::default(),
            unsteady_since: None,
            is_closed: false,
        }
    }

    pub(super) fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    pub(super) fn heartbeat_at(&self) -> Option<Instant> {
        (self.time > 0).then_some(self.came_at)
    }

    /// Whether two of its heartbeats in a row are missing.
    fn is_quiet(&self, env: Env) -> bool {
        env.now.since(self.came_at) > env.config.stopped_ms()
    }

    pub(super) fn links(&self) -> &BTreeMap<LinkId, Link> {
        &self.links
    }

    pub(super) fn link_mut(&mut self, link: LinkId) -> &mut Link {
        self.links.entry(link).or_default()
    }

    pub(super) fn note_time(&mut self, now: Instant, time: u64) -> Ordering {
        let order = time.cmp(&self.time);
        if order.is_ge() {
            (self.time, self.came_at) = (time, now);
        }
        order
    }

    pub(super) fn give_grace(&mut self, since: Instant, until: Instant) {
        for link in self.links.values_mut() {
            link.give_grace(since, until);
        }
    }

    /// Adds a link's timestamps to a heartbeat, unless it is meant for a rival with another clock.
    pub(super) fn stamp(&mut self, now_us: Option<u32>, link: LinkId, beat: &mut Heartbeat) {
        if let (Some(now_us), Some(link)) = (now_us, self.links.get_mut(&link))
            && beat.echo.0 == self.incarnation
        {
            beat.add_stamps(link.stopwatch.send(now_us));
        }
    }

    /// Adds the largest size received on a link to a heartbeat, and pads it if a probe is due.
    pub(super) fn probe_mtu(
        &mut self,
        env: Env,
        link: LinkId,
        serial: Option<u64>,
        beat: &mut Heartbeat,
    ) {
        if let Some(Link { sizes, .. }) = self.links.get_mut(&link) {
            beat.largest = sizes.largest(env.now, env.config.window_ms());
            let period = env.config.beats_per_proof();
            if let Some(size) = serial.and_then(|serial| sizes.probe(serial, period)) {
                beat.pad(size - HEADER - TAG);
            }
        }
    }
}

#[derive(Debug)]
struct Rival {
    session: Session,
    /// The time of its first proof.
    alive_since: Option<Instant>,
    /// Whether the current incarnation has answered a heartbeat sent after that.
    are_both_alive: bool,
}

impl Rival {
    fn new(session: Session) -> Self {
        Self {
            session,
            alive_since: None,
            are_both_alive: false,
        }
    }
}

/// What a rival turned out to be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ruling {
    Undecided,
    Duplicate,
    Restarted,
}

/// All known incarnations of one peer.
#[derive(Debug, Default)]
pub(super) struct Sessions {
    current: Option<Session>,
    rival: Option<Rival>,
    retired: VecDeque<Incarnation>,
}

impl Sessions {
    pub(super) fn current(&self) -> Option<&Session> {
        self.current.as_ref()
    }

    pub(super) fn current_mut(&mut self) -> Option<&mut Session> {
        self.current.as_mut()
    }

    pub(super) fn key_of(&self, incarnation: Incarnation) -> Option<&Key> {
        let rival = self.rival.as_ref().map(|rival| &rival.session);
        let mut all = self.current.iter().chain(rival);
        Some(&all.find(|session| session.incarnation == incarnation)?.key)
    }

    /// Checks an authentic packet for replay, and reassembles its message.
    pub(super) fn receive(
        &mut self,
        env: Env,
        keyring: &Keyring,
        header: &Header,
        key: Key,
        body: &[u8],
    ) -> Result<Received, Drop> {
        let incarnation = header.incarnation;
        if self.retired.contains(&incarnation) {
            return stale(body, Drop::Retired);
        }
        let new = || Session::new(incarnation, key.clone());
        let mut session = self.current.get_or_insert_with(new);
        let is_current = session.incarnation == incarnation;
        if !is_current {
            self.rival
                .take_if(|old| old.session.incarnation != incarnation);
            session = &mut self.rival.get_or_insert_with(|| Rival::new(new())).session;
        }
        if keyring.rank(&key) > keyring.rank(&session.key) {
            session.key = key;
        }
        let link = session.link_mut(header.link);
        match link.replay.accept(header.counter) {
            Err(Drop::Replayed) => return stale(body, Drop::Replayed),
            result => result?,
        }
        let whole = link.assembly.take(body).map_err(|_| Drop::Malformed)?;
        if is_current {
            let length = HEADER + body.len() + TAG;
            link.sizes.note(env.now, length, env.config.window_ms());
        }
        match whole.map(|bytes| Message::decode(&bytes)) {
            None => Ok(Received::Nothing),
            Some(Ok(message)) if is_current => Ok(Received::Current(message)),
            Some(Ok(message)) => Ok(Received::Rival(message)),
            Some(Err(_)) => Err(Drop::Malformed),
        }
    }

    /// Handles an authentic death notice. That of an unknown incarnation changes nothing.
    pub(super) fn close(&mut self, dead: Incarnation, body: &[u8]) -> Result<Received, Drop> {
        if !body.is_empty() {
            return Err(Drop::Malformed);
        }
        if self.retired.contains(&dead) {
            return Ok(Received::Nothing);
        }
        let rival = self.rival.take_if(|it| it.session.incarnation == dead);
        if rival.is_none() {
            let open = self.current_mut().filter(|session| !session.is_closed);
            let session = open.filter(|session| session.incarnation == dead);
            session.ok_or(Drop::Retired)?.is_closed = true;
        }
        self.retire(dead);
        Ok(Received::DeathNotice)
    }

    fn retire(&mut self, incarnation: Incarnation) {
        if self.retired.len() == RETIRED_MAX {
            self.retired.pop_front();
        }
        self.retired.push_back(incarnation);
    }

    /// Records a proof from the current incarnation, and fails the links that lag behind this one.
    pub(super) fn note_proof(&mut self, Env { now, config }: Env, link: LinkId, beat: &Heartbeat) {
        let Some(session) = &mut self.current else {
            return;
        };
        if let Some(rival) = self.rival.as_mut().filter(|_| beat.time >= session.time) {
            let echo = Instant(beat.echo.1);
            rival.are_both_alive |= rival.alive_since.is_some_and(|since| echo >= since);
        }
        let link = session.link_mut(link);
        link.sizes.learn(beat.largest);
        link.hear(now, beat.time, config.detection_ms);
        // An early heartbeat does not count as a round that another link could have missed.
        let [last, missed, _] = session.rounds;
        if beat.time >= last.saturating_add(config.short_interval_ms() / 2) {
            session.rounds = [beat.time, last, missed];
            // The newest heartbeat may still be in flight on a slower link, but not this one.
            for link in session.links.values_mut().filter(|link| link.lacks(missed)) {
                link.fail(now, config.detection_ms);
            }
        }
    }

    /// Handles the rival's heartbeat. The flags describe the current incarnation.
    pub(super) fn arbitrate(
        &mut self,
        env: Env,
        beat: &Heartbeat,
        is_reachable: bool,
        is_proven: bool,
    ) -> Ruling {
        let Some(rival) = &mut self.rival else {
            return Ruling::Undecided;
        };
        (rival.session.time, rival.session.came_at) = (beat.time, env.now);
        if !is_proof(env, beat) {
            return Ruling::Undecided;
        }
        rival.alive_since.get_or_insert(env.now);
        if is_reachable && rival.are_both_alive {
            return Ruling::Duplicate;
        }
        // Heartbeats of an incarnation without any proof may be replayed.
        let still_runs = |current: &Session| !current.is_closed && !current.is_quiet(env);
        if is_proven && self.current.as_ref().is_some_and(still_runs) {
            return Ruling::Undecided;
        }
        let new = self.rival.take().map(|rival| rival.session);
        match replace(&mut self.current, new).filter(|old| !old.is_closed) {
            Some(old) if is_proven => self.retire(old.incarnation),
            // An incarnation without any proof may still turn out to be the live one.
            old => self.rival = old.map(Rival::new),
        }
        Ruling::Restarted
    }

    /// The echo for the heartbeat with this serial number. An endless replay of an old incarnation
    /// costs the live one a quarter of its proofs, and a restarted node waits for three heartbeats.
    pub(super) fn echo(&self, env: Env, serial: u64) -> Option<(Incarnation, u64)> {
        let current = self.current()?;
        let may_yield = current.is_quiet(env) || serial.is_multiple_of(RIVAL_BEATS);
        let rival = self.rival.as_ref().map(|rival| &rival.session);
        let rival = rival.filter(|rival| may_yield && rival.came_at >= current.came_at);
        let echoed = rival.unwrap_or(current);
        Some((echoed.incarnation, echoed.time))
    }
}

fn stale(body: &[u8], reason: Drop) -> Result<Received, Drop> {
    let whole = Assembly::default().take(body).ok().flatten();
    match whole.map(|bytes| Message::decode(&bytes)) {
        Some(Ok(Message::Heartbeat(beat))) => Ok(Received::Stale(beat, reason)),
        Some(_) | None => Err(reason),
    }
}
