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

/// A change and when it was said. A joiner writes it down until the state arrives.
#[derive(Debug, Clone)]
pub(super) struct Said {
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

impl Change {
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
