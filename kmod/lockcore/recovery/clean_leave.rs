// SPDX-License-Identifier: GPL-2.0-only
//! Withdrawals under a controller that reports every leave as clean, as Debian's dlm_controld does.
//!
//! A member announces [`CLEAN_LEAVES`] in each recovery, and sends CLEAN_LEAVE before a clean
//! leave. If it departs without that message, it counts as failed and its journal is replayed. So a
//! lost or late message costs a needless replay, and a withdrawal needs no message at all.
//!
//! A member with the in-tree module announces nothing. So each of its departures counts as a
//! failure, and this node must not withdraw while it is a member.

use super::super::members::NodeId;
use super::super::wire::rcom::{Rcom, RcomKind, CLEAN_LEAVES, RCOM_LEN};
use super::effects::RecoveryEffects;
use super::{Known, Recovery};

/// How this node tells a member's clean leave from a withdrawal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Leave {
    /// The controller reports it, or the member has sent CLEAN_LEAVE.
    AsReported,
    /// The member will send CLEAN_LEAVE first.
    Announced,
    /// Neither node can tell the other's, because the member has no extensions.
    Unknown,
}

impl Leave {
    /// For a member with these extensions. `is_doubted`: it may withdraw without a report.
    pub(super) fn of(extensions: u32, is_doubted: bool) -> Self {
        if extensions & CLEAN_LEAVES != 0 {
            Self::Announced
        } else if extensions == 0 && is_doubted {
            Self::Unknown
        } else {
            Self::AsReported
        }
    }
}

impl Known {
    /// Whether its departure counts as a failure, whatever the controller says.
    pub(super) fn is_dirty(&self) -> bool {
        self.leave != Leave::AsReported
    }
}

impl Recovery {
    /// The same for a node whose controller does not report withdrawals.
    pub fn with_clean_leaves(mut self) -> Self {
        self.extensions |= CLEAN_LEAVES;
        self
    }

    /// The same for such a node in the lockspace of a file system that can withdraw.
    pub fn with_hidden_withdrawals(mut self) -> Self {
        self.has_hidden_withdrawals = true;
        self.with_clean_leaves()
    }

    /// A member that would take this node's withdrawal for a clean leave, and replay no journal.
    pub fn member_without_replay(&self) -> Option<NodeId> {
        let mut members = self.members.iter();
        let member = members.find(|known| known.leave == Leave::Unknown)?;
        Some(member.start.node)
    }

    /// This node is about to leave, and its journal needs no replay.
    pub fn announce_clean_leave(&mut self, fx: &mut impl RecoveryEffects) {
        self.extensions &= !CLEAN_LEAVES;
        let rcom = Rcom {
            kind: RcomKind::CleanLeave,
            result: self.own_slot.into(),
            id: self.generation.into(),
            seq: self.seq,
            seq_reply: 0,
            payload: &[],
        };
        let packet = rcom.head(self.id, self.own, RCOM_LEN);
        let listens = |known: &&Known| known.leave == Leave::Announced;
        for known in self.members.iter().filter(listens) {
            fx.send_rcom(known.start.node, false, &packet);
        }
    }

    pub(super) fn take_clean_leave(&mut self, from: NodeId, rcom: &Rcom<'_>) {
        // The message of one mount must not vouch for an earlier or a later one.
        let is_current = rcom.id == u64::from(self.generation) && rcom.result != 0;
        let known = self.known_mut(from).filter(|_| is_current);
        if let Some(known) = known.filter(|known| u32::from(known.slot) == rcom.result) {
            known.leave = Leave::AsReported;
            known.poll.extensions &= !CLEAN_LEAVES;
        }
    }
}
