// SPDX-License-Identifier: GPL-2.0-only
//! One attempt to fence a victim by reservation, and the conditions for its success.

use std::collections::BTreeMap;

use cmand_view::Instant;
use cmand_view::NodeId;

use crate::COMMAND_MS;
use crate::Scheme;
use crate::announcer::DELIVERY_MS;
use crate::disk::LunId;
use crate::io::Outbox;
use crate::lun;
use crate::lun::Context;
use crate::lun::Lun;
use crate::lun::Obstacle;
use crate::lun::refuse;
use crate::lun::wait;

/// The time for a registration to arrive whose announcement no running daemon has received.
const UNHEARD_MS: u64 = DELIVERY_MS + COMMAND_MS as u64;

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
    fn check_quiet(&self, cx: &Context) -> Result<(), Obstacle> {
        let Some(report) = cx.peers.report(self.victim) else {
            let is_over = cx
                .peers
                .joined_at()
                .is_some_and(|at| cx.now.since(at) >= UNHEARD_MS);
            return if is_over {
                Ok(())
            } else {
                wait("fenced has only just joined the domain")
            };
        };
        match report
            .iter()
            .find(|(_, it)| it.claim.registering && it.claim.in_use)
        {
            Some((id, _)) => wait(format!(
                "the node failed while it registered with LUN {id}, and that command may still \
                 arrive; reset the node"
            )),
            None => Ok(()),
        }
    }

    pub(crate) fn prepare(
        &mut self,
        cx: &Context,
        luns: &mut BTreeMap<LunId, Lun>,
        out: &mut Outbox,
    ) {
        if !self.is_reading && self.check_quiet(cx).is_ok() {
            self.is_reading = true;
            luns.values_mut().for_each(|lun| lun.invalidate(out));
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
        // Without a report, the victim may use whatever the others use.
        let is_known = cx.peers.report(self.victim).is_some();
        if let Some(text) = out_of_reach(cx, luns, |it| !is_known || it == self.victim).pop() {
            return refuse(text);
        }
        let required = luns.values().filter(|it| it.is_required(cx));
        lun::all(required.map(|it| it.check_excludes(cx, scheme, self.victim)))
    }
}

/// Why this node could not fence the selected nodes, whatever state its own LUNs are in.
pub(crate) fn out_of_reach(
    cx: &Context,
    luns: &BTreeMap<LunId, Lun>,
    is_selected: impl Fn(NodeId) -> bool,
) -> Vec<String> {
    let mut missing = BTreeMap::new();
    for (node, peer) in cx
        .peers
        .iter()
        .filter(|it| it.0 != cx.node && is_selected(it.0))
    {
        let used = peer
            .report
            .iter()
            .filter(|(id, it)| it.claim.in_use && !luns.contains_key(*id));
        missing.extend(used.map(|(id, _)| (id, node)));
    }
    if missing.is_empty() && !luns.values().any(|it| it.is_required(cx)) {
        return vec![
            "no LUN is known; list one in the fence device's option \"devices\"".to_owned(),
        ];
    }
    let text = |(id, node)| format!("this node has no path to LUN {id}, which node {node} uses");
    missing.into_iter().map(text).collect()
}
