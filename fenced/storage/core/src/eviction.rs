// SPDX-License-Identifier: GPL-2.0-only
//! When a node gives up because its own storage has stalled.
//!
//! The time counts only while a peer proves that the LUN works. After an outage of the whole array,
//! each node therefore has the full timeout to reconnect.

use std::collections::BTreeMap;

use cmand_view::Instant;

use crate::STALL_MS;
use crate::context::Context;
use crate::disk::LunId;
use crate::lun::Lun;
use crate::report::Entry;

#[derive(Debug, Default)]
pub(crate) struct Eviction {
    /// Since when each LUN has stalled here while it works on a peer.
    since: BTreeMap<LunId, Instant>,
}

impl Eviction {
    /// Returns the reason once this node is to be fenced.
    pub(crate) fn poll(
        &mut self,
        cx: &Context,
        luns: &BTreeMap<LunId, Lun>,
        timeout_ms: Option<u64>,
    ) -> Option<String> {
        let earlier = std::mem::take(&mut self.since);
        let timeout_ms = timeout_ms.filter(|_| cx.is_sound())?;
        for (id, lun) in luns {
            // A probe that has never succeeded may itself be at fault.
            let has_stalled = lun
                .read_age_ms(cx.now)
                .is_some_and(|age_ms| age_ms >= STALL_MS);
            let blocks_writes = lun.disk.is_active && !lun.disk.is_idle_mirror;
            if has_stalled && blocks_writes && works_elsewhere(cx, id) {
                let since = earlier.get(id).copied().unwrap_or(cx.now);
                self.since.insert(id.clone(), since);
            }
        }
        let mut overdue = self
            .since
            .extract_if(.., |_, since| cx.now.since(*since) >= timeout_ms);
        let (id, _) = overdue.next()?;
        Some(format!(
            "its access to LUN {id} has stalled, and that of a peer works"
        ))
    }
}

/// Whether a peer reads this LUN and all that it uses. Such a peer does not evict itself.
fn works_elsewhere(cx: &Context, id: &LunId) -> bool {
    let mut peers = cx.other_survivors().filter_map(|node| cx.peers.get(node));
    peers.any(|peer| {
        let is_recent = cx.now.since(peer.heard_at) < STALL_MS;
        let reads_this = peer.report.get(id).is_some_and(Entry::is_readable);
        let mut used = peer.report.values().filter(|entry| entry.claim.in_use);
        is_recent && reads_this && used.all(Entry::is_readable)
    })
}
