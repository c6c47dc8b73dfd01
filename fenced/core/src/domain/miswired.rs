// SPDX-License-Identifier: GPL-2.0-only
//! Power methods that switch the wrong node.
//!
//! A method that reports a false success is repeated, because its device may work the next time.
//! If another member has also failed since the victim was accused, the method has probably reset
//! that one. It is then suspended until the victim is cleared or the configuration changes.
//!
//! This is not replicated state, because earlier releases lack it. Instead each daemon repeats its
//! suspensions when another one joins, ahead of the snapshot without which that cannot fence.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use super::effect::Effect;
use super::membership::Membership;
use crate::Instant;
use crate::NodeId;
use crate::View;
use crate::wire::Message;

/// How long a lost quorum suspends a method: enough for a server to boot and restore it. After that
/// the missing node is down anyway, and quorum may need the victim's reset.
pub(super) const REBOOT_MS: u64 = 300_000;

#[derive(Debug, Default)]
struct Evidence {
    /// The methods whose success the victim has refuted.
    refuted: BTreeSet<u32>,
    has_casualty: bool,
    refuted_at: Option<Instant>,
}

#[derive(Debug, Default)]
pub(super) struct Miswired(BTreeMap<NodeId, Evidence>);

impl Miswired {
    pub(super) fn note_accused(&mut self, node: NodeId) {
        self.0.entry(node).or_default();
    }

    pub(super) fn note_refuted(
        &mut self,
        now: Instant,
        node: NodeId,
        method: u32,
        fx: &mut Vec<Effect>,
    ) {
        let evidence = self.0.entry(node).or_default();
        evidence.refuted_at = Some(now);
        if evidence.refuted.insert(method) {
            self.announce(fx);
        }
    }

    /// Handles a view before it is applied to the replica. A node that counts as fenced keeps its
    /// evidence until it has rebooted, because that result may yet be refuted.
    pub(super) fn note_view(&mut self, group: &Membership, view: &View, fx: &mut Vec<Effect>) {
        let replica = group.replica();
        for it in view
            .members
            .iter()
            .filter(|it| view.joined.contains(&it.node))
        {
            if !replica.is_victim(it.node) && !replica.has_ended(it.node, it.boot) {
                self.forget(it.node);
            }
        }
        if view.failed().any(|it| !self.0.contains_key(&it.node)) {
            self.0.values_mut().for_each(|it| it.has_casualty = true);
            self.announce(fx);
        }
    }

    pub(super) fn note_announced(&mut self, node: NodeId, methods: BTreeSet<u32>) {
        let evidence = self.0.entry(node).or_default();
        evidence.refuted.extend(methods);
        evidence.has_casualty = true;
    }

    pub(super) fn announce(&self, fx: &mut Vec<Effect>) {
        for (&node, it) in &self.0 {
            if it.has_casualty && !it.refuted.is_empty() {
                let (why, suspended) = (String::new(), it.refuted.clone());
                fx.push(Effect::Send(Message::End {
                    node,
                    run: 0,
                    why,
                    suspended,
                }));
            }
        }
    }

    pub(super) fn forget(&mut self, node: NodeId) {
        self.0.remove(&node);
    }

    /// `lacks_member`: a third node may have failed, which no view can report without quorum.
    pub(super) fn is_suspended(
        &self,
        now: Instant,
        node: NodeId,
        method: u32,
        lacks_member: bool,
    ) -> bool {
        let may_return = |at| lacks_member && now.since(at) < REBOOT_MS;
        let evidence = self.0.get(&node);
        evidence.is_some_and(|it| {
            it.refuted.contains(&method)
                && (it.has_casualty || it.refuted_at.is_some_and(may_return))
        })
    }
}
