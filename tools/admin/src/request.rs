// SPDX-License-Identifier: GPL-2.0-only
//! What one machine asks of `cman_tool agent` on another.
//!
//! The two can have different releases, so a new field of a request or reply needs a default.

use std::path::PathBuf;

use cmand_client::NewKey;
use serde::Deserialize;
use serde::Serialize;

/// The version of the requests that this release serves. Release 0.3.0 has version 0.
///
/// A caller learns it from [`Request::Inspect`], which never changes.
pub const VERSION: u32 = 1;

/// Begins the line of the reply. A login script may print other lines.
pub const REPLY: &str = "conclave-agent-reply ";

/// A request, which is the agent's standard input. It can contain secrets.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[expect(missing_docs, reason = "each request describes its fields")]
pub enum Request {
    /// Returns the machine's `Facts`.
    Inspect,
    /// Returns these files, and all in these directories. Missing ones are left out.
    Fetch(Vec<PathBuf>),
    /// Writes all files, or none if one fails [`File::admits`]. Keeps a copy of what it replaces.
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
    /// Tests the DLM port of these nodes. Unless they `listen`, a TCP reset counts as an open port.
    Knock {
        text: String,
        peers: Vec<u32>,
        #[serde(default)]
        listen: bool,
    },
    /// Returns whether it has got the machine's lock, and holds that. Needs version 1.
    Lock,
    /// Holds the DLM port open. Needs version 1.
    Listen { text: String },
    /// Tests these nodes' devices as if their options file were replaced. Needs version 1.
    TrySecrets {
        text: String,
        file: File,
        targets: Vec<u32>,
    },
    /// Has a node fenced, and returns the name of the method that did it. Needs version 1.
    Fence { node: u32 },
}

/// A file on a node. `Debug` shows no content.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct File {
    /// Its absolute path.
    pub path: PathBuf,
    /// Its permissions, without those that its directories deny.
    pub mode: u32,
    /// Its bytes.
    pub content: NewKey,
    /// The names of its user and group, unless both are root.
    pub owner: Option<(String, String)>,
    /// The permissions of its directories, the innermost first.
    #[serde(default)]
    pub directory_modes: Vec<u32>,
    /// The content that the caller has seen there.
    pub replaces: Option<NewKey>,
}

impl File {
    /// A file that only root can read.
    pub fn private(path: impl Into<PathBuf>, content: impl Into<Vec<u8>>) -> Self {
        Self {
            path: path.into(),
            mode: cluster_rt::files::PRIVATE_FILE,
            content: NewKey(content.into()),
            owner: None,
            directory_modes: Vec::new(),
            replaces: None,
        }
    }

    /// Whether it may take the place of a file with this content. Callers of version 0 set
    /// `may_replace` without naming the old content.
    #[must_use]
    pub fn admits(&self, present: &[u8], may_replace: bool) -> bool {
        // A text in the facts has lost its invalid bytes.
        let is_named =
            |old: &NewKey| old.0 == present || old.0 == String::from_utf8_lossy(present).as_bytes();
        self.content.0 == present || self.replaces.as_ref().map_or(may_replace, is_named)
    }
}
