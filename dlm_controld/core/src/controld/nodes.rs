// SPDX-License-Identifier: GPL-2.0-only
//! Keeps the kernel's node entries in step with the lockspaces; [`crate::in_tree`] has the rules.

use std::collections::BTreeSet;

use crate::Instant;
use crate::NodeId;
use crate::View;
use crate::effect::Effect;
use crate::fencing::Cause;
use crate::in_tree::Module;
use crate::lockspace::Failure;

use super::Controld;
use super::stop;

impl Controld {
    /// Gives the kernel the members of a new view. The views of the groups follow later, so the
    /// lockspaces that lose a member are stopped here, while its entry still exists.
    pub(super) fn set_nodes(&mut self, view: &View, fx: &mut Vec<Effect>) {
        if let (Module::InTree { .. }, Some(before)) = (self.config.module, &self.view) {
            let incarnation = |node| view.member(node).map(|member| member.incarnation);
            let gone = before.members.iter();
            for gone in gone.filter(|one| incarnation(one.node) != Some(one.incarnation)) {
                for (name, lockspace) in &mut self.lockspaces {
                    lockspace.entries.remove(gone.node);
                    if lockspace.has_member(gone.node) {
                        lockspace.outdated = true;
                        let stays = !lockspace.is_unwanted();
                        stop(name, lockspace, stays, fx);
                    }
                }
            }
        }
        let members = view.members.clone();
        fx.push(Effect::SetNodes { members });
    }

    /// Treats a member that withdrew from a lockspace as failed, and has it fenced.
    pub(super) fn fence_withdrawn(&mut self, now: Instant, name: &str, node: NodeId) {
        if let Some(lockspace) = self.lockspaces.get_mut(name) {
            let (cause, fenced) = (Cause::Daemon, false);
            lockspace.failures.insert(node, Failure { cause, fenced });
            // At once: the other members may have kernels that need no fencing.
            self.fencing.accuse_withdrawn(now, node, self.view.as_ref());
        }
    }

    /// Replaces the entries of failed members that stay in the view, for example after
    /// `fence_tool ack`. That waits until no lockspace has such a node as a member.
    pub(super) fn renew_nodes(&mut self, fx: &mut Vec<Effect>) {
        let all = self.lockspaces.values();
        let failed = all.flat_map(|lockspace| lockspace.entries.failed());
        for node in failed.copied().collect::<BTreeSet<NodeId>>() {
            let is_used = self.lockspaces.values().any(|one| one.has_member(node));
            if is_used || self.fencing.is_accused(node) {
                continue;
            }
            for lockspace in self.lockspaces.values_mut() {
                lockspace.entries.remove(node);
            }
            fx.push(Effect::RenewNode { node });
        }
    }
}
