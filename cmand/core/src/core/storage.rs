// SPDX-License-Identifier: GPL-2.0-only
//! Tracks whether the highest accepted view number is on disk.
//!
//! An acceptor acknowledges a view only when its number is. A node that restarts has lost the rest
//! of its acceptor state, and the number is what stops it from helping a stale member to decide a
//! second successor of the same view (`Core::doubt`).
//!
//! A proposer waits for a slow disk. A node whose write fails, or takes longer than `answer_ms`, is
//! left out of new views until a write succeeds. The first write is made at startup, so such a node
//! never holds up a ballot by trying to join.

use super::Core;
use super::troubles::Trouble;
use crate::Instant;
use crate::NodeId;
use crate::Sink;
use crate::wire::Disk;
use crate::wire::HEALTH_PROTOCOL;

/// How often a write that has not succeeded is requested again.
const RETRY_MS: u64 = 5000;

/// What is known about this node's state file.
#[derive(Debug, Default)]
pub(super) struct Storage {
    /// The highest view number that this process has written.
    durable: Option<u64>,
    /// When the outstanding write was first and last requested.
    requested: Option<(Instant, Instant)>,
    /// Why the last write failed.
    error: Option<String>,
}

impl Storage {
    pub(super) fn holds(&self, number: u64) -> bool {
        self.durable.is_some_and(|durable| durable >= number)
    }

    pub(super) fn note_request(&mut self, now: Instant) {
        let first = self.requested.map_or(now, |(first, _)| first);
        self.requested = Some((first, now));
    }

    fn waited_ms(&self, now: Instant) -> u64 {
        self.requested.map_or(0, |(first, _)| now.since(first))
    }
}

impl Core {
    /// The result of an [`crate::Effect::Remember`]: its `view_floor`, which is now on disk, or why
    /// it could not be written.
    pub fn stored(&mut self, now: Instant, result: Result<u64, String>, fx: &mut dyn Sink) {
        if self.standing.is_end() {
            return;
        }
        let storage = &mut self.storage;
        storage.durable = storage.durable.max(result.as_ref().ok().copied());
        storage.error = result.err();
        if storage.holds(self.floor) {
            storage.requested = None;
        }
        self.notice_pause(now, fx);
        self.acknowledge(fx);
        self.changed = true;
        self.settle(now, fx);
    }

    /// Requests the first write, and repeats one that has not succeeded.
    pub(super) fn look_after_storage(&mut self, now: Instant, fx: &mut dyn Sink) {
        let requested = self.storage.requested;
        let is_due = requested.is_none_or(|(_, last)| now.since(last) >= RETRY_MS);
        if is_due && !self.storage.holds(self.floor) {
            self.storage.note_request(now);
            self.remember(fx);
        }
    }

    /// The state of a node's disk, as far as this node knows.
    pub(super) fn disk_of(&self, now: Instant, node: NodeId) -> Disk {
        let storage = &self.storage;
        if node != self.config.node {
            let beat = self.beat_of(now, node);
            beat.map_or(Disk::Current, |beat| beat.health().disk)
        } else if storage.holds(self.floor) {
            Disk::Current
        } else if storage.durable.is_none()
            || storage.error.is_some()
            || storage.waited_ms(now) >= self.config.answer_ms
        {
            Disk::Failing
        } else {
            Disk::Writing
        }
    }

    /// The nodes that are left out of the next view because of their disks.
    pub(super) fn failing_disks(&self, now: Instant) -> Vec<NodeId> {
        let nodes = || self.config.nodes.keys().copied();
        let failing = nodes().filter(|node| self.disk_of(now, *node) == Disk::Failing);
        let mut failing: Vec<NodeId> = failing.collect();
        // A node of an earlier release would wait for the proposal of one that is left out.
        let is_earlier = |node| {
            let beat = self.beat_of(now, node);
            beat.is_some_and(|beat| beat.protocol < HEALTH_PROTOCOL)
        };
        let is_mixed = || match &self.view {
            Some(_) => self.protocol() < HEALTH_PROTOCOL,
            None => self.own_protocol < HEALTH_PROTOCOL || nodes().any(is_earlier),
        };
        if !failing.is_empty() && is_mixed() {
            failing.clear();
        }
        failing
    }

    /// This node's write, if it has failed or is slow.
    pub(super) fn storage_trouble(&self, now: Instant) -> Option<(Trouble, String)> {
        let waited_ms = self.storage.waited_ms(now);
        let cause = match &self.storage.error {
            Some(error) => format!("failed: {error}"),
            None if waited_ms >= self.config.answer_ms / 3 => {
                format!("has not finished after {} s", waited_ms / 1000)
            }
            None => return None,
        };
        let text = format!(
            "writing the state file cmand.view {cause}; this node cannot acknowledge a new view \
             until a write succeeds"
        );
        (!self.storage.holds(self.floor)).then_some((Trouble::Storage, text))
    }
}
