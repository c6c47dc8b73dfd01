// SPDX-License-Identifier: GPL-2.0-only
//! What the fencing of one node waits for, and for how long, as `fence_tool why` shows it.

use std::time::Duration;

use fenced_core::NodeId;
use fenced_core::TieWait;
use fenced_core::Wait;

use super::Daemon;

impl Daemon {
    /// This daemon's run against a node begins a step that takes at most `limit`.
    pub(super) fn note_step(&mut self, node: NodeId, wait: Wait, limit: Duration) {
        let limit_ms = u64::try_from(limit.as_millis()).unwrap_or(u64::MAX);
        self.steps.insert(node, (wait, self.now().after(limit_ms)));
    }

    /// The wait, and the most milliseconds that are left of it if it has a known end.
    pub(super) fn wait_of(&self, node: NodeId) -> (Wait, Option<u64>) {
        let (domain, now) = (&self.domain, self.now());
        let is_run_here = domain.tie() == Some((node, TieWait::Fencing))
            || domain.fencing().any(|victim| victim == node);
        let timed = match is_run_here {
            true => self.steps.get(&node).copied(),
            false => domain.timed_wait(node),
        };
        match timed.filter(|(_, end)| *end > now) {
            Some((wait, end)) => (wait, Some(end.since(now))),
            None => (domain.wait(), None),
        }
    }
}
