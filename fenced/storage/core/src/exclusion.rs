// SPDX-License-Identifier: GPL-2.0-only
//! One attempt to fence a victim by reservation, and the conditions for its success.

use std::collections::BTreeMap;

use cmand_view::Instant;
use cmand_view::NodeId;

use crate::COMMAND_MS;
use crate::DISPATCH_MS;
use crate::Scheme;
use crate::announcer::DELIVERY_MS;
use crate::context::Context;
use crate::disk::LunId;
use crate::io::Outbox;
use crate::lun::Lun;
use crate::obstacle;
use crate::obstacle::Obstacle;
use crate::obstacle::refuse;
use crate::obstacle::wait;
use crate::report::LunClaim;

/// The longest time from a node's report to the arrival of the registration that it permits: the
/// delivery of the report, the way to the kernel, and the command itself.
pub(crate) const REGISTRATION_MS: u64 = DELIVERY_MS + DISPATCH_MS + COMMAND_MS as u64;

#[derive(Debug)]
pub(crate) struct Exclusion {
    pub(crate) victim: NodeId,
    pub(crate) deadline: Instant,
    /// The victim can no longer register, and all earlier reads have been discarded.
    is_reading: bool,
}

impl Exclusion {
    pub(crate) fn new(victim: NodeId, deadline: Instant) -> Self {
        Self {
            victim,
            deadline,
            is_reading: false,
        }
    }

    /// Checks that no registration of the victim can still reach a LUN that it uses.
    ///
    /// For example, n3 announces a registration, sends it, and is cut off. The survivors remove its
    /// key, and read that it has none. If the registration arrived after that, n3 could write
    /// again.
    fn check_quiet(&self, cx: &Context) -> Result<(), Obstacle> {
        let has_arrived = |announced_at| cx.now.since(announced_at) >= REGISTRATION_MS;
        let Some(victim) = cx.peers.get(self.victim) else {
            // No running daemon has the victim's last report, so that is older than this one's
            // join.
            if cx.peers.joined_at().is_some_and(has_arrived) {
                return Ok(());
            }
            return wait("fenced has only just joined the domain");
        };
        for (id, entry) in &victim.report {
            if entry.claim.registering && entry.claim.in_use && !has_arrived(victim.heard_at) {
                return wait(format!(
                    "the node failed while it registered with LUN {id}, and that command may \
                     still arrive"
                ));
            }
        }
        Ok(())
    }

    /// Begins the reads that count, once the victim is quiet.
    pub(crate) fn prepare(
        &mut self,
        cx: &Context,
        luns: &mut BTreeMap<LunId, Lun>,
        out: &mut Outbox,
    ) {
        if !self.is_reading && self.check_quiet(cx).is_ok() {
            self.is_reading = true;
            for lun in luns.values_mut() {
                lun.invalidate(out);
            }
        }
    }

    pub(crate) fn check(
        &self,
        cx: &Context,
        scheme: &Scheme,
        luns: &BTreeMap<LunId, Lun>,
    ) -> Result<(), Obstacle> {
        if !self.is_reading {
            self.check_quiet(cx)?;
        }
        debug_assert!(self.is_reading, "invariant 3");
        let has_report = cx.peers.report(self.victim).is_some();
        // Without a report, the victim may use whatever is in the set.
        let may_be_victims = |node, claim: &LunClaim| {
            if has_report {
                node == self.victim
            } else {
                !claim.proposed
            }
        };
        if let Some(text) = unreachable_luns(cx, luns, may_be_victims).pop() {
            return refuse(text);
        }
        for (id, lun) in luns {
            let entry = cx.peers.entry(self.victim, id);
            if entry.is_some_and(|entry| entry.claim.in_use) {
                lun.check_in_set(cx)?;
            }
        }
        check_any_lun(cx, luns)?;
        let required = luns.values().filter(|lun| lun.is_required(cx));
        obstacle::all(required.map(|lun| lun.check_excludes(cx, scheme, self.victim)))
    }
}

/// One message for each LUN that another node uses under a selected claim, and this node lacks.
pub(crate) fn unreachable_luns(
    cx: &Context,
    luns: &BTreeMap<LunId, Lun>,
    is_selected: impl Fn(NodeId, &LunClaim) -> bool,
) -> Vec<String> {
    let mut users = BTreeMap::new();
    for (node, peer) in cx.peers.iter().filter(|(node, _)| *node != cx.node) {
        for (id, entry) in &peer.report {
            if entry.claim.in_use && is_selected(node, &entry.claim) && !luns.contains_key(id) {
                users.insert(id, node);
            }
        }
    }
    let text = |(id, node)| format!("this node has no path to LUN {id}, which node {node} uses");
    users.into_iter().map(text).collect()
}

/// A fencing that covers no LUN would prove nothing.
pub(crate) fn check_any_lun(cx: &Context, luns: &BTreeMap<LunId, Lun>) -> Result<(), Obstacle> {
    if luns.values().any(|lun| lun.is_required(cx)) {
        return Ok(());
    }
    refuse("no LUN is known; list one in the fence device's option \"devices\"")
}
