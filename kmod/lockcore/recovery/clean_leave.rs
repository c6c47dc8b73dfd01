// SPDX-License-Identifier: GPL-2.0-only
//! Withdrawals under a controller that reports every leave as clean, as Debian's dlm_controld does.
//!
//! A member announces [`CLEAN_LEAVES`] in each recovery, and sends CLEAN_LEAVE before a clean
//! leave. If it departs without that message, it counts as failed and its journal is replayed. So a
//! lost or late message costs a needless replay, and a withdrawal needs no message at all.

use super::super::members::NodeId;
use super::super::wire::rcom::{Rcom, RcomKind, CLEAN_LEAVES, RCOM_LEN};
use super::effects::RecoveryEffects;
use super::Recovery;

impl Recovery {
    /// The same for a node whose controller does not report withdrawals.
    pub fn with_clean_leaves(mut self) -> Self {
        self.extensions |= CLEAN_LEAVES;
        self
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
        for known in self.members.iter().filter(|known| known.is_dirty) {
            fx.send_rcom(known.start.node, false, &packet);
        }
    }

    pub(super) fn take_clean_leave(&mut self, from: NodeId, rcom: &Rcom<'_>) {
        // The message of one mount must not vouch for an earlier or a later one.
        let is_current = rcom.id == u64::from(self.generation) && rcom.result != 0;
        let known = self.known_mut(from).filter(|_| is_current);
        if let Some(known) = known.filter(|known| u32::from(known.slot) == rcom.result) {
            known.is_dirty = false;
            known.poll.extensions &= !CLEAN_LEAVES;
        }
    }
}
