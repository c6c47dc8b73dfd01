// SPDX-License-Identifier: GPL-2.0-only
//! The lockspace counts for a tie with a node of a release before 0.4.0, which expects them in the
//! group's messages. Between later releases, cmand counts the lockspaces.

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
