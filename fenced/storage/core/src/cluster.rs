// SPDX-License-Identifier: GPL-2.0-only
//! What the storage logic needs to know of the fence domain.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use cmand_view::BootId;
use cmand_view::NodeId;

use crate::keys::NODE_MASK;

/// The fence domain at the current point of the total order.
#[derive(Debug, Clone, Default)]
pub struct Cluster {
    /// The members of the cluster view.
    pub members: BTreeMap<NodeId, BootId>,
    /// The victims, each with its boot if that is known.
    pub victims: BTreeMap<NodeId, Option<BootId>>,
    /// The nodes whose last fencing left them running, and that have not returned, likewise.
    pub cut_off: BTreeMap<NodeId, Option<BootId>>,
    /// This node is quorate, and has the domain's state.
    pub is_quorate: bool,
    /// It is also known not to be a victim.
    pub is_sound: bool,
}

impl Cluster {
    /// Whether a node is fabric-fenced, and is not a member in a later boot.
    pub(crate) fn is_fenced(&self, node: NodeId) -> bool {
        let Some(fenced_boot) = self.cut_off.get(&node) else {
            return false;
        };
        let member_boot = self.members.get(&node);
        member_boot.is_none() || member_boot == fenced_boot.as_ref()
    }

    /// Whether a member has this id, or one that a derived key abbreviates to it.
    pub(crate) fn has_member_with_key_of(&self, node: NodeId) -> bool {
        let mut members = self.members.keys();
        members.any(|member| *member == node || member.0 & NODE_MASK == node.0)
    }

    /// The members whose writes must not fail.
    pub(crate) fn survivors(&self) -> BTreeSet<NodeId> {
        let members = self.members.keys().copied();
        members
            .filter(|node| !self.victims.contains_key(node) && !self.is_fenced(*node))
            .collect()
    }

    /// Whether this boot is that of a member, or may be that of a victim.
    pub(crate) fn is_current(&self, node: NodeId, boot: BootId) -> bool {
        let may_be_victim = self
            .victims
            .get(&node)
            .is_some_and(|known| known.is_none_or(|known| known == boot));
        self.members.get(&node) == Some(&boot) || may_be_victim
    }
}
