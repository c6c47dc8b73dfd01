// SPDX-License-Identifier: GPL-2.0-only
//! The next change that a LUN's reservations need.

use std::collections::BTreeSet;

use cmand_view::NodeId;

use super::Lun;
use crate::Key;
use crate::Scheme;
use crate::access::Abort;
use crate::context::Context;
use crate::disk::Command;
use crate::disk::Reservations;
use crate::disk::Type;

impl Lun {
    /// The most urgent change that a path can take now. `targets` are being fenced by this node.
    pub(super) fn next_change(
        &self,
        cx: &Context,
        scheme: &Scheme,
        targets: &BTreeSet<NodeId>,
    ) -> Option<Command> {
        let key = self.access.key()?;
        let state = self.access.fresh_state(cx.now)?;
        let is_distinct = self
            .check_distinct(cx, cx.node, &self.disk.initiators)
            .is_ok();
        if !cx.cluster.is_quorate || !self.may_join(scheme, state) || !is_distinct {
            return None;
        }
        let mut changes = Vec::new();
        match state.reserved {
            Some(kind) if !kind.is_shared() => return None,
            Some(kind) => {
                let removals = self.keys_to_remove(cx, scheme, targets).into_iter();
                changes.extend(removals.map(|other| Command::Preempt(key, other, kind)));
            }
            None if self.may_reserve(cx, scheme, state) => {
                changes.push(Command::Reserve(key, scheme.reservation_type()));
            }
            None => {}
        }
        if cx.is_sound() {
            changes.push(Command::Register(key));
        }
        changes
            .into_iter()
            .find(|change| self.access.can_send(*change))
    }

    /// Whether this node may add its key to these. The stock agents join any listed LUN, and a
    /// lockspace shows that default keys of `fence_scsi` are this cluster's.
    pub(super) fn may_join(&self, scheme: &Scheme, state: &Reservations) -> bool {
        let is_used = !self.disk.users.is_empty();
        let is_ours = |key: &Key| is_used && scheme.owner(*key).is_some();
        let joins_as_stock_agent = !scheme.is_native && self.disk.listed.is_some();
        scheme.has_joined(state) || state.keys.iter().all(is_ours) || joins_as_stock_agent
    }

    fn may_reserve(&self, cx: &Context, scheme: &Scheme, state: &Reservations) -> bool {
        // Otherwise a second reservation would hide that the target's ports have separate states.
        let paths_agree =
            self.access.unread_path(cx.now).is_none() && self.access.dissenting_path().is_none();
        paths_agree
            && self.access.abort() == Abort::Proved
            && self.access.is_registered(&self.disk)
            && self.unregistered_member(cx, scheme, state).is_none()
    }

    /// A member whose writes a new reservation would break. One that only reads the LUN counts too,
    /// because it may write LVM's metadata. A member whose fenced is down sends no report.
    pub(super) fn unregistered_member(
        &self,
        cx: &Context,
        scheme: &Scheme,
        state: &Reservations,
    ) -> Option<NodeId> {
        cx.other_survivors().find(|node| {
            let has_key = scheme.key_of(*node, state).is_some();
            let Some(report) = cx.peers.report(*node) else {
                return !has_key;
            };
            let Some(entry) = report.get(&self.id) else {
                return false;
            };
            let may_write = entry.claim.wanted || entry.claim.readable;
            may_write && !(entry.claim.registered && has_key)
        })
    }

    /// The keys on any path that must go, those of `targets` first.
    fn keys_to_remove(
        &self,
        cx: &Context,
        scheme: &Scheme,
        targets: &BTreeSet<NodeId>,
    ) -> Vec<Key> {
        let states = self.access.fresh_states();
        let keys: BTreeSet<Key> = states.flat_map(|(_, state)| &state.keys).copied().collect();
        let is_target = |key: &Key| {
            scheme
                .owner(*key)
                .is_some_and(|node| targets.contains(&node))
        };
        let (mut urgent, others): (Vec<Key>, Vec<Key>) = keys.into_iter().partition(is_target);
        urgent.extend(others.into_iter().filter(|key| {
            is_obsolete(cx, scheme, *key) || self.is_of_earlier_boot(cx, scheme, *key)
        }));
        urgent
    }

    /// Whether this node has left a key behind that it can remove now. Each boot that logs in with
    /// new session ids does, and a target has room for only so many.
    fn is_of_earlier_boot(&self, cx: &Context, scheme: &Scheme, key: Key) -> bool {
        let is_own = scheme.is_derived(key) && scheme.owner(key) == Some(cx.node);
        is_own
            && Some(key) != self.access.key()
            && !self.disk.keeps_old_keys
            && cx.is_sound()
            && self.access.is_registered(&self.disk)
    }

    /// Asserts invariants 1, 2, 4 and 5 for a change that is about to be sent.
    pub(super) fn assert_allowed(&self, cx: &Context, scheme: &Scheme, change: Command) {
        if !cfg!(debug_assertions) {
            return;
        }
        let state = self.access.fresh_state(cx.now);
        let state = state.expect("invariant 1: a change follows a read");
        if let Command::Register(_) = change {
            assert!(cx.is_sound() && self.is_in_set, "invariant 2");
        } else if let Command::Reserve(..) = change {
            assert_eq!(
                self.unregistered_member(cx, scheme, state),
                None,
                "invariant 4"
            );
        } else if let Command::Preempt(own, key, _) = change {
            let owner = scheme.owner(key).expect("invariant 5: a foreign key stays");
            let is_own_former_key = owner == cx.node && key != own;
            let is_survivor = cx.cluster.survivors().contains(&owner);
            assert!(!is_survivor || is_own_former_key, "invariant 5");
        }
    }
}

impl Scheme {
    /// The stock agents' type stays, so that those can take over again.
    fn reservation_type(&self) -> Type {
        if self.is_native {
            Type::ALL_REGISTRANTS
        } else {
            Type::REGISTRANTS_ONLY
        }
    }
}

/// Whether a key belongs to a node that is fenced, or that was removed from the configuration. A
/// fenced node's key can come back through multipathd or the target.
pub(super) fn is_obsolete(cx: &Context, scheme: &Scheme, key: Key) -> bool {
    let Some(owner) = scheme.owner(key) else {
        return false;
    };
    let is_fenced = owner != cx.node && cx.cluster.is_fenced(owner);
    // Any cluster may have a default key of `fence_scsi`.
    let is_surely_ours = scheme.is_derived(key) || scheme.owners.contains_key(&key);
    // This daemon may not have applied the configuration that adds a member yet.
    let is_removed = !scheme.nodes.contains(&owner) && !cx.cluster.has_member_with_key_of(owner);
    is_fenced || is_surely_ours && is_removed
}
