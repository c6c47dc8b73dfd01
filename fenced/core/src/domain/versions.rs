// SPDX-License-Identifier: GPL-2.0-only
//! The protocol of a domain whose daemons are of different releases: the highest that all members
//! know. The rules are at the head of [`crate::wire`].
//!
//! A member that has said nothing since the last daemon joined may be of the first release. So the
//! protocol falls to the first at each join, for all members at the same place in the group's
//! order, and rises with the last [`Message::Knows`].

use std::collections::BTreeMap;

use super::effect::Effect;
use crate::GroupView;
use crate::NodeId;
use crate::wire::FIRST_PROTOCOL;
use crate::wire::Message;
use crate::wire::PROTOCOL;

#[derive(Debug)]
pub(super) struct Protocols {
    /// As announced since the last join.
    highest: BTreeMap<NodeId, u32>,
    pub(super) own: u32,
}

impl Protocols {
    pub(super) fn new() -> Self {
        Self {
            highest: BTreeMap::new(),
            own: PROTOCOL,
        }
    }

    pub(super) fn common(&self, members: &[NodeId]) -> u32 {
        let of = |node| self.highest.get(node).copied().unwrap_or(FIRST_PROTOCOL);
        members.iter().map(of).min().unwrap_or(FIRST_PROTOCOL)
    }

    /// A joining daemon has missed the announcements, so all members repeat them.
    pub(super) fn handle_group(&mut self, me: NodeId, group: &GroupView, fx: &mut Vec<Effect>) {
        if group.joined.is_empty() {
            return;
        }
        self.highest.clear();
        if self.own > FIRST_PROTOCOL && group.members.contains(&me) {
            fx.push(Effect::Send(Message::Knows { protocol: self.own }));
        }
    }

    pub(super) fn note(&mut self, node: NodeId, protocol: u32) {
        self.highest.insert(node, protocol.max(FIRST_PROTOCOL));
    }
}
