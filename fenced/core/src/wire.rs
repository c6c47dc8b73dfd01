// SPDX-License-Identifier: GPL-2.0-only
//! The messages that fence daemons exchange in the domain's group.
//!
//! JSON with a version: these messages are few and small, and a person who
//! reads a capture should see what was decided.
//!
//! # Daemons of different releases
//! 1. A reader ignores fields that it does not know. So a release may add a field that changes no
//!    replicated state, and needs nobody's consent for it.
//! 2. Everything else that is new belongs to a new protocol: a message, a variant, a field that
//!    changes that state. It is sent only while all members know that protocol
//!    ([`Domain::protocol`](crate::Domain::protocol)), and with that number as its version.
//! 3. A daemon that cannot read a message of another daemon ends ([`WireError::is_fatal`]): the
//!    others may have acted on it. Its successor gets the domain's state again. This happens to a
//!    daemon of an earlier release that joins while such a message is on its way.
//!
//! Bytes without a version are of no fence daemon. All members drop them alike.

use std::collections::BTreeSet;

use cmand_view::protocols;
use group_transfer::Mark;
use group_transfer::Part;
use serde::Deserialize;
use serde::Serialize;

use crate::BootId;
use crate::Incarnation;
use crate::NodeId;
use crate::power::Owed;
use crate::power::Switch;
use crate::run::RunId;
use crate::snapshot::Contents;
use crate::victim::Record;
use crate::victim::Victim;

/// The protocol that every member knows.
pub const FIRST_PROTOCOL: u32 = protocols::FENCED.min as u32;

/// The protocol that brought [`Message::Owes`] and [`Message::Suspects`].
pub const OWES_PROTOCOL: u32 = 2;

/// The highest protocol that this build knows.
pub const PROTOCOL: u32 = protocols::FENCED.max as u32;

/// A message between the daemons of a fence domain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Message {
    /// The sender's state as of a group view, for those who joined in it: in one
    /// message, as it nearly always is.
    Snapshot(Snapshot),
    /// A part of the sender's state, for those who joined or asked.
    Part {
        /// Number of the group view whose joiners the state is for.
        group_view: u64,
        /// How many daemons asked again since that view; the state is that of the last request.
        asks: u32,
        /// Index of this part of the state, from 0.
        index: u32,
        /// Number of parts the state is sent in.
        count: u32,
        /// The victims, records and runs of this part.
        content: Contents,
    },
    /// The sender stopped buffering messages, and needs the state as of this message.
    Ask {},
    /// A victim is one no longer.
    Done {
        /// Id of the node that was fenced.
        node: NodeId,
        /// The victim as the sender knew it; a later failure of the same node is another victim.
        victim: Victim,
        /// How it was fenced, by whom and when.
        record: Record,
    },
    /// A member asks that this node be fenced.
    Accuse {
        /// Id of the node that is to be fenced.
        node: NodeId,
        /// The boot of it that is to end; none: whichever it is in.
        boot_id: Option<BootId>,
        /// Why it must be fenced, as the member's client said; shown to operators.
        reason: String,
        /// Number by which the sender knows its request.
        request: u64,
    },
    /// A boot that was fenced answered a heartbeat of the sender's node.
    Returned {
        /// Id of the node in the configuration.
        node: NodeId,
        /// Incarnation of the node that answered.
        incarnation: Incarnation,
        /// The boot that was fenced and is running all the same.
        boot_id: BootId,
    },
    /// A run of the sender's wants to start an agent against a victim, and does so when it hears
    /// this itself.
    Begin {
        /// The node it is against.
        node: NodeId,
        /// Number of the run.
        run: u64,
        /// How long the agent, and what follows until its end is told, may take, milliseconds.
        limit_ms: u64,
        /// The run whose time is over and that this one takes the place of. It counts only if that
        /// is still the one everybody knows.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        instead_of: Option<RunId>,
        /// The agent's step, for people: method, device and action.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        doing: String,
    },
    /// A run of the sender's has ended without success, and nothing of it is left.
    End {
        /// The node it is against.
        node: NodeId,
        /// Number of the run.
        run: u64,
        /// Each method's error, for people; empty if the run was given up.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        why: String,
        /// The node's methods that have reported a false success. Such a message has the run
        /// number 0.
        #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
        suspended: BTreeSet<u32>,
        /// The boot that has survived those methods; none if the node was never a member.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        boot_id: Option<BootId>,
    },
    /// The sender's saved state of earlier domains that this domain lacks.
    Recall {
        /// Victims and records that only the sender may know.
        content: Contents,
        /// Whether no other part follows.
        is_last: bool,
    },
    /// The sender is about to open its own node's way to storage, and does so when it hears this
    /// itself.
    Open {
        /// Number of the attempt.
        number: u64,
        /// A part of a report on shared storage. Such a message has the number 0.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        storage: Option<storage_core::report::Part>,
    },
    /// Release 0.5.0 sends this, and a message that cannot be read ends the daemon. It is ignored.
    Uses {
        /// Number of lockspaces in use on the sender's node.
        lockspaces: u32,
    },
    /// The sender knows a later protocol than the first. It says so whenever a daemon joins.
    Knows {
        /// The highest protocol that the sender knows.
        protocol: u32,
    },
    /// All that the sender has yet to switch on. It replaces the sender's earlier list.
    Owes {
        /// One for each power method of a node.
        debts: Vec<Owed>,
    },
    /// The sender has seen a method say "off" for a running node, so all daemons should check it.
    Suspects {
        /// The method.
        switch: Switch,
    },
    /// An operator says that the storage of a node is switched on again.
    Unfence {
        /// Id of the node in the configuration.
        node: NodeId,
        /// Number by which the sender knows its request.
        request: u64,
    },
    /// An operator says that this victim is off or was reset.
    Acknowledge {
        /// Id of the victim.
        node: NodeId,
        /// Seconds since the epoch on the sender's clock.
        at: u64,
        /// Number by which the sender knows its request.
        request: u64,
    },
}

/// See [`Message::Snapshot`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    /// Number of the group view.
    pub group_view: u64,
    /// The whole state.
    #[serde(flatten)]
    pub content: Contents,
}

#[derive(Serialize, Deserialize)]
struct Envelope {
    /// The protocol that a reader must know.
    version: u32,
    message: Message,
    /// The field that the next release adds.
    #[cfg(feature = "next-release")]
    #[serde(default)]
    later: bool,
}

/// Why bytes are not a message.
#[derive(Debug, thiserror::Error)]
pub enum WireError {
    /// The bytes have no version, so no fence daemon of any release has sent them.
    #[error("the sender is not a fence daemon: {0}")]
    Foreign(serde_json::Error),
    /// The version is known, and the contents are not.
    #[error("malformed message: {0}")]
    Json(#[from] serde_json::Error),
    /// The message needs a protocol that this build does not know.
    #[error("it needs protocol {0}, but this daemon supports only up to {PROTOCOL}")]
    Version(u32),
}

impl WireError {
    /// Whether other daemons may have read the message. This daemon's state may then differ from
    /// theirs, and it must end.
    #[must_use]
    pub fn is_fatal(&self) -> bool {
        match self {
            Self::Foreign(_) => false,
            Self::Json(_) | Self::Version(_) => true,
        }
    }
}

impl Message {
    /// A message that changes nothing, and tells its sender that everything before it has been
    /// delivered. No node has the id 0, so this needs no new protocol.
    pub(crate) fn barrier(request: u64) -> Self {
        let node = NodeId(0);
        Self::Unfence { node, request }
    }

    /// The message that carries this part of a snapshot.
    pub(crate) fn of_part(part: Part<Contents>) -> Self {
        let Part {
            as_of: Mark { group_view, asks },
            index,
            count,
            content,
        } = part;
        if (asks, count) == (0, 1) {
            return Self::Snapshot(Snapshot {
                group_view,
                content,
            });
        }
        Self::Part {
            group_view,
            asks,
            index,
            count,
            content,
        }
    }

    /// The part of a snapshot that this message carries.
    pub(crate) fn into_part(self) -> Option<Part<Contents>> {
        match self {
            Self::Snapshot(Snapshot {
                group_view,
                content,
            }) => Some(Part {
                as_of: Mark {
                    group_view,
                    asks: 0,
                },
                index: 0,
                count: 1,
                content,
            }),
            Self::Part {
                group_view,
                asks,
                index,
                count,
                content,
            } => Some(Part {
                as_of: Mark { group_view, asks },
                index,
                count,
                content,
            }),
            Self::Ask {}
            | Self::Done { .. }
            | Self::Accuse { .. }
            | Self::Returned { .. }
            | Self::Begin { .. }
            | Self::End { .. }
            | Self::Recall { .. }
            | Self::Open { .. }
            | Self::Uses { .. }
            | Self::Knows { .. }
            | Self::Owes { .. }
            | Self::Suspects { .. }
            | Self::Unfence { .. }
            | Self::Acknowledge { .. } => None,
        }
    }

    /// The bytes of this message.
    ///
    /// # Errors
    /// None for the messages of this type; the signature is the encoder's.
    pub fn encode(&self) -> Result<Vec<u8>, WireError> {
        let is_later = matches!(self, Self::Owes { .. } | Self::Suspects { .. });
        let envelope = Envelope {
            version: if is_later {
                OWES_PROTOCOL
            } else {
                FIRST_PROTOCOL
            },
            message: self.clone(),
            #[cfg(feature = "next-release")]
            later: true,
        };
        Ok(serde_json::to_vec(&envelope)?)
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
        let Version { version } = serde_json::from_slice(bytes).map_err(WireError::Foreign)?;
        if version > PROTOCOL {
            return Err(WireError::Version(version));
        }
        let envelope: Envelope = serde_json::from_slice(bytes)?;
        Ok(envelope.message)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::victim::CutOff;
    use crate::victim::How;
    use crate::victim::Place;
    use crate::victim::Reason;

    const BOOT: BootId = BootId([0xab; 16]);

    fn victim() -> Victim {
        Victim {
            incarnation: Some(Incarnation(7)),
            boot_id: Some(BOOT),
            view: 3,
            reason: Reason::Failed,
            place: Place::default(),
            is_fenced: false,
            first_reason: None,
        }
    }

    fn record() -> Record {
        Record {
            how: How::Agent,
            by: NodeId(1),
            at: 1_800_000_000,
            ended: Some(Incarnation(7)),
            boot_id: None,
            method: None,
            cut_off: None,
            took_ms: None,
            place: Place::default(),
        }
    }

    #[test]
    fn a_record_says_which_boot_ended_by_which_method() {
        let more = Record {
            boot_id: Some(BOOT),
            method: Some(1),
            cut_off: Some(CutOff::Fenced),
            took_ms: None,
            place: Place {
                view: 4,
                group_view: 5,
                count: 6,
            },
            ..record()
        };
        let json = serde_json::to_string(&more).unwrap();
        let golden = r#"{"how":"agent","by":1,"at":1800000000,"ended":7,"boot_id":"abababab-abab-abab-abab-abababababab","method":1,"cut_off":"fenced","place":{"view":4,"group_view":5,"count":6}}"#;
        assert_eq!(json, golden);
        assert_eq!(serde_json::from_str::<Record>(golden).unwrap(), more);
    }

    fn content() -> Contents {
        Contents {
            victims: vec![(NodeId(2), victim())],
            history: vec![(NodeId(2), record())],
            ..Contents::default()
        }
    }

    #[test]
    fn a_part_comes_back_from_its_message() {
        for (asks, count, is_whole) in [(0, 1, true), (1, 1, false), (0, 2, false)] {
            let part = Part {
                as_of: Mark {
                    group_view: 4,
                    asks,
                },
                index: 0,
                count,
                content: content(),
            };
            let message = Message::of_part(part.clone());
            assert_eq!(matches!(message, Message::Snapshot(_)), is_whole);
            assert_eq!(message.into_part(), Some(part));
        }
        assert_eq!(Message::Ask {}.into_part(), None);
    }

    #[test]
    fn every_message_has_its_golden_bytes() {
        let n = NodeId(2);
        let victim_json = r#"{"incarnation":7,"boot_id":"abababab-abab-abab-abab-abababababab","view":3,"reason":"failed"}"#;
        let record_json = r#"{"how":"agent","by":1,"at":1800000000,"ended":7}"#;
        let cases = [
            (
                Message::Snapshot(Snapshot {
                    group_view: 4,
                    content: content(),
                }),
                format!(
                    "{{\"snapshot\":{{\"group_view\":4,\"victims\":[[2,{victim_json}]],\
                     \"history\":[[2,{record_json}]]}}}}"
                ),
            ),
            (
                Message::Part {
                    group_view: 4,
                    asks: 1,
                    index: 2,
                    count: 3,
                    content: content(),
                },
                format!(
                    "{{\"part\":{{\"group_view\":4,\"asks\":1,\"index\":2,\"count\":3,\
                     \"content\":{{\"victims\":[[2,{victim_json}]],\
                     \"history\":[[2,{record_json}]]}}}}}}"
                ),
            ),
            (Message::Ask {}, r#"{"ask":{}}"#.into()),
            (Message::Open { number: 3, storage: None }, r#"{"open":{"number":3}}"#.into()),
            (
                Message::Uses { lockspaces: 2 },
                r#"{"uses":{"lockspaces":2}}"#.into(),
            ),
            (
                Message::Knows { protocol: 2 },
                r#"{"knows":{"protocol":2}}"#.into(),
            ),
            (
                Message::Unfence {
                    node: n,
                    request: 9,
                },
                r#"{"unfence":{"node":2,"request":9}}"#.into(),
            ),
            (
                Message::Begin {
                    node: n,
                    run: 3,
                    limit_ms: 20_000,
                    instead_of: Some(RunId {
                        by: NodeId(1),
                        number: 4,
                    }),
                    doing: "off".into(),
                },
                r#"{"begin":{"node":2,"run":3,"limit_ms":20000,"instead_of":{"by":1,"number":4},"doing":"off"}}"#.into(),
            ),
            (
                Message::End {
                    node: n,
                    run: 3,
                    why: String::new(), suspended: BTreeSet::new(), boot_id: None,
                },
                r#"{"end":{"node":2,"run":3}}"#.into(),
            ),
            (
                Message::End {
                    node: n,
                    run: 3,
                    why: "no answer".into(),
                    suspended: BTreeSet::new(),
                    boot_id: None,
                },
                r#"{"end":{"node":2,"run":3,"why":"no answer"}}"#.into(),
            ),
            (
                Message::End {
                    node: n,
                    run: 0,
                    why: String::new(),
                    suspended: [1].into(),
                    boot_id: None,
                },
                r#"{"end":{"node":2,"run":0,"suspended":[1]}}"#.into(),
            ),
            (
                Message::Recall {
                    content: Contents::default(),
                    is_last: true,
                },
                r#"{"recall":{"content":{"victims":[],"history":[]},"is_last":true}}"#.into(),
            ),
            (
                Message::Returned {
                    node: n,
                    incarnation: Incarnation(8),
                    boot_id: BOOT,
                },
                r#"{"returned":{"node":2,"incarnation":8,"boot_id":"abababab-abab-abab-abab-abababababab"}}"#.into(),
            ),
            (
                Message::Done {
                    node: n,
                    victim: victim(),
                    record: record(),
                },
                format!(r#"{{"done":{{"node":2,"victim":{victim_json},"record":{record_json}}}}}"#),
            ),
            (
                Message::Accuse {
                    node: n,
                    boot_id: Some(BOOT),
                    reason: "r".into(),
                    request: 9,
                },
                r#"{"accuse":{"node":2,"boot_id":"abababab-abab-abab-abab-abababababab","reason":"r","request":9}}"#.into(),
            ),
            (
                Message::Acknowledge {
                    node: n,
                    at: 5,
                    request: 9,
                },
                r#"{"acknowledge":{"node":2,"at":5,"request":9}}"#.into(),
            ),
        ];
        for (message, golden) in cases {
            let of_releases = ["", r#","later":true"#]
                .map(|more| format!(r#"{{"version":1,"message":{golden}{more}}}"#));
            assert_eq!(
                String::from_utf8(message.encode().unwrap()).unwrap(),
                of_releases[usize::from(cfg!(feature = "next-release"))]
            );
            for golden in of_releases {
                assert_eq!(Message::decode(golden.as_bytes()).unwrap(), message);
            }
            let mut later: Value = serde_json::from_str(&golden).unwrap();
            let kinds = later.as_object_mut().unwrap();
            kinds.values_mut().for_each(add_fields);
            let later = format!(r#"{{"version":1,"message":{later}}}"#);
            assert_eq!(Message::decode(later.as_bytes()).unwrap(), message);
        }
    }

    /// Adds an unknown field to each object.
    fn add_fields(value: &mut Value) {
        if let Some(items) = value.as_array_mut() {
            items.iter_mut().for_each(add_fields);
        } else if let Some(fields) = value.as_object_mut() {
            fields.values_mut().for_each(add_fields);
            fields.insert("unheard_of".to_owned(), Value::Bool(true));
        }
    }

    #[test]
    fn truncated_and_foreign_bytes_are_errors() {
        let bytes = Message::Accuse {
            node: NodeId(2),
            boot_id: None,
            reason: "r".into(),
            request: 1,
        }
        .encode()
        .unwrap();
        for length in 0..bytes.len() {
            assert!(
                Message::decode(&bytes[..length]).is_err(),
                "length {length}"
            );
        }
    }

    #[test]
    fn what_another_daemon_may_have_read_is_fatal() {
        for (bytes, is_fatal) in [
            (r#"{"version":3,"message":{"ask":{}}}"#, true),
            (r#"{"version":1,"message":{"unheard_of":{}}}"#, true),
            (r#"{"message":{"ask":{}}}"#, false),
            ("hello", false),
        ] {
            let error = Message::decode(bytes.as_bytes()).unwrap_err();
            assert_eq!(error.is_fatal(), is_fatal, "{bytes}: {error}");
        }
    }
}
