// SPDX-License-Identifier: GPL-2.0-only
//! The metrics that come from the daemons' events rather than from their state.

use std::collections::BTreeMap;

use cluster_observe::Snapshot;
use cluster_rt::events::Kind;
use cluster_rt::events::Record;
use cluster_rt::events::boot_ms;

use super::families::*;
use super::samples::Samples;

const FENCE_KINDS: [(Kind, &str); 4] = [
    (Kind::FenceAttempt, "attempt"),
    (Kind::FenceMethodFailed, "method_failed"),
    (Kind::FenceFailed, "failed"),
    (Kind::Fenced, "fenced"),
];

/// Counts since the oldest event that the daemons still had at the first scrape.
#[derive(Debug, Default)]
pub struct Totals {
    fence_events: [u64; FENCE_KINDS.len()],
    /// When each node last became a victim, in milliseconds since boot.
    accused_at: BTreeMap<u32, u64>,
    recoveries: BTreeMap<String, Recoveries>,
}

#[derive(Debug, Default)]
struct Recoveries {
    count: u64,
    started_at: Option<u64>,
    took_ms: Option<u64>,
}

impl Totals {
    /// Adds new events, and forgets the lockspaces that this node has left.
    pub fn update(&mut self, records: impl Iterator<Item = Record>, snapshot: &Snapshot) {
        for Record { boot_ms, event, .. } in records {
            if let Some(index) = FENCE_KINDS.iter().position(|it| it.0 == event.kind) {
                self.fence_events[index] += 1;
            }
            match (event.kind, event.node, event.lockspace) {
                (Kind::FenceRequired, Some(node), _) => {
                    self.accused_at.insert(node.id, boot_ms);
                }
                (Kind::Fenced, Some(node), _) => {
                    self.accused_at.remove(&node.id);
                }
                (Kind::RecoveryStarted, _, Some(name)) => {
                    let it = self.recoveries.entry(name).or_default();
                    (it.count, it.started_at) = (it.count + 1, Some(boot_ms));
                }
                (Kind::RecoveryDone, _, Some(name)) => {
                    let it = self.recoveries.entry(name).or_default();
                    it.took_ms = it.started_at.take().map(|at| boot_ms.saturating_sub(at));
                }
                _ => {}
            }
        }
        if let Ok(dlm) = &snapshot.dlm_controld {
            let exists = |name: &str| dlm.lockspaces.iter().any(|it| it.name == name);
            self.recoveries.retain(|name, _| exists(name));
        }
    }

    pub(super) fn report(&self, out: &mut Samples, snapshot: &Snapshot) {
        for ((_, name), count) in FENCE_KINDS.iter().zip(self.fence_events) {
            out.set(FENCE_EVENTS, &[name], count);
        }
        for victim in snapshot.fenced.iter().flat_map(|it| it.victims()) {
            let since = self.accused_at.get(&victim.node.0);
            let age = since.map(|at| boot_ms().saturating_sub(*at));
            out.set_ms(FENCE_VICTIM_AGE_SECONDS, &[&victim.name], age);
        }
        for lockspace in snapshot.dlm_controld.iter().flat_map(|it| &it.lockspaces) {
            let (name, known) = (&[&*lockspace.name], self.recoveries.get(&lockspace.name));
            out.set(DLM_RECOVERIES, name, known.map_or(0, |it| it.count));
            out.set_ms(
                DLM_LAST_RECOVERY_SECONDS,
                name,
                known.and_then(|it| it.took_ms),
            );
        }
    }
}
