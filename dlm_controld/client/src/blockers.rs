// SPDX-License-Identifier: GPL-2.0-only
//! The cluster-wide wait report: which lock requests wait, and for whom.
//!
//! Nodes are read at slightly different times, so the report is not an atomic snapshot. Its strings
//! come from programs and other nodes and can contain any character. [`Blockers::tree`] escapes
//! control characters; markup is left to the caller.

mod tree;

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use cmand_client::NodeId;
use serde::Deserialize;
use serde::Serialize;

pub use tree::Line;
pub use tree::LineKind;

/// A timeout for the request that allows for millions of glocks, and for another report before it.
pub const TIMEOUT: Duration = Duration::from_secs(60);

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
    /// Path of that file on a node that uses it.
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

/// The numbers that stand for withheld lock names, by lockspace and name.
pub(crate) type Numbers = BTreeMap<(String, String, Option<String>), usize>;

impl Resource {
    pub(crate) fn redact(
        &mut self,
        lockspace: &str,
        readable: &BTreeSet<String>,
        numbers: &mut Numbers,
    ) {
        if self.description.is_none() && !readable.contains(lockspace) {
            let key = (
                lockspace.to_owned(),
                self.name.clone(),
                self.name_hex.take(),
            );
            let next = numbers.len() + 1;
            self.name = format!("#{}", numbers.entry(key).or_insert(next));
        }
        self.path = None;
    }
}

/// As in `GFS2 inode 4711 (/srv/db)`, without escaping.
impl fmt::Display for Resource {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.description, &self.name_hex) {
            (Some(description), _) => write!(out, "{description}")?,
            (None, Some(hex)) => write!(out, "0x{hex}")?,
            (None, None) => write!(out, "\"{}\"", self.name)?,
        }
        self.path.iter().try_for_each(|it| write!(out, " ({it})"))
    }
}

impl Process {
    /// As in `n1 pid 812 (backup)`, without escaping.
    #[must_use]
    pub fn describe(&self, nodes: &[Source]) -> String {
        let node = node_name(nodes, self.node);
        match (self.pid, &self.name) {
            (Some(pid), Some(name)) => format!("{node} pid {pid} ({name})"),
            (Some(pid), None) => format!("{node} pid {pid}"),
            (None, _) => node,
        }
    }
}

/// The name of a node of a report.
#[must_use]
pub fn node_name(nodes: &[Source], node: NodeId) -> String {
    let found = nodes.iter().find(|one| one.node == node);
    found.map_or_else(|| format!("node {node}"), |one| one.name.clone())
}

/// What is missing from a report, with the names of the nodes.
pub fn warnings(nodes: &[Source]) -> impl Iterator<Item = String> {
    nodes.iter().flat_map(|node| {
        let problems = node.problems.iter();
        problems.map(|problem| format!("{}: {problem}", node.name))
    })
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
        let mut numbers = Numbers::new();
        for wait in &mut self.waits {
            wait.resource
                .redact(&wait.lockspace, readable, &mut numbers);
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
