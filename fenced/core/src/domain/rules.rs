// SPDX-License-Identifier: GPL-2.0-only
//! Assertions of the rules at the top of the crate: before this daemon says or starts something,
//! and after it has heard of it.
//!
//! A failed assertion ends the daemon. So each one is about this daemon's own state, and holds
//! whatever a message, a view or a saved state says.

use super::Agent;
use super::Domain;
use crate::Instant;
use crate::NodeId;
use crate::View;

impl Domain {
    /// Rule 1, after a view was applied.
    pub(super) fn assert_accounted(&self, view: &View) {
        for node in view.failed().filter(|gone| !gone.is_unseen()) {
            assert!(
                self.victims.contains_key(&node.node) || self.history.contains_key(&node.node),
                "a member that failed is a victim or has a record: {node:?}"
            );
        }
    }

    /// Rule 3: victims change, and are told to joiners, only where the group's order is applied.
    pub(super) fn assert_agreed(&self) {
        assert!(
            self.transfer.is_known(),
            "only a daemon that has the domain's state changes it or hands it on"
        );
    }

    /// Rule 4, after each input: no victim is overlooked when agents are scheduled.
    pub(super) fn assert_scheduled(&self) {
        assert_eq!(
            self.victims.len(),
            self.efforts.len(),
            "each victim has its time, and no other node has"
        );
    }

    /// Rules 4 and 6, before a run against a victim begins.
    pub(super) fn assert_may_run(&self, now: Instant, node: NodeId) {
        assert!(
            self.quorate && self.is_known(),
            "a run against a victim needs quorum and the domain's state"
        );
        assert_ne!(node, self.config.node, "no daemon fences its own node");
        assert!(
            !matches!(self.agents.get(&node), Some(Agent::Running { .. })),
            "a daemon has one run at a time against a victim"
        );
        assert!(
            self.claims
                .get(&node)
                .is_none_or(|claim| claim.until <= now),
            "no run begins while an announced one may go on"
        );
    }

    /// Rules 4 and 6, before an agent of a run starts: the run decides a tie, or it is the one that
    /// all daemons know.
    pub(super) fn assert_may_start(&self, node: NodeId, run: u64) {
        let claim = self.claims.get(&node);
        let is_announced = claim.is_some_and(|claim| claim.run.id == self.run_id(run));
        assert!(
            self.is_run_of_tie(node, run) || is_announced && node != self.config.node,
            "an agent starts in a tie, or after its announcement: node={node} run={run}"
        );
    }
}
