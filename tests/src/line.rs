// SPDX-License-Identifier: GPL-2.0-only
//! The processes of a machine, and the messages between them.

use cmand_core::Effect;
use cmand_core::changes::Outcome;
use dlm_controld_core::FenceState;
use fenced_core::node::Request;

/// The settings of a file are its index in `Env::files`, and so is its text.
pub(crate) type Index = usize;

/// An input of the service thread.
#[derive(Debug, Clone)]
pub(crate) enum ServiceInput {
    Effect(Effect),
    Outcome(Outcome<Index>),
    Timeout,
}

/// The daemons that a machine runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DaemonKind {
    Cmand,
    Fenced,
    Controld,
    Groupd,
}

/// A run of a daemon: the number is never the same for two of them.
pub(crate) type Process = (DaemonKind, u64);

/// A message from one daemon to another.
#[derive(Debug)]
pub(crate) enum Line {
    /// From a client to cmand.
    Ask(Ask),
    /// From cmand to a client.
    News(News),
    /// From a client to fenced.
    Request(Request),
    /// Any other input of fenced.
    Fenced(fenced_core::node::Input),
    /// From fenced to a client: the victims, and whether unfencing is pending.
    State(FenceState, bool),
    /// To cmand's service thread.
    Notice(ServiceInput),
    /// The other end is no more.
    Gone,
}

/// A request from a client to cmand.
#[derive(Debug, Clone)]
pub(crate) enum Ask {
    /// Views and quorum from now on.
    Subscribe,
    Join(String),
    Leave(String),
    Send(String, Vec<u8>),
    /// These boots were fenced: tell the client if one of them is heard.
    WatchEnded(Vec<(cmand_core::NodeId, cmand_core::BootId)>),
    /// A liveness probe with this number.
    Probe(u64, cmand_core::NodeId, Option<cmand_core::BootId>),
    /// Tell the client of ties from now on.
    WatchTies,
    /// The other node of a tie was fenced.
    TieBroken(cmand_core::Tie, cmand_core::Fencing),
    /// These nodes are kept out.
    KeepOut(Vec<(cmand_core::NodeId, Option<cmand_core::BootId>)>),
    /// These nodes have to be fenced, as known at this view.
    KeepListed(u64, Vec<cmand_core::NodeId>),
    /// The client works: the answer to cmand's question.
    Pong,
    /// A device says that this node is off.
    ReportedOff(cmand_core::NodeId),
    EndWindow,
    /// `quorum unblock`.
    Unblock,
    /// Any request that the membership thread answers.
    Poll,
}

/// A message from cmand to its clients.
#[derive(Debug, Clone)]
pub(crate) enum News {
    View(cmand_core::View),
    Quorum(bool),
    /// Running lockspaces may grant locks without quorum.
    Remnant,
    Group(cmand_core::GroupView),
    Message {
        group: String,
        from: u32,
        payload: Vec<u8>,
    },
    /// The other one of two nodes is silent, or no longer.
    Tie(Option<cmand_core::Tie>),
    /// The configuration file is another one now.
    Config,
    /// The question whether the client works; it answers [`Ask::Pong`].
    Ping,
    /// The answer to [`Ask::Poll`].
    Polled(Box<cmand_core::Status>),
    /// The others went on without this node.
    Expelled,
    /// A request came at a time when it cannot be granted.
    Refused,
}

/// Why a daemon ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    /// Killed, or in trouble: it is started again.
    Failed,
    /// This machine must be reset.
    Reset,
}
