// SPDX-License-Identifier: GPL-2.0-only
//! Commands that this node has asked other nodes to run, and their results. lvmlockd uses them to
//! refresh a volume everywhere after `lvextend`.
//!
//! The asking node names the nodes in a `run` message, and each of them answers with `ran`. Only
//! the asking node keeps a record. A node whose daemon departs is no longer waited for: it has no
//! lockspace or will be fenced, so it uses no shared volume.

mod command;

use std::collections::BTreeSet;
use std::collections::VecDeque;

use crate::NodeId;

pub use command::Command;
pub use command::CommandError;

/// Records that are kept. A client may never collect its result, so the oldest makes room.
const RECORDS_MAX: usize = 256;

/// The nodes that are to run a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Targets {
    /// Only this node; otherwise every node that runs the daemon.
    pub only: Option<NodeId>,
    /// Whether the asking node may be among them.
    pub own: bool,
}

/// Why a run was not started. Nothing was sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RunError {
    /// The command line is refused.
    #[error(transparent)]
    Command(#[from] CommandError),
    /// The daemons have not agreed on a protocol yet.
    #[error("this node has not joined the cluster")]
    NotJoined,
    /// The one node that was asked for does not run the daemon.
    #[error("dlm_controld is not running on node {0}")]
    Absent(NodeId),
}

/// The state of a run. It has succeeded when both sets are empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Progress {
    /// Nodes that have not answered.
    pub waiting: BTreeSet<NodeId>,
    /// Nodes on which the command failed, or whose answer will not come.
    pub failed: BTreeSet<NodeId>,
}

/// The runs that this node started, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Runs(VecDeque<(String, Progress)>);

impl Runs {
    pub(crate) fn start(&mut self, id: &str, waiting: BTreeSet<NodeId>) {
        if self.0.len() == RECORDS_MAX {
            self.0.pop_front();
        }
        let failed = BTreeSet::new();
        self.0
            .push_back((id.to_owned(), Progress { waiting, failed }));
    }

    pub(crate) fn progress(&self, id: &str) -> Option<&Progress> {
        let found = self.0.iter().find(|(other, _)| other == id);
        found.map(|(_, progress)| progress)
    }

    pub(crate) fn forget(&mut self, id: &str) {
        self.0.retain(|(other, _)| other != id);
    }

    /// Takes a node's result. Results of other nodes' runs are ignored.
    pub(crate) fn note_result(&mut self, id: &str, node: NodeId, ok: bool) {
        for (_, progress) in self.0.iter_mut().filter(|(other, _)| other == id) {
            if progress.waiting.remove(&node) && !ok {
                progress.failed.insert(node);
            }
        }
    }

    pub(crate) fn note_departure(&mut self, node: NodeId) {
        for (_, progress) in &mut self.0 {
            progress.waiting.remove(&node);
        }
    }
}
