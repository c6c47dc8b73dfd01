// SPDX-License-Identifier: GPL-2.0-only
//! What each node tells the fence domain about its LUNs.
//!
//! Reports are JSON. A reader ignores unknown fields, and every field of an entry has a default.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use cmand_view::BootId;
use cmand_view::NodeId;
use cmand_view::PAYLOAD_LIMIT;
use serde::Deserialize;
use serde::Serialize;

use crate::Key;
use crate::STALL_MS;
use crate::disk::LunId;

/// The most users or paths that an entry lists.
pub(crate) const LIST_LIMIT: usize = 32;

/// A node's LUNs.
pub type Report = BTreeMap<LunId, Entry>;

/// The class of a problem.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// Fencing by reservation would fail.
    Unprotected,
    /// Reads do not complete.
    Stalled,
    /// The target would lose its reservations in a restart.
    Volatile,
    /// Any lesser problem, such as a failed path.
    #[serde(other)]
    Degraded,
}

/// The facts on which peers base their commands. A change is announced at once.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LunClaim {
    /// The node uses or lists the LUN, so all nodes are to read it.
    pub wanted: bool,
    /// The LUN is not in the cluster's set, because a member has yet to read it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub proposed: bool,
    /// The node has read the LUN, and that has not stalled since.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub readable: bool,
    /// The node may be writing to it.
    pub in_use: bool,
    /// A command that registers the node may be on its way.
    pub registering: bool,
    /// All paths that can carry its writes are registered.
    pub registered: bool,
    /// The names by which the target knows the node.
    pub initiators: BTreeSet<String>,
}

/// A node's state of one LUN.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Entry {
    /// The part that peers act on.
    pub claim: LunClaim,
    /// The file systems, volume groups and arrays on it.
    pub users: BTreeSet<String>,
    /// Its paths, and whether each works.
    pub paths: BTreeMap<String, bool>,
    /// The node's key, if the LUN has it.
    pub key: Option<Key>,
    /// Whether the LUN is reserved.
    pub reserved: bool,
    /// The time since the last successful read.
    pub read_age_ms: Option<u64>,
    /// What is wrong.
    pub problems: Vec<(Kind, String)>,
}

impl Entry {
    pub(crate) fn is_readable(&self) -> bool {
        self.read_age_ms.is_some_and(|age| age < STALL_MS)
    }

    /// Whether any release shows that its node has a path to the LUN.
    pub(crate) fn has_read(&self) -> bool {
        self.claim.readable || self.is_readable()
    }

    /// An upper bound of its encoded size, given texts without control characters.
    fn size(&self, id: &LunId) -> usize {
        let names = self
            .users
            .iter()
            .chain(self.paths.keys())
            .chain(&self.claim.initiators);
        let texts = names
            .chain(self.problems.iter().map(|(_, text)| text))
            .chain([id]);
        let text_bytes: usize = texts.map(|text| 2 * text.len() + 20).sum();
        320 + text_bytes
    }
}

/// Why a report is sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Origin {
    /// It is the sender's own, with this number.
    Own(u64),
    /// The sender repeats it for the daemons that joined in this group view.
    Relay(u64),
}

/// A part of a report that fits into one group message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    pub(crate) node: NodeId,
    pub(crate) boot: BootId,
    pub(crate) origin: Origin,
    pub(crate) index: usize,
    pub(crate) is_last: bool,
    pub(crate) luns: Report,
}

pub(crate) fn split(node: NodeId, boot: BootId, origin: Origin, report: Report) -> Vec<Part> {
    let part = |index, is_last, luns| Part {
        node,
        boot,
        origin,
        index,
        is_last,
        luns,
    };
    let mut parts = Vec::new();
    let mut luns = Report::new();
    let mut size = 0;
    for (id, entry) in report {
        if size + entry.size(&id) > PAYLOAD_LIMIT - 1024 {
            parts.push(part(parts.len(), false, std::mem::take(&mut luns)));
            size = 0;
        }
        size += entry.size(&id);
        luns.insert(id, entry);
    }
    parts.push(part(parts.len(), true, luns));
    parts
}
