// SPDX-License-Identifier: GPL-2.0-only
//! What nodes send each other for a wait report. The encoding is JSON, so a later release can add
//! fields that have defaults.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::collections::BTreeSet;

use dlm_controld_client::Wait;
use dlm_controld_core::NodeId;
use dlm_controld_core::waits::PosixWait;
use dlm_controld_core::waits::Resource;
use serde::Deserialize;
use serde::Serialize;

use crate::gfs2::Glock;
use crate::gfs2::GlockId;
use crate::names::Object;

pub use crate::limits::HOLDER_LIMIT;
pub use crate::limits::WAIT_LIMIT;

/// A node's answer in the first round.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeReport {
    /// Its lockspaces by name.
    pub lockspaces: BTreeMap<String, Space>,
    /// What it could not read.
    pub problems: Vec<String>,
    /// The processor time that reading took, in milliseconds.
    pub cost_ms: u64,
}

/// A lockspace on one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Space {
    /// The nodes that may have locks in it.
    pub members: BTreeSet<NodeId>,
    /// Why locking is suspended. [`Wait::None`] means that recovery is running.
    pub stall: Option<Wait>,
    /// The number of waits left out: POSIX requests, and those on resources mastered here.
    pub omitted: usize,
    /// The resources that have a waiter.
    pub resources: Vec<Resource>,
    /// This node's waiting POSIX lock requests, oldest first.
    pub posix: Vec<PosixWait>,
}

/// The question of the second round.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wanted {
    /// The threads to describe, by node.
    pub threads: BTreeSet<(NodeId, u32)>,
    /// The glocks whose users to find, by lockspace.
    pub glocks: BTreeMap<String, BTreeSet<GlockId>>,
    /// The objects whose paths to find, by lockspace.
    pub objects: BTreeMap<String, BTreeSet<Object>>,
}

/// A node's answer in the second round.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Details {
    /// Process id and command name, by thread id.
    pub threads: BTreeMap<u32, (u32, String)>,
    /// By thread id: the commands of `dlm_tool lock` above it, as `threads` names them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub commands: BTreeMap<u32, Vec<u32>>,
    /// The wanted glocks and all that have a waiter, by lockspace.
    pub glocks: BTreeMap<String, Vec<Glock>>,
    /// Lockspace, object and path.
    pub paths: Vec<(String, Object, String)>,
    /// What the node could not read.
    pub problems: Vec<String>,
    /// The processor time that reading took, in milliseconds.
    pub cost_ms: u64,
}

impl Space {
    /// Keeps `quota` waits of each kind, from the resources with the oldest, and their blockers.
    /// `own` is the reporting node.
    pub fn trim(&mut self, own: NodeId, mut quota: usize) {
        let before = self.count(own);
        self.posix.truncate(quota);
        let oldest = |resource: &Resource| resource.locks.iter().map(|lock| lock.age_ms).max();
        self.resources
            .sort_by_cached_key(|resource| Reverse(oldest(resource)));
        self.resources.retain_mut(|resource| {
            let modes: BTreeSet<_> = resource
                .locks
                .iter()
                .filter_map(|one| one.requested)
                .collect();
            let (is_kept, mut holders) = (quota > 0, HOLDER_LIMIT);
            let take = |left: &mut usize| std::mem::replace(left, left.saturating_sub(1)) > 0;
            resource.locks.retain(|lock| {
                let blocks = |held| modes.iter().any(|mode| mode.conflicts_with(held));
                lock.requested.is_some() && take(&mut quota)
                    || lock.granted.is_some_and(blocks) && take(&mut holders)
            });
            is_kept
        });
        self.omitted = self.omitted.saturating_add(before - self.count(own));
    }

    fn count(&self, own: NodeId) -> usize {
        let mastered = self.resources.iter().filter(|one| one.master == Some(own));
        let locks = mastered.flat_map(|one| &one.locks);
        self.posix.len() + locks.filter(|lock| lock.requested.is_some()).count()
    }
}

impl NodeReport {
    /// Encodes the report, leaving out the youngest waits if it would exceed `limit` bytes.
    #[must_use]
    pub fn encode(self, own: NodeId, limit: usize) -> Vec<u8> {
        fit(self, limit, |report, quota| {
            report
                .lockspaces
                .values_mut()
                .for_each(|space| space.trim(own, quota));
            &mut report.problems
        })
    }
}

impl Details {
    /// Encodes the details, leaving some out if they would exceed `limit` bytes.
    #[must_use]
    pub fn encode(self, limit: usize) -> Vec<u8> {
        fit(self, limit, |details, quota| {
            details.paths.truncate(quota);
            details
                .glocks
                .values_mut()
                .for_each(|glocks| glocks.truncate(quota));
            while details.threads.len() > 2 * quota {
                details.threads.pop_last();
            }
            let threads = &details.threads;
            details.commands.retain(|id, _| threads.contains_key(id));
            &mut details.problems
        })
    }
}

/// Halves a quota until the answer fits or the quota is 0. `trim` returns the list of problems.
pub(crate) fn fit<T: Serialize>(
    mut answer: T,
    limit: usize,
    trim: impl Fn(&mut T, usize) -> &mut Vec<String>,
) -> Vec<u8> {
    let mut quota = WAIT_LIMIT;
    loop {
        let bytes = serde_json::to_vec(&answer).expect("map keys are strings or numbers");
        if bytes.len() <= limit || quota == 0 {
            return bytes;
        }
        let problems = trim(&mut answer, quota / 2);
        if quota == WAIT_LIMIT {
            problems.push("the answer was too large and is truncated".to_owned());
        }
        quota /= 2;
    }
}
