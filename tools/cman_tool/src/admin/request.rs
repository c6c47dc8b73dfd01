// SPDX-License-Identifier: GPL-2.0-only
//! What one machine asks of `cman_tool agent` on another.
//!
//! The two can have different releases, so a new field of a request or reply needs a default.

use std::path::PathBuf;

use cmand_client::NewKey;
use serde::Deserialize;
use serde::Serialize;

/// Begins the line of the reply. A login script may print other lines.
pub(super) const REPLY: &str = "conclave-agent-reply ";

/// A request, which is the agent's standard input. It can contain secrets.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Request {
    /// Returns the machine's `Facts`.
    Inspect,
    /// Returns these files, and all in these directories. Missing ones are left out.
    Fetch(Vec<PathBuf>),
    /// Creates files. One that exists with other content is an error, unless `may_replace`,
    /// which keeps a copy.
    Install { files: Vec<File>, may_replace: bool },
    /// Renames the node's configuration, key and state.
    Forget,
    /// Runs `systemctl VERB UNIT...`.
    Units { verb: String, units: Vec<String> },
    /// Waits until these nodes are quorate members, and those in `fencing` run fenced.
    Wait {
        members: Vec<u32>,
        fencing: Vec<u32>,
    },
    /// Pushes these configurations in turn, if `base` is the active one.
    Push { base: String, steps: Vec<String> },
    /// Stops counting this node's votes, before it leaves.
    DropVotes,
    /// Gives these nodes slots on a pill disk, and returns its UUID. With `create_s`, a blank disk
    /// is formatted with that msgwait, and one that a cluster has used is an error.
    PillDisk {
        path: PathBuf,
        nodes: Vec<String>,
        create_s: Option<u32>,
    },
    /// Checks this node against a configuration. The nodes in `running` are known to be on.
    Check {
        text: String,
        running: Vec<u32>,
        tests_hooks: bool,
    },
    /// Checks only whether the daemons could start with a configuration.
    CheckStart { text: String },
    /// Tests the links to these nodes, which do the same at the same time.
    Probe { text: String, peers: Vec<u32> },
    /// Tests the DLM port of these nodes, which have no lockspace.
    Knock { text: String, peers: Vec<u32> },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct File {
    pub(super) path: PathBuf,
    pub(super) mode: u32,
    /// `Debug` does not show it.
    pub(super) content: NewKey,
}

impl File {
    pub(super) fn private(path: impl Into<PathBuf>, content: impl Into<Vec<u8>>) -> Self {
        Self {
            path: path.into(),
            mode: cluster_rt::files::PRIVATE_FILE,
            content: NewKey(content.into()),
        }
    }
}
