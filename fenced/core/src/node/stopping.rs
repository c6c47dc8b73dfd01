// SPDX-License-Identifier: GPL-2.0-only
//! The fabric-fenced nodes whose programs may still be running with their locks.
//!
//! Such a node cannot write to the shared disks, but it can reach anything else. `dlm_tool lock`
//! ends its command after a grace without quorum, and the survivors must wait for that. With a
//! detection time of 8 s and the default grace:
//!
//! | Time | Event |
//! | --- | --- |
//! | 0 s | The survivors install a view without n2, and fence it from the disks. |
//! | 1 s | n2 loses quorum, at the latest. With release 0.5.0, that can take 8 s. |
//! | 31 s | The grace ends, and the command gets SIGTERM. |
//! | 36 s | It gets SIGKILL. |
//! | 51 s | The survivors' programs get its locks. |

use std::collections::BTreeMap;

use cmand_view::PROGRAM_GRACE_MS;
use cmand_view::PROGRAM_KILL_MS;
use cmand_view::View;

use crate::Domain;
use crate::Instant;
use crate::NodeId;

#[derive(Debug, Default)]
pub(super) struct Stopping {
    /// When the programs of each node that has failed must have ended.
    until: BTreeMap<NodeId, Instant>,
}

impl Stopping {
    pub(super) fn note_view(&mut self, now: Instant, view: &View, detection_ms: u64) {
        let until = now.after(2 * detection_ms + PROGRAM_GRACE_MS + PROGRAM_KILL_MS);
        for member in view.failed().filter(|member| !member.is_unseen()) {
            self.until.insert(member.node, until);
        }
    }

    /// Those nodes. One that was fenced as a member is quorate until it is evicted, and one that
    /// has rejoined in a new boot runs nothing of the old one.
    pub(super) fn nodes(&mut self, now: Instant, domain: &Domain) -> Vec<NodeId> {
        self.until.retain(|_, until| now < *until);
        let boots = BTreeMap::from_iter(domain.boots());
        let mut nodes = Vec::new();
        for (node, record) in domain.history() {
            let may_run = match boots.get(&node) {
                Some(boot) => record.boot_id == Some(*boot),
                None => self.until.contains_key(&node),
            };
            if record.cut_off.is_some() && may_run {
                nodes.push(node);
            }
        }
        nodes
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        self.until.values().copied().min()
    }
}
