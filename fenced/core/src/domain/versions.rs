// SPDX-License-Identifier: GPL-2.0-only
//! The protocol of a domain whose daemons are of different releases: the highest that all members
//! know. The rules are at the head of [`crate::wire`].
//!
//! A member that has said nothing since the last daemon joined may be of the first release. So the
//! protocol falls to the first at each join, for all members at the same place in the group's
//! order, and rises with the last [`Message::Knows`].

use super::Domain;
use super::Effect;
use crate::GroupView;
use crate::NodeId;
use crate::wire::FIRST_PROTOCOL;
use crate::wire::Message;

impl Domain {
    /// The highest protocol that all members know.
    #[must_use]
    pub fn protocol(&self) -> u32 {
        let known = |node| self.protocols.get(node).copied().unwrap_or(FIRST_PROTOCOL);
        let lowest = self.members().iter().map(known).min();
        lowest.unwrap_or(FIRST_PROTOCOL)
    }

    /// A joiner has not heard what was said before, so all members say their protocols anew.
    pub(super) fn say_protocol(&mut self, group: &GroupView, fx: &mut Vec<Effect>) {
        if group.joined.is_empty() {
            return;
        }
        self.protocols.clear();
        let protocol = self.own_protocol;
        if protocol > FIRST_PROTOCOL && group.members.contains(&self.config.node) {
            fx.push(Effect::Send(Message::Knows { protocol }));
        }
    }

    pub(super) fn note_protocol(&mut self, node: NodeId, protocol: u32) {
        self.protocols.insert(node, protocol.max(FIRST_PROTOCOL));
    }
}
