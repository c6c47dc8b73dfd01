// SPDX-License-Identifier: GPL-2.0-only
//! Chooses the peer that an expelled node asks for a reset.
//!
//! A quorate cluster fences the node anyway. But the other nodes may need its votes, which count
//! only after the reset. Such a reset needs no quorum: it clears no victim and releases no lock.

use std::collections::BTreeMap;

use crate::Instant;
use crate::NodeId;
use crate::env::Env;
use crate::wire::Heartbeat;

/// The detection times without a quorate peer before the first request.
const REQUEST_DELAY: u64 = 3;

#[derive(Debug, Default)]
pub(crate) struct Expulsion {
    /// The last heartbeat of a quorate peer, or else the first one after the expulsion.
    since: Option<Instant>,
    /// When each peer was last heard.
    heard: BTreeMap<NodeId, Instant>,
    asked_at: Option<Instant>,
}

impl Expulsion {
    /// Returns whether to answer this heartbeat with the request. One peer is asked at a time, and
    /// the next after `answer_ms`, in case it cannot reach the fence device.
    pub(crate) fn note_heartbeat(&mut self, env: Env, from: NodeId, beat: &Heartbeat) -> bool {
        let Env { now, config } = env;
        self.since.take_if(|_| beat.quorate);
        let waited_ms = now.since(*self.since.get_or_insert(now));
        self.heard.insert(from, now);
        self.heard.retain(|_, at| env.is_recent(*at));
        let Some(asking_ms) = waited_ms.checked_sub(REQUEST_DELAY * config.detection_ms) else {
            return false;
        };
        let turn = (asking_ms / config.answer_ms) as usize % self.heard.len();
        let is_due = self.heard.keys().nth(turn) == Some(&from)
            && !self.asked_at.is_some_and(|at| env.is_recent(at));
        if is_due {
            self.asked_at = Some(now);
        }
        is_due
    }
}
