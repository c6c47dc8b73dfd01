// SPDX-License-Identifier: GPL-2.0-only
//! The LUNs to which this node has been allowed to write, and its loss of them.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use cmand_view::Instant;

use crate::Output;
use crate::ROUND_MS;
use crate::Scheme;
use crate::context::Context;
use crate::disk::LunId;
use crate::io::Outbox;
use crate::lun::Lun;

#[derive(Debug, Default)]
pub(crate) struct Held {
    /// The used and listed LUNs that have become usable in this boot.
    luns: BTreeSet<LunId>,
    /// The keys may have changed since the last [`Output::Save`].
    is_reconfigured: bool,
    /// At some time under this configuration, this daemon has held all LUNs that it wanted, and at
    /// least one.
    was_complete: bool,
    /// Since when this node is inquorate, and lacks its key on one of these LUNs.
    locked_out_at: Option<Instant>,
    /// [`Output::Fenced`] has been reported.
    is_fenced: bool,
}

impl Held {
    pub(crate) fn new(luns: BTreeSet<LunId>) -> Self {
        Self {
            luns,
            ..Self::default()
        }
    }

    pub(crate) fn contains(&self, id: &LunId) -> bool {
        self.luns.contains(id)
    }

    pub(crate) fn was_complete(&self) -> bool {
        self.was_complete
    }

    pub(crate) fn reconfigure(&mut self) {
        self.is_reconfigured = true;
        self.was_complete = false;
    }

    /// Adds the LUNs that have become usable, and drops those that are no longer wanted. Call this
    /// only while the domain has this node's claims. `knows_all`: no lookup of a volume group runs.
    pub(crate) fn update(
        &mut self,
        cx: &Context,
        scheme: &Scheme,
        luns: &BTreeMap<LunId, Lun>,
        knows_all: bool,
        out: &mut Outbox,
    ) {
        let is_usable = |id: &LunId| luns[id].check_usable(cx, scheme).is_ok();
        let wanted = luns.iter().filter(|(_, lun)| lun.is_wanted());
        let wanted: Vec<&LunId> = wanted.map(|(id, _)| id).collect();
        let held = wanted
            .iter()
            .filter(|id| self.contains(id) || is_usable(id));
        let held: BTreeSet<LunId> = held.map(|id| (*id).clone()).collect();
        self.was_complete |= knows_all && !held.is_empty() && held.len() == wanted.len();
        let has_new_keys = self.is_reconfigured && held.iter().all(is_usable);
        if has_new_keys {
            self.is_reconfigured = false;
        }
        if has_new_keys || held != self.luns {
            out.push(Output::Save(held.clone()));
            self.luns = held;
        }
    }

    /// A partitioned node learns of its fencing only from the disks. It waits for a round, because
    /// a daemon that has just started does not know yet that it is quorate.
    pub(crate) fn detect_fencing(
        &mut self,
        cx: &Context,
        scheme: &Scheme,
        luns: &BTreeMap<LunId, Lun>,
        out: &mut Outbox,
    ) {
        let mut held = self.luns.iter().filter_map(|id| luns.get(id));
        let is_locked_out =
            !cx.cluster.is_quorate && held.any(|lun| lun.locks_out(scheme, cx.node));
        if is_locked_out {
            self.locked_out_at.get_or_insert(cx.now);
        } else {
            self.locked_out_at = None;
        }
        let disks_show_it = self
            .locked_out_at
            .is_some_and(|since| cx.now.since(since) >= ROUND_MS);
        let domain_shows_it =
            cx.cluster.members.contains_key(&cx.node) && cx.cluster.is_fenced(cx.node);
        let is_fenced = disks_show_it || domain_shows_it;
        if is_fenced && !self.is_fenced {
            out.push(Output::Fenced);
        }
        self.is_fenced = is_fenced;
    }
}
