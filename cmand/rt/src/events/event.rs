// SPDX-License-Identifier: GPL-2.0-only
//! The public form of an event, which all daemons share.

use std::fmt;

use serde::Deserialize;
use serde::Serialize;

/// The type of an event. Later releases can add more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Kind {
    /// A new view was installed.
    View,
    /// A node became a member.
    NodeJoined,
    /// A node left cleanly.
    NodeLeft,
    /// A node was removed from the view without a clean leave.
    NodeFailed,
    /// A node's heartbeats began to arrive.
    NodeReachable,
    /// A node's heartbeats stopped, or its cmand exited.
    NodeUnreachable,
    /// A node was silent, or this node was paused, for at least half of the detection time.
    HeartbeatLate,
    /// This node became quorate.
    QuorumGained,
    /// This node lost quorum.
    QuorumLost,
    /// The cluster continued without this node.
    Expelled,
    /// The witness was asked to resolve a tie, or has decided.
    Witness,
    /// A new configuration or cluster key is active.
    ConfigChanged,
    /// A maintenance window began or ended.
    Maintenance,
    /// A test of the hooks, by `cman_tool verify`. No daemon publishes it.
    Test,
    /// A problem appeared, such as a failed link or fence device.
    Warning,
    /// A problem ended.
    WarningCleared,
    /// A node must be fenced.
    FenceRequired,
    /// A fence agent, or the wait for a watchdog, began.
    FenceAttempt,
    /// One fence method failed on this node.
    FenceMethodFailed,
    /// All fence methods failed, or a fenced node turned out to be running.
    FenceFailed,
    /// A node is fenced.
    Fenced,
    /// The members of a lockspace are changing.
    LockspaceChanged,
    /// The kernel was told to recover a lockspace.
    RecoveryStarted,
    /// Recovery ended, and waiting requests were granted. The in-tree module does not report this.
    RecoveryDone,
    /// A daemon has exited, or its events cannot be read.
    DaemonDown,
    /// A daemon answers again, or has restarted.
    DaemonUp,
    /// Events were overwritten before they were read.
    Gap,
    /// A node's last heartbeat before its failure. It occurs only in timelines.
    LastHeartbeat,
    /// A type that this release does not know.
    #[serde(other)]
    Other,
}

/// The name in JSON.
impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// A configured node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Node {
    /// Its id.
    pub id: u32,
    /// Its name.
    pub name: String,
}

/// Something that happened in a daemon.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Event {
    /// The type of the event.
    pub kind: Kind,
    /// A description for people. It can quote a fence agent, so escape it.
    pub message: String,
    /// The node that the event is about.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<Node>,
    /// Id of the node that does the fencing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<u32>,
    /// The lockspace that the event is about.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lockspace: Option<String>,
    /// Ids of the failed nodes whose locks a recovery releases.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failed: Vec<u32>,
}

impl Event {
    /// An event without further fields.
    pub fn new(kind: Kind, message: impl Into<String>) -> Self {
        Self {
            kind,
            message: message.into(),
            node: None,
            by: None,
            lockspace: None,
            failed: Vec::new(),
        }
    }

    /// An event about a node. The message is the node's name, followed by `predicate`.
    pub fn about(kind: Kind, id: u32, name: &str, predicate: &str) -> Self {
        Self {
            node: Some(Node {
                id,
                name: name.to_owned(),
            }),
            ..Self::new(kind, format!("{name} {predicate}"))
        }
    }
}
