// SPDX-License-Identifier: GPL-2.0-only
//! What one machine asks of `cman_tool agent` on another.
//!
//! The two can have different releases, so a new field of a request or reply needs a default.

use std::path::PathBuf;

use cmand_client::NewKey;
use cmand_client::NodeId;
use cmand_config::Config;
use cmand_view::Fingerprint;
use serde::Deserialize;
use serde::Serialize;

/// Begins the line of the reply. A login script may print other lines.
pub const REPLY: &str = "conclave-agent-reply ";

/// Begins a line before a reply that is an error, with the same error as a `Failure`.
pub const FAILURE: &str = "conclave-agent-failure ";

/// The seconds that a join may take: a few detection times, beside the start of the daemons.
#[must_use]
pub fn join_limit_s(config: &Config) -> u64 {
    20 + 4 * u64::from(config.cluster.detection_ms).div_ceil(1000)
}

/// A request, which is the agent's standard input. It can contain secrets.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[expect(missing_docs, reason = "each request describes its fields")]
pub enum Request {
    /// Returns the machine's `Facts`.
    Inspect,
    /// Returns a `Failure` that says what keeps the node's lockspaces in use.
    Obstacles,
    /// Returns these files, and all in these directories. Missing ones are left out.
    Fetch(Vec<PathBuf>),
    /// Writes all files, or none if one fails [`File::admits`]. Keeps a copy of what it replaces.
    Install {
        files: Vec<File>,
        /// Always false. An agent of 0.5.0 requires the field.
        #[serde(default)]
        may_replace: bool,
    },
    /// Deletes the node's secrets, and renames its configuration and state.
    Forget,
    /// Runs `systemctl VERB UNIT...`.
    Units { verb: String, units: Vec<String> },
    /// Waits until these nodes are quorate members, and those in `fencing` run fenced. Without
    /// `limit_s`, and before version 2, the timeout is [`join_limit_s`].
    Wait {
        members: Vec<NodeId>,
        fencing: Vec<NodeId>,
        limit_s: Option<u64>,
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
        running: Vec<NodeId>,
        tests_hooks: bool,
    },
    /// Checks only whether the daemons could start with a configuration.
    CheckStart { text: String },
    /// Tests the links to these nodes, which do the same at the same time.
    Probe { text: String, peers: Vec<NodeId> },
    /// Tests the DLM port of these nodes. Unless they `listen`, a TCP reset counts as an open port.
    #[serde(rename = "knock")]
    TestDlmPort {
        text: String,
        peers: Vec<NodeId>,
        #[serde(default)]
        listen: bool,
    },
    /// Returns whether it has got the machine's lock, and holds that.
    Lock,
    /// Holds the DLM port open.
    Listen { text: String },
    /// Tests these nodes' devices as if their options file were replaced.
    TrySecrets {
        text: String,
        file: File,
        targets: Vec<NodeId>,
    },
    /// Has a node fenced, and returns the name of the method that did it.
    Fence { node: NodeId },
    /// Fences the other of two nodes, and waits until this one is quorate.
    StartWithout { peer: NodeId },
}

impl Request {
    /// What the caller of a slow request waits for, as in "waiting for n2 to ...".
    #[must_use]
    pub fn activity(&self) -> String {
        let activity = match self {
            Self::Units { verb, units } => return format!("{verb} {}", units.join(", ")),
            Self::Inspect
            | Self::Obstacles
            | Self::Lock
            | Self::Listen { .. }
            | Self::Fetch(_)
            | Self::Install { .. }
            | Self::Forget => "answer over ssh",
            Self::Wait { .. } => "see the nodes join",
            Self::Push { .. } | Self::DropVotes => "collect the votes of the members",
            Self::PillDisk { .. } => "write to the pill disk",
            Self::CheckStart { .. } => "query its fence agents",
            Self::Check { .. } | Self::TrySecrets { .. } => "test the fence devices",
            Self::Probe { .. } | Self::TestDlmPort { .. } => "test the ports of the other nodes",
            Self::Fence { .. } | Self::StartWithout { .. } => "finish the fencing",
        };
        activity.to_owned()
    }
}

/// The bytes of a file. It can be a secret, so `Debug` shows none of them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Content(NewKey);

impl Content {
    /// Wraps bytes or a text.
    pub fn new(bytes: impl Into<Vec<u8>>) -> Self {
        Self(NewKey(bytes.into()))
    }

    /// The bytes.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.0.0
    }

    /// The fingerprint of a key, as `cman_tool status` shows it.
    pub(crate) fn fingerprint(&self) -> String {
        Fingerprint::of(self.bytes()).to_string()
    }
}

/// The user and group of a file, by name. In JSON they are a list of two.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "[String; 2]", into = "[String; 2]")]
pub struct Owner {
    /// The user.
    pub user: String,
    /// The group.
    pub group: String,
}

impl From<[String; 2]> for Owner {
    fn from([user, group]: [String; 2]) -> Self {
        Self { user, group }
    }
}

impl From<Owner> for [String; 2] {
    fn from(owner: Owner) -> Self {
        [owner.user, owner.group]
    }
}

/// A file on a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct File {
    /// Its absolute path.
    pub path: PathBuf,
    /// Its permissions, without those that its directories deny.
    pub mode: u32,
    /// Its bytes.
    pub content: Content,
    /// Its owner, unless the user and the group are root.
    pub owner: Option<Owner>,
    /// The permissions of its directories, the innermost first.
    #[serde(default)]
    pub directory_modes: Vec<u32>,
    /// The content that the caller has seen there.
    pub replaces: Option<Content>,
}

impl File {
    /// A file that only root can read.
    pub fn private(path: impl Into<PathBuf>, content: impl Into<Vec<u8>>) -> Self {
        Self {
            path: path.into(),
            mode: cluster_rt::files::PRIVATE_FILE,
            content: Content::new(content),
            owner: None,
            directory_modes: Vec::new(),
            replaces: None,
        }
    }

    /// Whether it may take the place of a file with this content.
    #[must_use]
    pub fn admits(&self, present: &[u8]) -> bool {
        if self.content.bytes() == present {
            return true;
        }
        let Some(seen) = &self.replaces else {
            return false;
        };
        // A text in the facts has lost its invalid bytes.
        seen.bytes() == present || seen.bytes() == String::from_utf8_lossy(present).as_bytes()
    }
}
