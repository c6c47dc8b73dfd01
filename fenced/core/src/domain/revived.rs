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

use super::effect::Effect;
use crate::BootId;
use crate::Member;
use crate::NodeId;
use crate::past::Entry;
use crate::past::Past;
use crate::victim::Record;
use crate::wire::Message;

/// Why such a node is a victim.
const REVIVED: &str = "runs in an earlier boot that had ended; was it reverted to a snapshot?";

/// Whether a record has ended a boot that still has the view with the number `stale`.
pub(super) fn is_ended_by(record: &Record, boot: BootId, stale: u64, current: u64) -> bool {
    // View numbers start again if all nodes lose `cmand.view`; older records then prove nothing.
    let is_later = (stale.saturating_add(1)..=current).contains(&record.place.view);
    is_later
        && match record.boot_id {
            // That boot is judged by whether it answers after its fencing.
            Some(last) => last != boot,
            // A fabric-fenced node may run, in a boot that nobody has seen.
            None => record.cut_off.is_none(),
        }
}

/// Whether a joining node's boot was power-fenced.
pub(super) fn is_in_past(past: &Past, joiner: &Member) -> bool {
    past.entries().any(|Entry { node, record, .. }| {
        *node == joiner.node && record.boot_id == Some(joiner.boot) && record.is_of_power()
    })
}

pub(super) fn accusation(node: NodeId, boot: BootId) -> Effect {
    Effect::Send(Message::Accuse {
        node,
        boot_id: Some(boot),
        reason: REVIVED.to_owned(),
        request: 0,
    })
}
