// SPDX-License-Identifier: GPL-2.0-only
//! The inputs and outputs of a [`Node`](super::Node).

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use crate::BootId;
use crate::GroupView;
use crate::Incarnation;
use crate::NodeId;
use crate::Tie;
use crate::View;
use crate::domain::Config;
use crate::domain::Effect;
use crate::domain::State;
use crate::domain::commands;
use crate::domain::ensure;
use crate::plugs;
use crate::power;
use crate::snapshot::Contents;
use crate::turns::TieStart;
use crate::victim::Success;
use crate::wire::Message;

/// Identifies the agents and options with which a node unfences itself.
pub type Digest = [u8; 32];

/// The part of a configuration on which decisions depend.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The settings of the domain.
    pub domain: Config,
    /// The nodes that unfence themselves when they join.
    pub unfencing: BTreeMap<NodeId, Digest>,
    /// `None` leaves shared storage unwatched.
    pub storage: Option<storage_core::Settings>,
}

/// What the previous daemon has stored.
#[derive(Debug, Clone, Default)]
pub struct Stored {
    /// From [`Output::Save`].
    pub state: Contents,
    /// From [`Output::SaveTie`].
    pub tie: Option<TieStart>,
    /// From [`Output::SaveUnfencing`].
    pub unfencing: Option<Digest>,
    /// From [`storage_core::Output::Save`].
    pub luns: BTreeSet<String>,
    /// From [`power::Output::Save`].
    pub owed: Vec<power::Owed>,
}

/// The receiver of a reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Caller {
    /// The connection.
    pub client: u64,
    /// The request's id on that connection.
    pub id: u64,
}

/// An input. Those from cmand must keep their order. Fields named `at` are seconds since the epoch.
#[derive(Debug, strum::VariantNames)]
#[expect(missing_docs, reason = "the variants describe their fields")]
pub enum Input {
    /// A cluster view.
    View(View),
    /// Whether this node is quorate.
    Quorum(bool),
    /// A view of the domain's group.
    Group(GroupView),
    /// A delivered message, and its sender.
    Message(NodeId, Box<Message>),
    /// A boot answers that was fenced, or that has the superseded view `stale_view`.
    Returned {
        node: NodeId,
        incarnation: Incarnation,
        boot_id: BootId,
        stale_view: Option<u64>,
    },
    /// This boot of an expelled node asks to be reset.
    PeerExpelled(NodeId, BootId),
    /// The start or the end of a tie.
    Tie(Option<Tie>),
    /// [`Node::next_timeout`](super::Node::next_timeout) has passed.
    Timeout,
    /// A client's request.
    Request(Caller, Request),
    /// A client has disconnected.
    ClientGone(u64),
    /// An operation waits for [`Effect::Begin`] before an agent that takes up to `limit_ms`.
    AgentReady {
        node: NodeId,
        run: u64,
        limit_ms: u64,
        step: String,
    },
    /// A node still runs after its power method with this index has reported success.
    Refuted(NodeId, u32),
    /// The result of an [`Effect::Fence`].
    Fenced {
        node: NodeId,
        run: u64,
        result: Result<Success, String>,
        at: u64,
    },
    /// The result of an [`Output::Probe`]: whether the node is running.
    Probed(u64, Result<bool, String>),
    /// The result of an [`Output::Restore`].
    Restored(u64, Result<(), String>),
    /// Whether an [`Output::Unfence`] has succeeded.
    Unfenced(u64, bool),
    /// A new configuration was read, in which the `renamed` ids belong to other machines. A usable
    /// one supersedes any that is prepared.
    ConfigRead {
        renamed: BTreeSet<NodeId>,
        is_usable: bool,
    },
    /// The last usable configuration is ready.
    ConfigPrepared(Box<Settings>),
    /// A result or a request that concerns shared storage.
    Storage(storage_core::Input),
    /// The progress of an agent that switches power.
    Power(power::Input),
    /// What a power method says about a node, or a reason to ask it.
    Plug(plugs::Input),
}

/// A request that changes something.
#[derive(Debug, Clone, strum::VariantNames)]
#[expect(missing_docs, reason = "the variants describe their fields")]
pub enum Request {
    /// Send this client the state from now on.
    Subscribe,
    /// With a reason, have this node fenced if the client disconnects.
    FenceWhenGone { reason: Option<String> },
    /// Make a node a victim, in this boot or in any.
    Fence {
        node: NodeId,
        boot_id: Option<BootId>,
        reason: String,
    },
    /// Clear a victim that is off or, with `is_alive`, that the operator knows to be running.
    Acknowledge {
        node: NodeId,
        is_alive: bool,
        at: u64,
    },
    /// Admit a fabric-fenced node again. With `by_hand`, its storage access is already restored.
    Unfence { node: NodeId, by_hand: bool },
    /// Fence a node if necessary, and reply when it is fenced.
    Ensure {
        node: NodeId,
        accept_fabric: bool,
        reason: String,
    },
}

/// The reply to a [`Request`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// It has taken effect.
    Done,
    /// It has failed for this node, and will have no effect.
    Refused(NodeId, Refusal),
    /// The result of [`Request::Ensure`].
    Ensured(NodeId, Result<(), ensure::Failure>),
}

/// Why a request about a node has failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Refusal {
    /// It is not configured.
    Unknown,
    /// Its id belongs to another machine in a newer configuration.
    Renamed,
    /// It is not a victim.
    NotVictim,
    /// It is a member, so it is not off.
    Member,
    /// It answers heartbeats, so it is not off.
    Alive,
    /// The liveness probe has failed with this error.
    Unprobed(String),
    /// It is not fabric-fenced.
    NotCutOff,
    /// It stays fabric-fenced, for this reason.
    StillCutOff(String),
    /// The domain has not agreed.
    Command(commands::Failure),
}

/// Why a prepared configuration is not applied yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Obstacle {
    /// The turns of the two nodes must not change during a tie.
    Tie,
    /// It removes a victim, and so its methods. Or it changes a victim's unfencing: an agent would
    /// not find the new key on the disks, and would report the node as fenced.
    Victim,
}

/// An action for the driver, which must keep their order.
#[derive(Debug, strum::VariantNames)]
#[expect(missing_docs, reason = "the variants describe their fields")]
pub enum Output {
    /// An effect of the domain.
    Domain(Box<Effect>),
    /// Ask cmand to report these boots if they answer.
    WatchEnded(Vec<(NodeId, BootId)>),
    /// Ask cmand to bar these nodes, in one boot or in any.
    KeepOut(Vec<(NodeId, Option<BootId>)>),
    /// Ask cmand to keep the victims in the configuration.
    KeepListed(State),
    /// Send the state to a subscriber.
    State {
        client: u64,
        state: State,
        awaits_unfencing: bool,
        /// The fabric-fenced nodes whose programs may still use their locks.
        stopping: Vec<NodeId>,
    },
    /// Answer a request.
    Reply(Caller, Reply),
    /// Check for a client whether a boot of a node, or any, is running: [`Input::Probed`].
    Probe {
        number: u64,
        client: u64,
        node: NodeId,
        boot_id: Option<BootId>,
    },
    /// Restore the storage access that a method has removed: [`Input::Restored`].
    Restore {
        number: u64,
        node: NodeId,
        method: Option<u32>,
    },
    /// Start this attempt to unfence the local node at once: [`Input::Unfenced`].
    Unfence(u64),
    /// Kill the agents of that attempt.
    CancelUnfencing,
    /// End any maintenance window, because group messages stall while a member is silent.
    EndWindow,
    /// Store the state durably.
    Save(Contents),
    /// Store the start of the tie until the next boot.
    SaveTie(Option<TieStart>),
    /// Store the completed unfencing until the next boot.
    SaveUnfencing(Option<Digest>),
    /// The prepared configuration is active.
    Reconfigured,
    /// The prepared configuration has to wait.
    Deferred(Obstacle),
    /// This node has accused itself for this reason.
    SelfAccused(String),
    /// An action on shared storage, other than a message or an eviction.
    Storage(storage_core::Output),
    /// An action that switches a fenced node on again.
    Power(power::Output),
    /// A question about a node's power, or its result.
    Plug(plugs::Output),
}
