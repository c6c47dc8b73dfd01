// SPDX-License-Identifier: GPL-2.0-only
//! A quorum that an operator has forced on a node that is alone, as with `pvecm expected 1`.
//!
//! Only groupd's clients see it. cmand stays inquorate, so no token is issued, and the kernel does
//! not learn of it.

use crate::Instant;

/// How long it outlasts the return of a peer. If the two have quorum together by then, the clients
/// see no gap, in which Pacemaker would stop its resources.
const MERGE_MS: u64 = 10_000;

/// The command that has forced the quorum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    /// `corosync-quorumtool -e` with these expected votes. The other nodes may be running, and
    /// nothing makes this node fence them, so the DLM must not start.
    Expected(u32),
    /// `pcs quorum unblock` on one node of a `two_node` pair. The DLM may start: as in any tie of
    /// such a pair, it is protected by fencing and not by quorum.
    Unblocked,
}

impl Cause {
    pub(crate) fn expected_votes(self) -> u32 {
        match self {
            Self::Expected(votes) => votes,
            Self::Unblocked => 1,
        }
    }

    pub(crate) fn excludes_dlm(self) -> bool {
        self != Self::Unblocked
    }
}

#[derive(Debug)]
pub(crate) struct Forced {
    pub(crate) cause: Cause,
    met_at: Option<Instant>,
}

impl Forced {
    pub(crate) fn new(cause: Cause) -> Self {
        Self {
            cause,
            met_at: None,
        }
    }

    /// Whether it still holds. Nodes of a minority do not see each other, so each could be forced.
    pub(crate) fn holds(&mut self, now: Instant, reaches_peer: bool) -> bool {
        self.met_at = reaches_peer.then(|| self.met_at.unwrap_or(now));
        self.met_at.is_none_or(|at| now.since(at) < MERGE_MS)
    }
}
