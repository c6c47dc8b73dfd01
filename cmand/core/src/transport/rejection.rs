// SPDX-License-Identifier: GPL-2.0-only
//! Tracks senders that claim a peer's id with the wrong address or key.

use crate::Incarnation;
use crate::Instant;
use crate::NodeId;
use crate::env::Env;
use crate::env::Throttle;
use crate::event::Warning;
use crate::seal::Fingerprint;

/// The shortest time between two rejections for one node id.
const INTERVAL_MS: u64 = 1000;

/// An uninterrupted series of packets that no valid key opens.
#[derive(Debug, Clone, Copy)]
struct WrongKey {
    incarnation: Incarnation,
    since: Instant,
    last: Instant,
    /// Their key, if this node knows it.
    key: Option<Fingerprint>,
}

#[derive(Debug, Default)]
pub(super) struct Rejections {
    /// An incarnation seen only at wrong addresses, and since when.
    misaddressed: Option<(Incarnation, Instant)>,
    wrong_key: Option<WrongKey>,
    sent: Throttle,
}

impl Rejections {
    /// Whether another rejection may be sent now.
    pub(super) fn admit(&mut self, now: Instant) -> bool {
        self.sent.admit(now, INTERVAL_MS)
    }

    /// Returns whether the sender has had two heartbeats to appear at its address on another link.
    pub(super) fn note_misaddressed(&mut self, env: Env, sender: Incarnation) -> bool {
        self.misaddressed.take_if(|(known, _)| *known != sender);
        let (_, since) = self.misaddressed.get_or_insert((sender, env.now));
        env.now.since(*since) >= env.config.interval_ms() * 2
    }

    /// Returns whether the sender has had a detection time to switch keys by itself.
    pub(super) fn note_wrong_key(
        &mut self,
        env: Env,
        incarnation: Incarnation,
        key: Option<Fingerprint>,
    ) -> bool {
        let known = self.wrong_key.filter(|known| env.is_recent(known.last));
        let known = known.filter(|known| known.incarnation == incarnation);
        let since = known.map_or(env.now, |known| known.since);
        self.wrong_key = Some(WrongKey {
            incarnation,
            since,
            last: env.now,
            key,
        });
        !env.is_recent(since)
    }

    pub(super) fn key_warning(&self, env: Env, id: NodeId, active: Fingerprint) -> Option<Warning> {
        let wrong = self.wrong_key.filter(|known| env.is_recent(known.last))?;
        let node = env.config.named(id);
        Some(match wrong.key {
            Some(key) => Warning::ObsoleteKey { node, key, active },
            None => Warning::UnknownKey { node, active },
        })
    }
}
