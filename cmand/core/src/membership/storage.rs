// SPDX-License-Identifier: GPL-2.0-only
//! The persistent state: a view number, the digest of the quorum rule, the mark of a half, and the
//! open vote.
//!
//! An acceptor promises only when a number above the base is on disk, and acknowledges a view only
//! when its number is. Usually that is one write. A node that restarts has lost both its promise
//! and its accepted value, and the number is what stops it from helping to decide a second
//! successor of the same view (`in_doubt.rs`).
//!
//! A proposer waits for a slow disk. A node whose write fails, or takes longer than `answer_ms`, is
//! left out of new views until a write succeeds. The first write is made at startup, so such a node
//! never holds up a ballot by trying to join.
//!
//! With a witness, a node makes a *test write* when a member falls silent. A half that fails it
//! does not petition, because it could not use the grant.

use cmand_view::Member;

use crate::Config;
use crate::Effect;
use crate::Instant;
use crate::RememberedConfig;
use crate::effect::StateWrite;
use crate::env::Env;
use crate::env::Output;
use crate::event::Warning;
use crate::open_vote::OpenVote;
use crate::wire::Disk;

/// How often a write that has not succeeded is requested again.
const RETRY_MS: u64 = 5000;

#[derive(Debug, Clone)]
pub(super) struct Storage {
    /// The highest view number that this incarnation has accepted, or an earlier one has reserved.
    floor: u64,
    /// The number to store: the floor, or one more than the base of a promised ballot.
    reserved: u64,
    /// The only configuration with which this node may form a new cluster.
    config: RememberedConfig,
    half: Option<u64>,
    open: Option<OpenVote>,
    /// The serial number of the last requested write.
    serial: u64,
    /// That of the last write that cleared the mark.
    cleared: u64,
    /// That of the last write for a promise.
    promised: u64,
    /// The serial number and the time of the test write, while one is wanted.
    test: Option<(u64, Instant)>,
    /// The last write of this process that succeeded.
    durable: Option<StateWrite>,
    /// When the outstanding write was first and last requested.
    requested: Option<(Instant, Instant)>,
    /// Why the last write failed.
    error: Option<String>,
}

impl Storage {
    pub(super) fn new(config: &Config) -> Self {
        Self {
            floor: config.view_floor,
            reserved: config.view_floor,
            config: config.remembered,
            half: config.half,
            open: config.open.clone(),
            serial: 0,
            cleared: 0,
            promised: 0,
            test: None,
            durable: None,
            requested: None,
            error: None,
        }
    }

    /// The state of the next incarnation, as if it had read the file.
    pub(super) fn successor(&self) -> Self {
        Self {
            floor: self.reserved,
            ..self.clone()
        }
    }

    pub(super) fn floor(&self) -> u64 {
        self.floor
    }

    pub(super) fn config(&self) -> RememberedConfig {
        self.config
    }

    /// Whether this node lacks history. Only a member of a quorate view stores its first digest.
    pub(super) fn is_blank(&self) -> bool {
        !matches!(self.config, RememberedConfig::Digest(_))
    }

    pub(super) fn holds(&self, number: u64) -> bool {
        let has_number = self
            .durable
            .as_ref()
            .is_some_and(|it| it.view_floor >= number);
        has_number && self.has_written(self.cleared.max(self.promised))
    }

    fn has_written(&self, serial: u64) -> bool {
        self.durable.as_ref().map_or(0, |it| it.serial) >= serial
    }

    pub(super) fn half(&self) -> Option<u64> {
        self.half
    }

    pub(super) fn set_half(&mut self, now: Instant, half: Option<u64>, out: &mut Output) {
        match std::mem::replace(&mut self.half, half) {
            old if old == half => {}
            None => self.write(out),
            Some(_) => {
                self.request(now, out);
                self.cleared = self.serial;
            }
        }
    }

    /// Starts the test write, repeats one that has failed, or forgets its result.
    pub(super) fn test(&mut self, now: Instant, is_wanted: bool, out: &mut Output) {
        let is_due = |(_, at)| self.error.is_some() && now.since(at) >= RETRY_MS;
        if !is_wanted {
            self.test = None;
        } else if self.test.is_none_or(is_due) {
            self.write(out);
            self.test = Some((self.serial, now));
        }
    }

    /// A slow disk only delays a petition, because the other half may be dead.
    pub(super) fn test_result(&self, env: Env) -> Disk {
        match self.test.filter(|(serial, _)| !self.has_written(*serial)) {
            Some(_) if self.error.is_some() => Disk::Failing,
            Some((_, at)) if env.is_recent(at) => Disk::Writing,
            Some(_) | None => Disk::Current,
        }
    }

    pub(super) fn raise_floor(&mut self, now: Instant, number: u64, out: &mut Output) {
        self.floor = self.floor.max(number);
        if number > self.reserved {
            self.reserved = number;
            self.request(now, out);
        }
    }

    pub(super) fn open_vote(&self) -> Option<&OpenVote> {
        self.open.as_ref()
    }

    /// Records a promise to a ballot of these nodes. Only later incarnations get its number.
    pub(super) fn reserve(
        &mut self,
        now: Instant,
        number: u64,
        ballot: &[Member],
        out: &mut Output,
    ) {
        let nodes = Vec::from_iter(ballot.iter().map(|it| it.node));
        let mut open = self.open.clone().unwrap_or(OpenVote {
            settled: self.reserved,
            since: self.reserved,
            nodes: nodes.clone(),
        });
        open.nodes.retain(|node| nodes.contains(node));
        debug_assert!(!nodes.is_empty() && self.floor <= self.reserved);
        if open.nodes.len() <= 1 && open.nodes != nodes {
            // No peer remembers them all, but a later view may have superseded the earlier ones.
            (open.since, open.nodes) = (self.reserved, nodes);
        }
        if number > self.reserved || self.open.as_ref() != Some(&open) {
            (self.reserved, self.open) = (self.reserved.max(number), Some(open));
            self.request(now, out);
            self.promised = self.serial;
        }
    }

    /// Records an installed view. Nothing waits for this write.
    pub(super) fn settle(&mut self, now: Instant, number: u64, out: &mut Output) {
        self.raise_floor(now, number, out);
        if self.open.take().is_some() {
            self.write(out);
        }
    }

    pub(super) fn store_config(&mut self, digest: u64, out: &mut Output) {
        self.config = RememberedConfig::Digest(digest);
        self.write(out);
    }

    /// Lets this node form a new cluster as a node without history. Its view number stays.
    pub(super) fn start_afresh(&mut self, out: &mut Output) {
        self.config = RememberedConfig::Nothing;
        self.write(out);
    }

    /// Requests the first write, and repeats one that has not succeeded.
    pub(super) fn retry(&mut self, now: Instant, out: &mut Output) {
        let is_due = |(_, last)| now.since(last) >= RETRY_MS;
        if self.requested.is_none_or(is_due) && !self.holds(self.reserved) {
            self.request(now, out);
        }
    }

    fn request(&mut self, now: Instant, out: &mut Output) {
        self.requested.get_or_insert((now, now)).1 = now;
        self.write(out);
    }

    fn write(&mut self, out: &mut Output) {
        self.serial += 1;
        out.push(Effect::Remember(StateWrite {
            view_floor: self.reserved,
            config: self.config,
            half: self.half,
            open: self.open.clone(),
            serial: self.serial,
        }));
    }

    pub(super) fn note_result(&mut self, result: Result<StateWrite, String>) {
        self.durable = result.clone().ok().or(self.durable.take());
        self.error = result.err();
        if self.holds(self.reserved) {
            self.requested = None;
        }
    }

    fn waited_ms(&self, now: Instant) -> u64 {
        self.requested.map_or(0, |(first, _)| now.since(first))
    }

    pub(super) fn disk(&self, env: Env) -> Disk {
        let is_overdue = self.waited_ms(env.now) >= env.config.answer_ms;
        if self.holds(self.reserved) {
            Disk::Current
        } else if self.durable.is_none() || self.error.is_some() || is_overdue {
            Disk::Failing
        } else {
            Disk::Writing
        }
    }

    pub(super) fn warning(&self, env: Env) -> Option<Warning> {
        let is_slow = self.waited_ms(env.now) >= env.config.answer_ms / 3;
        let waited_s = self.waited_ms(env.now) / 1000;
        match self.error.clone() {
            _ if self.holds(self.reserved) => None,
            Some(error) => Some(Warning::StorageFailed { error }),
            None => is_slow.then_some(Warning::StorageSlow { waited_s }),
        }
    }
}
