// SPDX-License-Identifier: GPL-2.0-only
//! Chooses the node that is spared in a tie: the one with more lockspaces in use, as more work
//! hangs on it, and of two with the same number the one that the configuration names. Their votes
//! are the same. cmand's preference for a node that runs groupd goes before both.
//!
//! In a tie nobody can be asked. So each daemon says in the group how many lockspaces its node
//! uses, and both go by what was agreed on last. A change that only one of them has heard when the
//! links fail may have both take the same turns: that can cost both their power, and never
//! exclusion.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use super::config::Config;
use super::effect::Effect;
use crate::GroupView;
use crate::NodeId;
use crate::wire::Message;

#[derive(Debug, Default)]
pub(super) struct Lockspaces {
    /// As delivered.
    counts: BTreeMap<NodeId, u32>,
    /// As the local clients report it.
    own: u32,
}

impl Lockspaces {
    pub(super) fn set_own(&mut self, lockspaces: u32, is_member: bool, fx: &mut Vec<Effect>) {
        if std::mem::replace(&mut self.own, lockspaces) != lockspaces && is_member {
            fx.push(Effect::Send(Message::Uses { lockspaces }));
        }
    }

    /// Repeats this node's count for joining daemons; 0 needs no message.
    pub(super) fn handle_group(&mut self, group: &GroupView, fx: &mut Vec<Effect>) {
        let stays = |node: &NodeId| group.members.contains(node) && !group.joined.contains(node);
        self.counts.retain(|node, _| stays(node));
        let lockspaces = self.own;
        if lockspaces > 0 && !group.joined.is_empty() {
            fx.push(Effect::Send(Message::Uses { lockspaces }));
        }
    }

    pub(super) fn note(&mut self, node: NodeId, count: u32) {
        self.counts.insert(node, count);
    }

    /// Whether the other node goes first in a tie.
    pub(super) fn yields_to(&self, config: &Config, other: NodeId) -> bool {
        let of = |node: NodeId| self.counts.get(&node).copied().unwrap_or(0);
        match of(config.node).cmp(&of(other)) {
            Ordering::Less => true,
            Ordering::Equal => config.yields_to.contains(&other),
            Ordering::Greater => false,
        }
    }
}
