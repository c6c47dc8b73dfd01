// SPDX-License-Identifier: GPL-2.0-only
//! Boots that run although they ended before the node's last fencing, as after a virtual machine
//! was reverted to a snapshot with memory.
//!
//! The record of a node names only its last fenced boot, and a list of all would grow for ever. But
//! a machine runs one boot at a time. So a record from view W ends every boot that was left behind
//! in a view before W, and a heartbeat with such a view proves that one of them runs.
//!
//! A boot that joins from scratch reports no earlier view. It is recognized while the history has
//! it. An older one becomes a normal member, which is safe: cmand admits no node that holds locks.
//!
//! Both lead to an ordinary accusation, which daemons of all releases apply alike. Once the boot is
//! fenced, it is the one that the record names.

use super::Domain;
use super::Effect;
use crate::BootId;
use crate::Member;
use crate::NodeId;
use crate::past::Entry;
use crate::wire::Message;

/// Why such a node is a victim.
const REVIVED: &str = "runs in an earlier boot that had ended; was it reverted to a snapshot?";

impl Domain {
    /// A boot that is no member runs, and still has the cluster view with number `stale_view`.
    pub fn handle_stale(
        &mut self,
        node: NodeId,
        boot_id: BootId,
        stale_view: u64,
        fx: &mut Vec<Effect>,
    ) {
        let Some(record) = self.history.get(&node) else {
            return;
        };
        // View numbers start again if all nodes lose `cmand.view`; older records then say nothing.
        let is_later =
            (stale_view.saturating_add(1)..=self.order.view).contains(&record.place.view);
        let is_other_boot = match record.boot_id {
            // That boot is judged by whether it answers after its fencing (`handle_returned`).
            Some(last) => last != boot_id,
            // A node that is only cut off from storage may run, in a boot that nobody has seen.
            None => record.cut_off.is_none(),
        };
        // Power fencing cannot be aimed at a boot, and would hit the member.
        let is_absent = self.member(node).is_none();
        if is_later && is_other_boot && is_absent && self.transfer.is_known() {
            self.accuse_revived(node, boot_id, fx);
        }
    }

    /// A node has joined the cluster view.
    pub(super) fn check_joiner(&self, member: &Member, fx: &mut Vec<Effect>) {
        let has_ended_it = |entry: &Entry| {
            let record = &entry.record;
            entry.node == member.node && record.boot_id == Some(member.boot) && record.is_of_power()
        };
        if self.past.entries().any(has_ended_it) {
            self.accuse_revived(member.node, member.boot, fx);
        }
    }

    fn accuse_revived(&self, node: NodeId, boot_id: BootId, fx: &mut Vec<Effect>) {
        if !self.victims.contains_key(&node) {
            fx.push(Effect::Send(Message::Accuse {
                node,
                boot_id: Some(boot_id),
                reason: REVIVED.to_owned(),
                request: 0,
            }));
        }
    }
}
