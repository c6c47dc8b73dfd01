// SPDX-License-Identifier: GPL-2.0-only
//! The inputs and outputs of a [`Node`](super::Node).

use crate::Effect;
use crate::FenceState;
use crate::Found;
use crate::GroupView;
use crate::NodeId;
use crate::View;
use crate::plock;

/// An input. Each source must keep its order, and the kernel's queued events precede the result of
/// a kernel job. Names are those of lockspaces.
#[derive(Debug, Clone, strum::VariantNames)]
#[expect(missing_docs, reason = "the variants describe their fields")]
pub enum Input {
    /// The daemon is connected to cmand, fenced and the kernel.
    Begin,
    /// A cluster view.
    View(View),
    /// Whether this node is quorate.
    Quorum(bool),
    /// Running lockspaces may grant locks without quorum.
    Remnant,
    /// A view of a joined group.
    Group(GroupView),
    /// A delivered message.
    Message {
        group: String,
        from: NodeId,
        payload: Vec<u8>,
    },
    /// cmand has refused the join of a lockspace's group.
    JoinRefused(String),
    /// fenced's state, and whether this node has yet to unfence itself.
    Fencing {
        state: FenceState,
        awaits_unfencing: bool,
    },
    /// A new fenced has accepted the connection.
    FencedReconnected,
    /// The kernel has created a lockspace with these `DLM_LSFL_*` flags.
    Join { name: String, flags: u32 },
    /// The kernel releases a lockspace, and may ask the other members to recover for it.
    Leave { name: String, recover: bool },
    /// A recovery has completed.
    Recovered(String),
    /// The file system of a running lockspace has withdrawn.
    Withdrawn(String),
    /// Some of the kernel's events were lost.
    EventsLost,
    /// All lockspaces of the kernel, listed while no event was queued.
    Listing(Vec<Found>),
    /// An [`Effect::Stop`] has completed.
    Stopped(String),
    /// The kernel has accepted an [`Effect::Start`], and may report its recovery later.
    Started {
        name: String,
        reports_recovery: bool,
    },
    /// The kernel has refused it with this negative errno.
    StartFailed { name: String, result: i32 },
    /// No task was waiting for an [`Effect::Answer`].
    Abandoned { name: String, incarnation: u64 },
    /// The result of an [`Effect::Run`].
    Ran { id: String, is_ok: bool },
    /// New settings for the POSIX locks.
    Reconfigured(plock::Config),
    /// [`Node::next_timeout`](super::Node::next_timeout) has passed.
    Timeout,
}

/// An action for the driver, which must keep their order.
#[derive(Debug, strum::VariantNames)]
pub enum Output {
    /// An effect of the lockspaces.
    Lockspace(Effect),
    /// An effect of the POSIX locks.
    Posix(plock::desk::Effect),
    /// Tell fenced whether any lockspace runs. If so, it has this node fenced if the daemon exits.
    Running(bool),
    /// Ask cmand for [`Input::Remnant`].
    WatchRemnant,
}
