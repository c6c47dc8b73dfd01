// SPDX-License-Identifier: GPL-2.0-only
//! The timeout of a join. A joining node stops the lockspace on all members, and holds nothing yet.
//! If it cannot reach a member, it therefore gives up before cmand evicts either of them.
//!
//! It probes every member in every phase: at a barrier it polls only the lowest one, while another
//! may be waiting for its replies.

use super::super::members::NodeId;
use super::super::wire::rcom::{self, RcomKind};
use super::effects::RecoveryEffects;
use super::{Recovery, State};

/// The interval between probes. Most joins end before the first one.
const PROBE_MS: u64 = 250;

/// The state of a join that has not completed a recovery.
#[derive(Debug, Default)]
pub(super) struct Join {
    /// The unanswered probes after which it gives up; `None`: never. Counting probes instead of
    /// time leaves out local pauses and the time without quorum.
    probes_max: Option<u64>,
    probed_ms: u64,
}

impl Recovery {
    /// Makes the first recovery fail with `ETIMEDOUT` if no member has answered for this time. If
    /// only some are silent, it waits half as long again: they may be joining too, and giving up.
    pub fn set_join_timeout(&mut self, timeout_ms: u64) {
        if let Some(join) = &mut self.join {
            join.probes_max = Some(timeout_ms.div_ceil(PROBE_MS));
        }
    }

    pub(super) fn next_probe(&self) -> Option<u64> {
        let join = self.join.as_ref()?;
        let is_waiting = self.state == State::Recovering && self.pending.is_none();
        let last_ms = join.probed_ms.max(self.started_ms);
        (is_waiting && join.probes_max.is_some()).then(|| last_ms.saturating_add(PROBE_MS))
    }

    /// Probes the members if that is due. Returns a silent member if the join has timed out.
    pub(super) fn probe(&mut self, now_ms: u64, fx: &mut impl RecoveryEffects) -> Option<NodeId> {
        self.next_probe().filter(|due| *due <= now_ms)?;
        let join = self.join.as_mut()?;
        join.probed_ms = now_ms;
        let (limit, own) = (join.probes_max?, self.own);
        let status = rcom::encode_status(false);
        let (_id, packet) = self.request(RcomKind::Status, 0, &status).ok()?;
        let (mut least, mut most) = (u64::MAX, None);
        for known in self.members.iter_mut().filter(|it| it.start.node != own) {
            fx.send_rcom(known.start.node, true, &packet);
            known.poll.probes = known.poll.probes.saturating_add(1);
            least = least.min(known.poll.probes);
            most = most.max(Some((known.poll.probes, known.start.node)));
        }
        let (most, node) = most?;
        (least >= limit || most >= limit.saturating_add(limit / 2)).then_some(node)
    }
}
