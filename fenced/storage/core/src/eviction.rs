// SPDX-License-Identifier: GPL-2.0-only
//! When a node gives up because its own storage has stalled.
//!
//! The time counts only while a peer proves that the LUN works. After an outage of the whole array,
//! each node therefore has the full timeout to reconnect.

use std::collections::BTreeMap;

use cmand_view::Instant;

use crate::STALL_MS;
use crate::disk::LunId;
use crate::lun::Context;
use crate::lun::Lun;
use crate::report::Entry;

#[derive(Debug, Default)]
pub(crate) struct Eviction {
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
            let has_stalled = lun.read_age_ms(cx.now).is_some_and(|it| it >= STALL_MS);
            if lun.disk.is_active
                && !lun.disk.is_idle_mirror
                && has_stalled
                && works_elsewhere(cx, id)
            {
                self.since
                    .insert(id.clone(), earlier.get(id).copied().unwrap_or(cx.now));
            }
        }
        let (id, _) = self
            .since
            .extract_if(.., |_, at| cx.now.since(*at) >= timeout_ms)
            .next()?;
        Some(format!(
            "its access to LUN {id} has stalled, and that of a peer works"
        ))
    }
}

/// Whether a peer reads this LUN and all that it uses. Such a peer does not evict itself.
fn works_elsewhere(cx: &Context, id: &LunId) -> bool {
    let survivors = cx.cluster.survivors();
    cx.peers
        .iter()
        .filter(|it| it.0 != cx.node && survivors.contains(&it.0))
        .any(|(_, peer)| {
            cx.now.since(peer.heard_at) < STALL_MS
                && peer.report.get(id).is_some_and(Entry::is_readable)
                && peer
                    .report
                    .values()
                    .all(|it| it.is_readable() || !it.claim.in_use)
        })
}
