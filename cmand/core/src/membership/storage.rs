// SPDX-License-Identifier: GPL-2.0-only
//! The persistent state: the highest accepted view number, and the digest of the quorum rule.
//!
//! An acceptor acknowledges a view only when its number is on disk. A node that restarts has lost
//! the rest of its acceptor state, and the number is what stops it from helping a stale member to
//! decide a second successor of the same view (`Attempt::outdated`).
//!
//! A proposer waits for a slow disk. A node whose write fails, or takes longer than `answer_ms`, is
//! left out of new views until a write succeeds. The first write is made at startup, so such a node
//! never holds up a ballot by trying to join.

use crate::Config;
use crate::Effect;
use crate::Instant;
use crate::RememberedConfig;
use crate::env::Env;
use crate::env::Output;
use crate::event::Warning;
use crate::wire::Disk;

/// How often a write that has not succeeded is requested again.
const RETRY_MS: u64 = 5000;

#[derive(Debug, Clone)]
pub(super) struct Storage {
    /// The highest view number that any incarnation of this node has accepted.
    floor: u64,
    /// The only configuration with which this node may form a new cluster.
    config: RememberedConfig,
    /// The highest view number that this process has written.
    durable: Option<u64>,
    /// When the outstanding write was first and last requested.
    requested: Option<(Instant, Instant)>,
    /// Why the last write failed.
    error: Option<String>,
}

impl Storage {
    pub(super) fn new(config: &Config) -> Self {
        Self {
            floor: config.view_floor,
            config: config.remembered,
            durable: None,
            requested: None,
            error: None,
        }
    }

    pub(super) fn floor(&self) -> u64 {
        self.floor
    }

    pub(super) fn config(&self) -> RememberedConfig {
        self.config
    }

    pub(super) fn holds(&self, number: u64) -> bool {
        self.durable >= Some(number)
    }

    pub(super) fn raise_floor(&mut self, now: Instant, number: u64, out: &mut Output) {
        if number > self.floor {
            self.floor = number;
            self.request(now, out);
        }
    }

    pub(super) fn store_config(&mut self, digest: u64, out: &mut Output) {
        self.config = RememberedConfig::Digest(digest);
        self.write(out);
    }

    /// Requests the first write, and repeats one that has not succeeded.
    pub(super) fn retry(&mut self, now: Instant, out: &mut Output) {
        let is_due = |(_, last)| now.since(last) >= RETRY_MS;
        if self.requested.is_none_or(is_due) && !self.holds(self.floor) {
            self.request(now, out);
        }
    }

    fn request(&mut self, now: Instant, out: &mut Output) {
        self.requested.get_or_insert((now, now)).1 = now;
        self.write(out);
    }

    fn write(&self, out: &mut Output) {
        let (view_floor, config) = (self.floor, self.config);
        out.push(Effect::Remember { view_floor, config });
    }

    pub(super) fn note_result(&mut self, result: Result<u64, String>) {
        self.durable = self.durable.max(result.as_ref().ok().copied());
        self.error = result.err();
        if self.holds(self.floor) {
            self.requested = None;
        }
    }

    fn waited_ms(&self, now: Instant) -> u64 {
        self.requested.map_or(0, |(first, _)| now.since(first))
    }

    pub(super) fn disk(&self, env: Env) -> Disk {
        let is_overdue = self.waited_ms(env.now) >= env.config.answer_ms;
        if self.holds(self.floor) {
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
            _ if self.holds(self.floor) => None,
            Some(error) => Some(Warning::StorageFailed { error }),
            None => is_slow.then_some(Warning::StorageSlow { waited_s }),
        }
    }
}
