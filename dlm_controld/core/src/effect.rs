// SPDX-License-Identifier: GPL-2.0-only
//! The effects of the state machine. They are plain data, made by [`crate::Controld`].

use std::collections::BTreeMap;

use crate::BootId;
use crate::Member;
use crate::NodeId;
use crate::report::Wait;
use crate::runs::Command;
use crate::runs::CommandError;
use crate::wire::Message;
use crate::wire::WireError;

/// The parameters that the kernel needs to start a lockspace, or to start it again after a change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Start {
    /// Name of the lockspace to start.
    pub lockspace: String,
    /// Number that lock messages carry instead of the name; see [`crate::global_id`].
    pub id: u32,
    /// Number of the change, for logs.
    pub change: u64,
    /// Members by ascending id.
    pub members: Vec<NodeId>,
    /// How many shares of the directory each of them keeps.
    pub weights: BTreeMap<NodeId, u32>,
    /// There is no directory: the node that would be a resource's directory node masters it.
    pub nodir: bool,
    /// Nodes that failed since recovery last ended here. A node that is a member again is in both
    /// lists.
    pub failed: Vec<NodeId>,
    /// Those of them that are no failures, but left and asked for recovery.
    pub released: Vec<NodeId>,
    /// Members that departed since the last start and are back.
    pub renewed: Vec<NodeId>,
}

/// An action for the caller to carry out. Effects are carried out in order.
///
/// Effects on one lockspace in the kernel (stop, start, answer, forget) must be done in order;
/// different lockspaces may overtake each other. With the in-tree module, none of them may overtake
/// an effect on the kernel's nodes, or be overtaken by one.
#[derive(Debug, Clone, PartialEq, Eq, strum::VariantNames)]
pub enum Effect {
    /// Ask cmand to join a group.
    GroupJoin {
        /// Name of the group: the daemons' own one, or that of a lockspace.
        group: String,
    },
    /// Ask cmand to leave a group.
    GroupLeave {
        /// Name of the group of a lockspace that this node leaves.
        group: String,
    },
    /// Send to a joined group.
    Send {
        /// Name of the group whose members receive the message, this node included.
        group: String,
        /// The message to send; [`Message::encode`] makes the bytes.
        message: Message,
    },
    /// Tell the kernel the members of the cluster view.
    SetNodes {
        /// The members. One with a new incarnation gets a new entry.
        members: Vec<Member>,
    },
    /// Replace the kernel's entry for a member of the cluster view, so that the in-tree module
    /// counts the node as failed in every lockspace that had it.
    RenewNode {
        /// Id of the node.
        node: NodeId,
    },
    /// Stop the kernel; answered by [`crate::Controld::handle_stopped`].
    Stop {
        /// Name of the lockspace whose locking is to stop.
        lockspace: String,
        /// Membership changes and this node stays a member: work on unshared resources may go on.
        stays: bool,
    },
    /// Start the kernel; answered by [`crate::Controld::handle_started`] or
    /// [`crate::Controld::handle_start_failed`], later by [`crate::Controld::handle_recovered`].
    Start(Start),
    /// Answer the kernel's pending join or leave.
    Answer {
        /// Name of the lockspace that was to be joined or left.
        lockspace: String,
        /// The incarnation of the lockspace, for [`crate::Controld::handle_abandoned`]; 0 if this
        /// node never joined one.
        incarnation: u64,
        /// 0 if that is done, or a negative errno that the caller gets.
        result: i32,
    },
    /// Remove the kernel's configuration of a lockspace that this node has left.
    Forget {
        /// Name of the lockspace that this node has left.
        lockspace: String,
    },
    /// Ask fenced to fence a node that is a member.
    Fence {
        /// Id of the node whose daemon failed.
        node: NodeId,
        /// The boot of it whose daemon failed, if it was a member.
        boot_id: Option<BootId>,
        /// Why it must be fenced.
        reason: Accusation,
    },
    /// Run `lvm`; answered by [`crate::Controld::handle_ran`].
    Run {
        /// Names the run.
        id: String,
        /// The node that asked for it.
        from: NodeId,
        /// The arguments.
        command: Command,
    },
    /// Tell the operator.
    Notice(Notice),
}

/// A fact for the operator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Notice {
    /// The daemons agreed on a protocol.
    Agreed {
        /// Version that all of them can follow and now do.
        version: u16,
    },
    /// The others follow a protocol that this daemon cannot; it must end.
    Refused {
        /// Version the others follow; none if the daemons have no version in common.
        version: Option<u16>,
    },
    /// A message was dropped.
    Dropped {
        /// Name of the group it was sent to.
        group: String,
        /// Node whose daemon sent it.
        from: NodeId,
        /// Why it could not be used.
        reason: DropReason,
    },
    /// A request of the kernel makes no sense.
    Odd {
        /// Name of the lockspace it was about.
        lockspace: String,
        /// The kernel's request.
        what: OddRequest,
    },
    /// The membership of a lockspace changes.
    Changing {
        /// Name of the lockspace whose members change.
        lockspace: String,
        /// Number of the group view that brought the change.
        change: u64,
        /// Members after the change, by ascending id.
        members: Vec<NodeId>,
    },
    /// A lockspace waits for a new condition.
    Waiting {
        /// Name of the lockspace that waits.
        lockspace: String,
        /// The condition that the next step waits for.
        wait: Wait,
    },
    /// A running lockspace could not be started again: this node must end.
    Stuck {
        /// Name of the lockspace that stands still.
        lockspace: String,
        /// The kernel's errno, negative.
        result: i32,
    },
}

/// Why a member of the cluster must be fenced. fenced keeps the text in its history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Accusation {
    /// Its kernel has lockspaces that no daemon controls.
    #[error("dlm_controld failed with lockspaces in the kernel")]
    DaemonFailed,
    /// It needs recovery, which this node's kernel does only for failed nodes.
    #[error("it withdrew from a file system, and the in-tree module cannot recover it otherwise")]
    Withdrew,
}

/// Why a group message was dropped.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DropReason {
    /// It does not parse; the parser's error.
    #[error("malformed message: {0}")]
    Malformed(String),
    /// It has this unsupported format version.
    #[error("{}", WireError::Version(*.0))]
    Version(u32),
    /// It has this many bytes, which is too long.
    #[error("{}", WireError::Length(*.0))]
    Length(usize),
    /// Its type does not belong in this group.
    #[error("sent to the wrong group")]
    WrongGroup,
    /// It asks for a command that must not run.
    #[error(transparent)]
    Command(CommandError),
}

impl From<WireError> for DropReason {
    fn from(error: WireError) -> Self {
        match error {
            WireError::Json(error) => Self::Malformed(error.to_string()),
            WireError::Version(version) => Self::Version(version),
            WireError::Length(length) => Self::Length(length),
        }
    }
}

/// A request of the kernel that does not fit the state of its lockspace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum OddRequest {
    /// Ignored; the kernel's listing shows whether it is a new lockspace.
    #[error("second join of a lockspace")]
    SecondJoin,
    /// Deferred until the leave is complete.
    #[error("join of a lockspace that is still being left")]
    JoinWhileLeaving,
    /// Ignored: the first leave continues.
    #[error("second leave of a lockspace")]
    SecondLeave,
    /// Answered with success.
    #[error("leave of a lockspace it never joined")]
    LeaveWithoutJoin,
}
