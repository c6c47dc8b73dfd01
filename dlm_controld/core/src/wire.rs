// SPDX-License-Identifier: GPL-2.0-only
//! The messages that the daemons exchange in their groups.
//!
//! JSON with a version: these messages are few and small, and a person who
//! reads a capture should see what was agreed. A message of another version,
//! or one that does not parse, is dropped and reported, never guessed at.
//! Fields that a later version adds are skipped.
//!
//! | Message | Group | Sent |
//! |---|---|---|
//! | `protocol` | own | by every member after a view in which somebody joined |
//! | `holds` | own | before a node's first lockspace starts, after its last is gone |
//! | `run` | own | to have nodes run a command |
//! | `ran` | own | by each of those nodes, with its result |
//! | `start` | lockspace | once per change, when the sender's conditions hold |
//! | `leaving` | lockspace | before a leave that others must recover from |

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use cmand_view::protocols::Versions;
use serde::Deserialize;
use serde::Serialize;

use crate::BootId;
use crate::NodeId;

/// Version of these messages.
pub const VERSION: u32 = 1;

/// Most shares of a directory that one node has. The in-tree kernel keeps a list of all shares of
/// all members in one piece of memory.
pub const WEIGHT_MAX: u32 = 100;

/// Longest message that is decoded, bytes: a `start` that lists every node of
/// the largest cluster is shorter.
pub const LENGTH_LIMIT: usize = 16 * 1024;

/// A message from one daemon to a group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Message {
    /// The protocol versions that the sender can follow, and what a newcomer must know.
    Protocol {
        /// Versions that the sender can follow.
        range: Versions,
        /// Version that the sender follows; none before one was agreed on.
        running: Option<u16>,
        /// Whether its kernel may have lockspaces.
        holds: bool,
        /// Nodes whose daemon failed with lockspaces in the kernel, and that
        /// are not fenced yet, with the boot to end where it is known.
        unfenced: BTreeMap<NodeId, Option<BootId>>,
        /// Number of the group view that the sender introduces itself in.
        view: u64,
    },
    /// Whether the sender's kernel may have lockspaces from now on.
    Holds {
        /// False: its last lockspace is gone from the kernel.
        holds: bool,
    },
    /// The sender's kernel has stopped and the conditions for this change hold.
    Start {
        /// Number of the group view.
        change: u64,
        /// Whether the sender's kernel was never started in this lockspace, so
        /// that it does not know who failed before.
        fresh: bool,
        /// The sender's part in the lockspace's directory; left out where it is the default.
        #[serde(default, skip_serializing_if = "Directory::is_plain")]
        directory: Directory,
    },
    /// The sender will leave; the others must recover as if it had failed.
    Leaving,
    /// The sender asks nodes to run a command.
    Run {
        /// Names the run; unique in the cluster.
        id: String,
        /// The nodes that are to run it and to answer.
        nodes: BTreeSet<NodeId>,
        /// The command line; see [`crate::runs::Command`].
        command: String,
    },
    /// The sender's result of a run.
    Ran {
        /// Names the run.
        id: String,
        /// Whether the command exited with status 0.
        ok: bool,
    },
}

/// A member's part in the directory of a lockspace, which records the master of each resource.
///
/// Each member says its own in its `start`, so that all of a change go by the same, whatever is in
/// their files: two that look for the master of a name in two places find two masters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Directory {
    /// Shares of the directory that the sender keeps, at most [`WEIGHT_MAX`]. Where no member has
    /// any, all have one.
    pub weight: u32,
    /// The lockspace is to have none: the node that would keep a name masters it. One member that
    /// says so is enough, for a kernel that was started so cannot go back.
    pub nodir: bool,
}

impl Default for Directory {
    fn default() -> Self {
        Self {
            weight: 1,
            nodir: false,
        }
    }
}

impl Directory {
    fn is_plain(&self) -> bool {
        *self == Self::default()
    }
}

#[derive(Serialize, Deserialize)]
struct Envelope {
    version: u32,
    message: Message,
}

/// Why bytes are not a message.
#[derive(Debug, thiserror::Error)]
pub enum WireError {
    /// Not JSON, or not of these messages.
    #[error("malformed message: {0}")]
    Json(#[from] serde_json::Error),
    /// The message has another version.
    #[error("unsupported message version {0}; this daemon supports version {VERSION}")]
    Version(u32),
    /// Longer than any message.
    #[error("the message has {0} bytes; the limit is {LENGTH_LIMIT}")]
    Length(usize),
}

impl Message {
    /// The bytes of this message.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let envelope = Envelope {
            version: VERSION,
            message: self.clone(),
        };
        serde_json::to_vec(&envelope).expect("integers, flags and lists are always JSON")
    }

    /// The message in these bytes.
    ///
    /// # Errors
    /// [`WireError`]; nothing was taken from the bytes.
    pub fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        #[derive(Deserialize)]
        struct Version {
            version: u32,
        }
        if bytes.len() > LENGTH_LIMIT {
            return Err(WireError::Length(bytes.len()));
        }
        let Version { version } = serde_json::from_slice(bytes)?;
        if version != VERSION {
            return Err(WireError::Version(version));
        }
        let envelope: Envelope = serde_json::from_slice(bytes)?;
        Ok(envelope.message)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn every_message_has_its_golden_bytes() {
        let range = Versions::new(1, 3);
        let unfenced = BTreeMap::from([(NodeId(3), Some(BootId([0xab; 16]))), (NodeId(5), None)]);
        let cases = [
            (
                Message::Protocol {
                    range,
                    running: Some(1),
                    holds: true,
                    unfenced,
                    view: 4,
                },
                r#"{"protocol":{"range":{"min":1,"max":3},"running":1,"holds":true,"unfenced":{"3":"abababab-abab-abab-abab-abababababab","5":null},"view":4}}"#,
            ),
            (
                Message::Holds { holds: false },
                r#"{"holds":{"holds":false}}"#,
            ),
            (
                Message::Start {
                    change: 7,
                    fresh: true,
                    directory: Directory::default(),
                },
                r#"{"start":{"change":7,"fresh":true}}"#,
            ),
            (
                Message::Start {
                    change: 7,
                    fresh: false,
                    directory: Directory {
                        weight: 3,
                        nodir: true,
                    },
                },
                r#"{"start":{"change":7,"fresh":false,"directory":{"weight":3,"nodir":true}}}"#,
            ),
            (Message::Leaving, r#""leaving""#),
            (
                Message::Run {
                    id: "a".into(),
                    nodes: [NodeId(2), NodeId(3)].into(),
                    command: "lvm lvs".into(),
                },
                r#"{"run":{"id":"a","nodes":[2,3],"command":"lvm lvs"}}"#,
            ),
            (
                Message::Ran {
                    id: "a".into(),
                    ok: true,
                },
                r#"{"ran":{"id":"a","ok":true}}"#,
            ),
        ];
        for (message, golden) in cases {
            let golden = format!(r#"{{"version":1,"message":{golden}}}"#);
            assert_eq!(String::from_utf8(message.encode()).unwrap(), golden);
            assert_eq!(Message::decode(golden.as_bytes()).unwrap(), message);
        }
    }

    #[test]
    fn foreign_truncated_and_overlong_bytes_are_errors() {
        let bytes = Message::Start {
            change: 7,
            fresh: true,
            directory: Directory::default(),
        }
        .encode();
        for length in 0..bytes.len() {
            assert!(
                Message::decode(&bytes[..length]).is_err(),
                "length {length}"
            );
        }
        let newer = br#"{"version":2,"message":{"unheard_of":{}}}"#;
        assert!(matches!(Message::decode(newer), Err(WireError::Version(2))));
        let long = vec![b' '; LENGTH_LIMIT + 1];
        assert!(matches!(Message::decode(&long), Err(WireError::Length(_))));
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
            let _ = Message::decode(&bytes);
        }

        #[test]
        fn damaged_messages_never_panic(at in 0usize..200, with in any::<u8>()) {
            let unfenced = BTreeMap::from([(NodeId(3), None)]);
            let range = cmand_view::protocols::DLM_CONTROLD;
            let (running, holds, view) = (Some(1), true, 4);
            let message = Message::Protocol { range, running, holds, unfenced, view };
            let mut bytes = message.encode();
            let at = at % bytes.len();
            bytes[at] = with;
            let _ = Message::decode(&bytes);
        }
    }
}
