// SPDX-License-Identifier: GPL-2.0-only
//! Chooses the node that is spared in a tie: the one with more lockspaces in use, as more work
//! hangs on it, and of two with the same number the one that the configuration names. Their votes
//! are the same.
//!
//! In a tie nobody can be asked. So each daemon says in the group how many lockspaces its node
//! uses, and both go by what was agreed on last. A change that only one of them has heard when the
//! links fail may have both take the same turns: that can cost both their power, and never
//! exclusion.

use super::Domain;
use super::Effect;
use crate::NodeId;
use crate::wire::Message;

impl Domain {
    /// This node uses so many lockspaces now.
    pub fn use_lockspaces(&mut self, count: u32, fx: &mut Vec<Effect>) {
        if std::mem::replace(&mut self.own_lockspaces, count) != count
            && self.members().contains(&self.config.node)
        {
            fx.push(Effect::Send(Message::Uses { lockspaces: count }));
        }
    }

    /// Tells joiners how many lockspaces this node uses; a count of 0 needs no message.
    pub(super) fn say_lockspaces(&self, fx: &mut Vec<Effect>) {
        let lockspaces = self.own_lockspaces;
        if lockspaces > 0 {
            fx.push(Effect::Send(Message::Uses { lockspaces }));
        }
    }

    pub(super) fn note_lockspaces(&mut self, node: NodeId, count: u32) {
        self.lockspaces.insert(node, count);
    }

    /// Whether this node lets the other one go first in a tie.
    pub(super) fn yields_to(&self, other: NodeId) -> bool {
        let of = |node: &NodeId| self.lockspaces.get(node).copied().unwrap_or(0);
        match of(&self.config.node).cmp(&of(&other)) {
            std::cmp::Ordering::Less => true,
            std::cmp::Ordering::Equal => self.config.yields_to.contains(&other),
            std::cmp::Ordering::Greater => false,
        }
    }
}
