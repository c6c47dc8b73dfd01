// SPDX-License-Identifier: GPL-2.0-only
//! The cluster-wide wait report: which lock requests wait, and for whom.
//!
//! Nodes are read at slightly different times, so the report is not an atomic snapshot. Its strings
//! come from programs and other nodes and can contain any character. [`Blockers::tree`] escapes
//! control characters; markup is left to the caller.

mod tree;

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::time::Duration;

use cmand_client::NodeId;
use serde::Deserialize;
use serde::Serialize;

pub use tree::Line;
pub use tree::LineKind;

/// A timeout for the request that allows for nodes that do not answer.
pub const TIMEOUT: Duration = Duration::from_secs(12);

/// The waiting lock requests of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Blockers {
    /// All configured nodes.
    pub nodes: Vec<Source>,
    /// The lockspaces of the nodes that answered, by name.
    pub lockspaces: Vec<Summary>,
    /// The waiting requests, oldest first.
    pub waits: Vec<Waiter>,
    /// Possible deadlocks: sets of waits, by id, that all depend on each other.
    pub cycles: Vec<Vec<usize>>,
    /// Whether paths, process names and lock names were withheld from an unprivileged caller.
    pub redacted: bool,
    /// Milliseconds since the report was collected. Only unprivileged callers get an older one.
    pub cached_ms: u64,
}

/// A node's contribution to the report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Source {
    /// Id of the node in the configuration.
    pub node: NodeId,
    /// Name of the node in the configuration.
    pub name: String,
    /// Whether the node reported its waits.
    pub answered: bool,
    /// Why its part is missing or incomplete. Empty also for a node that is in no lockspace.
    pub problems: Vec<String>,
}

/// The waits of one lockspace, over all nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Summary {
    /// Name of the lockspace.
    pub name: String,
    /// Number of waits that were found.
    pub waiting: usize,
    /// How many of them were left out to limit the size of the report.
    pub omitted: usize,
    /// Age of the oldest wait in milliseconds; 0 if there is none.
    pub oldest_ms: u64,
    /// Why locking is suspended, such as a recovery that waits for fencing; null if it is not.
    pub stall: Option<String>,
}

/// A waiting lock request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Waiter {
    /// Identifies the wait within this report.
    pub id: usize,
    /// Name of the lockspace.
    pub lockspace: String,
    /// What the request is for.
    pub resource: Resource,
    /// The requester.
    pub process: Process,
    /// The requested mode: NL to EX, or RD or WR for a POSIX lock.
    pub mode: String,
    /// The mode that a converting lock holds meanwhile.
    pub granted: Option<String>,
    /// How long the request has waited, in milliseconds; null if unknown.
    pub age_ms: Option<u64>,
    /// The locks that it waits for. Empty if they are unknown.
    pub blockers: Vec<Blocker>,
    /// Number of further blockers that are not listed.
    pub more_blockers: usize,
}

/// A DLM resource, or a byte range of a file.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Resource {
    /// The DLM resource name, with invalid UTF-8 replaced; empty for a POSIX lock.
    pub name: String,
    /// The name in hex, if it is not valid UTF-8.
    pub name_hex: Option<String>,
    /// The meaning of the name, such as `GFS2 inode 4711`; null if unknown.
    pub description: Option<String>,
    /// Inode number of the file that the lock protects.
    pub inode: Option<u64>,
    /// Path of that file on a node where a waiter or holder has it open.
    pub path: Option<String>,
    /// The node that decides on the request; null if unknown or not a single node.
    pub master: Option<NodeId>,
}

/// The owner of a lock.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Process {
    /// The node that it runs on.
    pub node: NodeId,
    /// Process or thread id; null for an orphan lock, or a kernel lock with no known user.
    pub pid: Option<u32>,
    /// The command name; null if unknown or withheld.
    pub name: Option<String>,
}

/// A lock that a request waits for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Blocker {
    /// Its owner.
    pub process: Process,
    /// The mode that it holds, or requests if it is queued.
    pub mode: String,
    /// Whether it is a request ahead in the queue, rather than a holder.
    pub queued: bool,
    /// Ids of the waits that delay its owner. Empty at the root of a chain.
    pub waits: Vec<usize>,
}

impl Waiter {
    /// Ids of the waits that this one directly depends on.
    pub fn depends_on(&self) -> impl Iterator<Item = usize> {
        self.blockers.iter().flat_map(|one| &one.waits).copied()
    }
}

impl Blockers {
    /// Removes paths and process names. The names of programs' locks become numbers, except in the
    /// lockspaces that the reader can open.
    pub fn redact(&mut self, readable: &BTreeSet<String>) {
        self.redacted = true;
        let mut numbers = BTreeMap::new();
        for wait in &mut self.waits {
            let resource = &mut wait.resource;
            if resource.description.is_none() && !readable.contains(&wait.lockspace) {
                let name = (std::mem::take(&mut resource.name), resource.name_hex.take());
                let next = numbers.len() + 1;
                let number = numbers
                    .entry((wait.lockspace.clone(), name))
                    .or_insert(next);
                resource.name = format!("#{number}");
            }
            wait.resource.path = None;
            wait.process.name = None;
            for blocker in &mut wait.blockers {
                blocker.process.name = None;
            }
        }
    }

    /// Keeps the waits of one lockspace, and the waits elsewhere that they depend on.
    pub fn restrict_to(&mut self, lockspace: &str) {
        let by_id: BTreeMap<_, _> = self.waits.iter().map(|wait| (wait.id, wait)).collect();
        let mut open: Vec<_> = self.waits.iter().collect();
        open.retain(|wait| wait.lockspace == lockspace);
        let mut kept = BTreeSet::new();
        while let Some(wait) = open.pop() {
            if kept.insert(wait.id) {
                open.extend(wait.depends_on().filter_map(|id| by_id.get(&id)));
            }
        }
        self.waits.retain(|wait| kept.contains(&wait.id));
        self.cycles
            .retain(|cycle| cycle.iter().all(|id| kept.contains(id)));
        self.lockspaces.retain(|one| {
            one.name == lockspace || self.waits.iter().any(|wait| wait.lockspace == one.name)
        });
    }
}
