// SPDX-License-Identifier: GPL-2.0-only
//! The events that change the state of the domain, in the group's order.

use std::sync::Arc;

use crate::BootId;
use crate::Incarnation;
use crate::Member;
use crate::NodeId;
use crate::View;
use crate::run::Run;
use crate::run::RunId;
use crate::snapshot::Contents;
use crate::victim::Place;
use crate::victim::Record;
use crate::victim::Victim;
use crate::wire::Message;

/// A change and its position in the total order. A joiner buffers it until the state arrives.
#[derive(Debug, Clone)]
pub(super) struct Ordered {
    pub(super) place: Place,
    /// The cluster view at that place. A joiner may know a later one when it applies the change.
    pub(super) view: Option<Arc<View>>,
    pub(super) change: Change,
}

/// An event that changes the state.
#[derive(Debug, Clone)]
pub(super) enum Change {
    View(View),
    /// These fence daemons have left in good order: no agent of theirs runs.
    Left(Vec<NodeId>),
    Done {
        from: NodeId,
        node: NodeId,
        victim: Victim,
        record: Record,
    },
    Accuse {
        node: NodeId,
        boot_id: Option<BootId>,
        reason: String,
    },
    Returned {
        node: NodeId,
        incarnation: Incarnation,
        boot_id: BootId,
    },
    Unfence {
        node: NodeId,
    },
    Acknowledge {
        node: NodeId,
        by: NodeId,
        at: u64,
    },
    Begin {
        node: NodeId,
        run: Run,
        instead_of: Option<RunId>,
        doing: String,
    },
    End {
        node: NodeId,
        run: RunId,
        why: String,
    },
    Recall {
        from: NodeId,
        content: Contents,
        is_last: bool,
    },
}

/// The longest reason of an accusation that is kept, in bytes.
pub const REASON_LIMIT: usize = 200;

impl Change {
    /// The change that a message makes, if any.
    pub(super) fn of(from: NodeId, message: Message) -> Option<Self> {
        let id = |number| RunId { by: from, number };
        Some(match message {
            Message::Done {
                node,
                victim,
                record,
            } => Self::Done {
                from,
                node,
                victim,
                record,
            },
            Message::Accuse {
                node,
                boot_id,
                mut reason,
                ..
            } => {
                reason.truncate(reason.floor_char_boundary(REASON_LIMIT));
                Self::Accuse {
                    node,
                    boot_id,
                    reason,
                }
            }
            Message::Returned {
                node,
                incarnation,
                boot_id,
            } => Self::Returned {
                node,
                incarnation,
                boot_id,
            },
            Message::Begin {
                node,
                run,
                limit_ms,
                instead_of,
                doing,
            } => Self::Begin {
                node,
                run: Run {
                    id: id(run),
                    limit_ms,
                },
                instead_of,
                doing,
            },
            Message::End { node, run, why, .. } => Self::End {
                node,
                run: id(run),
                why,
            },
            Message::Recall { content, is_last } => Self::Recall {
                from,
                content,
                is_last,
            },
            Message::Unfence { node, .. } => Self::Unfence { node },
            Message::Acknowledge { node, at, .. } => Self::Acknowledge { node, by: from, at },
            Message::Snapshot(_)
            | Message::Part { .. }
            | Message::Ask {}
            | Message::Open { .. }
            | Message::Uses { .. }
            | Message::Owes { .. }
            | Message::Suspects { .. }
            | Message::Knows { .. } => return None,
        })
    }

    /// The approximate size in memory, bytes.
    pub(super) fn weight(&self) -> usize {
        let more = match self {
            Self::View(view) => (view.members.len() + view.departed.len()) * size_of::<Member>(),
            Self::Left(nodes) => nodes.len() * size_of::<NodeId>(),
            Self::Accuse { reason, .. } => reason.len(),
            Self::Done { victim, .. } => victim.reason.to_string().len(),
            Self::Recall { content, .. } => content.weight(),
            Self::Begin { doing: text, .. } | Self::End { why: text, .. } => text.len(),
            Self::Returned { .. } | Self::Unfence { .. } | Self::Acknowledge { .. } => 0,
        };
        size_of::<Self>() + more
    }
}
