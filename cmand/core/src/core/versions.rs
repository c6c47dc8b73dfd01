// SPDX-License-Identifier: GPL-2.0-only
//! Nodes of different releases in one cluster.
//!
//! Each heartbeat announces the highest protocol that its sender supports. A view uses the lowest
//! protocol of its members, and a message, group operation or table is used only if that protocol
//! includes it. Fields that need no agreement go at the end of the heartbeat, where a receiver
//! ignores those that it does not know.
//!
//! The heartbeat also reports whether the node runs the in-tree module although its configuration
//! expects Conclave's, for example after a kernel update. Every node shows that in its status.

use super::Core;
use super::troubles::Trouble;
use crate::Instant;
use crate::Member;

/// The highest protocol that this build knows. Protocol 2 has the message `Run`. Protocol 3 has the
/// health report in heartbeats, and the rules of `contest.rs` and `storage.rs`.
pub const PROTOCOL: u16 = 3 + cfg!(feature = "next-release") as u16;

/// What this build adds to its heartbeats after the health report.
pub(super) const LATER_FIELDS: &[u8] = if cfg!(feature = "next-release") {
    b"next"
} else {
    b""
};

impl Core {
    /// Says whether the kernel's own lock manager is loaded although the file names ours.
    pub fn report_module(&mut self, is_lacking: bool) {
        self.lacks_module = is_lacking;
    }

    /// The highest protocol that all members know. A member that was not heard yet has the first.
    pub(super) fn protocol(&self) -> u16 {
        let members = self.view.iter().flat_map(|view| &view.value.members);
        self.protocol_of(members)
    }

    /// The same for the members of any view.
    pub(super) fn protocol_of<'a>(&self, members: impl Iterator<Item = &'a (Member, bool)>) -> u16 {
        let known = members.filter_map(|(member, _)| {
            let remote = self.peers.get(&member.node)?.known(member.incarnation);
            let beat = remote.and_then(|remote| remote.beat.as_ref());
            Some(beat.map_or(1, |beat| beat.protocol))
        });
        known.fold(self.own_protocol, u16::min)
    }

    /// Keeps the protocol with the view, so that no packet has to look at all members.
    pub(super) fn note_protocol(&mut self) {
        let protocol = self.protocol();
        if let Some(view) = &mut self.view {
            view.protocol = protocol;
        }
    }

    pub(super) fn lacking_modules(&self, now: Instant) -> impl Iterator<Item = (Trouble, String)> {
        let others = self.peers.iter().filter_map(move |(node, peer)| {
            let (_, beat) = peer.heard(now, self.config.detection_ms)?;
            beat.lacks_module.then_some(*node)
        });
        let own = self.lacks_module.then_some(self.config.node);
        own.into_iter().chain(others).map(|node| {
            let name = self.config.name(node);
            let text = format!(
                "{name} runs the in-tree dlm.ko, so nodes with Conclave's module reject its DLM \
                 traffic: install Conclave's module for the kernel of {name} and reboot it. To \
                 keep the in-tree module, without authentication, stop the cluster and set wire = \
                 \"in-tree\" for that node"
            );
            (Trouble::Module(node), text)
        })
    }
}
