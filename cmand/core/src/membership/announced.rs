// SPDX-License-Identifier: GPL-2.0-only
//! What has been reported to the daemon, so that only changes are reported.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use crate::Effect;
use crate::Event;
use crate::Incarnation;
use crate::Instant;
use crate::NodeId;
use crate::env::Env;
use crate::env::Output;
use crate::event::BootstrapBlocker;

#[derive(Debug, Default)]
pub(super) struct Announced {
    /// The other members that are up.
    peers: BTreeMap<NodeId, Incarnation>,
    /// Whether this node is quorate in the current view, and since when.
    quorum: Option<(bool, Instant)>,
    may_lock: bool,
    /// The last [`Effect::Late`].
    late: Vec<NodeId>,
    blocker: Option<BootstrapBlocker>,
}

impl Announced {
    pub(super) fn successor(&mut self) -> Self {
        Self {
            blocker: self.blocker.take(),
            late: std::mem::take(&mut self.late),
            ..Self::default()
        }
    }

    pub(super) fn set_peers(&mut self, new: BTreeMap<NodeId, Incarnation>, out: &mut Output) {
        let old = &self.peers;
        let nodes = old.keys().chain(new.keys());
        for &node in BTreeSet::from_iter(nodes.filter(|node| old.get(node) != new.get(node))) {
            // One packet can bring both a new incarnation and the view that includes it.
            for (peers, up) in [(old, false), (&new, true)] {
                if let Some(&incarnation) = peers.get(&node) {
                    out.push(Effect::Peer {
                        node,
                        incarnation,
                        up,
                    });
                }
            }
        }
        self.peers = new;
    }

    pub(super) fn set_late(&mut self, late: Vec<NodeId>, out: &mut Output) {
        if late != self.late {
            self.late.clone_from(&late);
            out.push(Effect::Late(late));
        }
    }

    /// Returns whether the quorum state has to be reported.
    pub(super) fn set_quorum(&mut self, now: Instant, quorate: bool, may_lock: bool) -> bool {
        let has_changed = self.quorum.is_none_or(|(old, _)| old != quorate);
        if has_changed {
            self.quorum = Some((quorate, now));
        }
        std::mem::replace(&mut self.may_lock, may_lock) != may_lock || has_changed
    }

    pub(super) fn forget_quorum(&mut self) {
        self.quorum = None;
    }

    /// Whether this node has been quorate in its view for a detection time.
    pub(super) fn has_stable_quorum(&self, env: Env) -> bool {
        matches!(self.quorum, Some((true, since)) if !env.is_recent(since))
    }

    pub(super) fn set_blocker(&mut self, new: Option<BootstrapBlocker>, out: &mut Output) {
        if let Some(cause) = new.clone().filter(|_| new != self.blocker) {
            out.report(Event::BootstrapBlocked { cause });
        }
        self.blocker = new;
    }
}
