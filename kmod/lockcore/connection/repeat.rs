// SPDX-License-Identifier: GPL-2.0-only
//! Having an in-tree peer send again what it lost with a connection.
//!
//! Such a peer repeats what was not acknowledged when a socket reports an error, and only then. If
//! it was in the middle of sending, the repetition goes into the buffer that it throws away with
//! the broken socket: it waits until the next error, which may never come. So the connection that
//! this node sends on is broken once more, on purpose:
//!
//! - after each break, as soon as the peer has been silent for [`QUIET_MS`]: nothing is in its
//!   buffer then;
//! - when a packet has come whose predecessor is missing for [`GAP_MS`].
//!
//! This node loses nothing by that, because it sends all unacknowledged packets on the next
//! connection. A node that has lost nothing repeats nothing.

use super::sending::RETRY_MS_MIN;
use super::{ConnectionEffects, Connections, Ending, Proof};

/// Silence after which a peer is taken to have nothing to send, ms. All that came is acknowledged
/// by then.
pub(super) const QUIET_MS: u64 = 400;

/// Time in which a missing packet may still come by itself, ms: it may be on a connection that is
/// read later.
pub(super) const GAP_MS: u64 = 200;

/// When the connection is to be broken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Repeat {
    /// The connection stays as it is.
    No,
    /// When there is one and the peer is silent.
    Owed,
    /// At this time, unless the peer says something before.
    WhenQuiet(u64),
    /// At this time: something is missing.
    Missing(u64),
}

impl<A: Copy + PartialEq> Connections<A> {
    /// A connection has broken, and the peer may have lost something with it.
    pub(super) fn repeat_after_break(&mut self) {
        // From a reserved port only ours connect, which lose nothing, and would break back.
        let is_in_tree = self.config.proof == Proof::None && !self.origins.is_reserved;
        if is_in_tree && self.peer.users() > 0 {
            self.repeat = Repeat::Owed;
        }
    }

    /// There is a connection again.
    pub(super) fn repeat_when_quiet(&mut self, now_ms: u64) {
        if self.repeat == Repeat::Owed {
            self.repeat = Repeat::WhenQuiet(now_ms.saturating_add(QUIET_MS));
        }
    }

    /// The peer has said something.
    pub(super) fn repeat_after_packet(&mut self, now_ms: u64) {
        let may_lose = self.config.proof == Proof::None && !self.origins.is_reserved;
        self.repeat = match (self.peer.is_missing(), self.repeat) {
            (true, Repeat::Missing(at)) => Repeat::Missing(at),
            (true, _) if may_lose => Repeat::Missing(now_ms.saturating_add(GAP_MS)),
            // The missing packet has arrived, and with it all lost packets.
            (false, Repeat::Missing(_)) => Repeat::No,
            (false, Repeat::WhenQuiet(_)) => Repeat::WhenQuiet(now_ms.saturating_add(QUIET_MS)),
            (_, other) => other,
        };
    }

    /// When the connection that is up is to be broken; `u64::MAX`: never.
    pub(super) fn repeat_due(&self) -> u64 {
        match self.repeat {
            Repeat::No | Repeat::Owed => u64::MAX,
            Repeat::WhenQuiet(at) | Repeat::Missing(at) => at,
        }
    }

    /// Breaks the connection that is up if it is time for that.
    pub(super) fn have_repeated(&mut self, now_ms: u64, fx: &mut impl ConnectionEffects) {
        if self.repeat_due() > now_ms {
            return;
        }
        self.repeat = Repeat::No;
        if let Some(id) = self.sending.id().filter(|_| self.peer.users() > 0) {
            fx.give_up(id, Ending::Reset);
            self.lost(now_ms, RETRY_MS_MIN, 1);
        }
    }
}
