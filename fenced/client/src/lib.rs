// SPDX-License-Identifier: GPL-2.0-only
//! The protocol of fenced's control socket, and a client for it.
//!
//! The rule for recovery: if a member failed in cluster view V, its locks can be recovered once a
//! [`State`] with `view >= V` does not list it as a victim. fenced reports only states that the
//! whole fence domain has agreed on.

mod answers;
pub mod storage;

use std::path::Path;
use std::time::Duration;

use cluster_rt::client;
use cluster_rt::client::CALL_TIMEOUT;
use cmand_client::BootId;
use cmand_client::NodeId;
use serde::Deserialize;
use serde::Serialize;

pub use answers::Answer;
pub use answers::Finding;
pub use answers::Past;
pub use answers::Plan;
pub use answers::PlannedMethod;
pub use answers::PlannedStep;
pub use answers::Tested;
pub use answers::Why;
pub use cluster_rt::client::CallError;
pub use cluster_rt::client::Refusal;
pub use cluster_rt::client::RefusalKind;

/// Where fenced listens.
pub const SOCKET: &str = "/run/cluster/fenced.sock";

/// How [`Why::doing`] begins while a request about the node cannot be withdrawn, and has not taken
/// effect.
pub const UNAGREED: &str = "waiting for the fence domain to agree on";

/// A request to fenced.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    /// The state of the fence domain. Anybody may ask.
    Status,
    /// The plan for fencing a node. Anybody may ask.
    Plan {
        /// Id of the node in the configuration.
        node: NodeId,
    },
    /// Why a node is a victim or none, and what is done about it. Anybody may ask.
    Why {
        /// Id of the node in the configuration.
        node: NodeId,
    },
    /// The former victims, and how each was cleared. Anybody may ask.
    History,
    /// The LUNs of all nodes. Anybody may ask.
    Storage,
    /// Check the disks of a lockspace that is about to start. Answered when this node may write to
    /// them. Refused if one is unsafe to share, if reservations cannot protect one, or if they have
    /// not after 30 s with quorum.
    Cover {
        /// The name of the lockspace.
        lockspace: String,
    },
    /// Have reservations protect the LUNs that a running lockspace has gained. Answered like
    /// [`Request::Cover`].
    Extend {
        /// The name of the lockspace.
        lockspace: String,
    },
    /// Have each device of a node asked from here how the node is, which changes nothing. Refused
    /// while this node fences, and given up when it begins to.
    Test {
        /// Id of the node in the configuration.
        node: NodeId,
    },
    /// Validate the fencing of a candidate configuration with this node's agents and secrets. Runs
    /// the agents for their metadata only, and changes nothing.
    Validate {
        /// The whole file.
        text: String,
    },
    /// The debug log kept in memory.
    Dump,
    /// Send this connection [`Event`]s from now on, first the present one.
    Subscribe {
        /// Name of the client, for logs.
        client: String,
    },
    /// Make a node a victim although it is a member: something on it failed that only a reset
    /// mends. Answered once the domain agreed on it. The other node of a tie is fenced without such
    /// an agreement, and the answer comes at once.
    ///
    /// Refused without quorum, and withdrawn if the connection closes before fenced has sent it to
    /// the domain. But a request waits for quorum if it comes from a subscriber, names a boot, or
    /// is against this node.
    Fence {
        /// Id of the node in the configuration.
        node: NodeId,
        /// The boot of it that is to end; none: whichever it is in. An
        /// accusation that comes late must not hit the boot after.
        boot_id: Option<BootId>,
        /// Why, one line for logs.
        reason: String,
    },
    /// Have this node fenced when this connection ends. For a client whose end leaves something in
    /// the kernel that nobody else would notice.
    FenceWhenGone {
        /// Why this node must be fenced then, one line; none: it need not be any longer.
        reason: Option<String>,
    },
    /// Another fenced is being started in this one's place. Refused unless this one was told to end
    /// and stayed for a client that it watches.
    GiveWay,
    /// An operator has reset a node that was cut off from storage: have its storage switched on, by
    /// the agents that cut it off, and let it be a member again in another boot. Refused while it
    /// runs in the boot that was cut off. Answered once the domain agreed on it, or without quorum
    /// once it has taken effect on this node.
    Unfence {
        /// Id of the node in the configuration.
        node: NodeId,
        /// The operator has switched its storage on himself: no agent is run and nothing is asked.
        #[serde(default)]
        by_hand: bool,
    },
    /// An operator has made sure that this victim, or the other node of a tie, is off or was reset.
    /// Answered once the domain agreed on it. Outside a tie, it is refused without quorum.
    Acknowledge {
        /// Id of the victim, or of the other node of a tie.
        node: NodeId,
        /// Its name, said by the operator although the node is a member and therefore runs; without
        /// it such a node is not acknowledged.
        #[serde(default)]
        alive: Option<String>,
    },
    /// Make sure that a node is fenced, and answer `Reply::Fenced(true)` when it is. A node that
    /// was fenced and has not been a member since is not fenced again, and a tie keeps its turns.
    ///
    /// There is no timeout. Refused if the node is running when the wait ends, or if this node has
    /// neither quorum nor a tie. A victim remains one after a refusal or a closed connection.
    EnsureFenced {
        /// Id of the node in the configuration.
        node: NodeId,
        /// Whether it is enough that the node is cut off from storage.
        #[serde(default)]
        accept_fabric: bool,
        /// Why, one line for logs.
        reason: String,
    },
    /// Whether a node is known to be power-fenced, and not a member since. The answer can be out of
    /// date, so recovery must use [`Request::EnsureFenced`].
    IsFenced {
        /// Id of the node in the configuration.
        node: NodeId,
    },
}

impl Request {
    /// Whether users without privileges may ask it. The man page lists these requests.
    #[must_use]
    pub fn is_public(&self) -> bool {
        match self {
            Self::Status | Self::Plan { .. } | Self::Why { .. } | Self::History | Self::Storage => {
                true
            }
            Self::Test { .. }
            | Self::Validate { .. }
            | Self::Dump
            | Self::Cover { .. }
            | Self::Extend { .. }
            | Self::Subscribe { .. }
            | Self::Fence { .. }
            | Self::EnsureFenced { .. }
            | Self::IsFenced { .. }
            | Self::FenceWhenGone { .. }
            | Self::GiveWay
            | Self::Unfence { .. }
            | Self::Acknowledge { .. } => false,
        }
    }
}

/// Answers to requests.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reply {
    /// Accepted; each request says what has happened by then.
    Done,
    /// To [`Request::Status`].
    Status(Box<Status>),
    /// To [`Request::Plan`].
    Plan(Plan),
    /// To [`Request::Why`].
    Why(Box<Why>),
    /// To [`Request::History`], the oldest first.
    History(Vec<Past>),
    /// To [`Request::Storage`].
    Storage(storage::Storage),
    /// To [`Request::Test`].
    Test(Vec<Tested>),
    /// To [`Request::Validate`]: the reasons to refuse the configuration, if any.
    Validated(Vec<Finding>),
    /// To [`Request::Dump`].
    Dump(String),
    /// To [`Request::EnsureFenced`] and [`Request::IsFenced`].
    Fenced(bool),
}

/// An event for a subscriber: the state of fenced, after each change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Event {
    /// The state as agreed now.
    State(State),
    /// A watched fence device of this node answers again, or does no longer.
    Device(Device),
}

/// A fence device as this node sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Device {
    /// Name of the device in the configuration.
    pub name: String,
    /// The device's fence agent.
    pub agent: String,
    /// Monitoring interval in seconds; 0 if the device is not monitored.
    pub monitor_s: u64,
    /// Time of the last check, in seconds since the epoch; 0 before the first.
    pub at: u64,
    /// Whether the device responded to the last check.
    pub answers: bool,
    /// The agent's error if the check failed; otherwise empty.
    pub failure: String,
}

/// The nodes that must still be fenced.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    /// Number of the last cluster view whose failures are in this state; 0
    /// until this node knows the domain's state.
    pub view: u64,
    /// Nodes that may still write to shared storage, by ascending id.
    pub victims: Vec<NodeId>,
    /// This node has yet to unfence itself, as with `fence_scsi`. Its writes to shared storage
    /// would fail, so it must not join a lockspace.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub awaits_unfencing: bool,
    /// Always true. Without it, a dlm_controld of 0.5.0 that outlives a restart of fenced would
    /// join lockspaces without [`Request::Cover`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub needs_cover: bool,
    /// Fabric-fenced nodes whose programs may not have noticed yet, and may still use their locks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stopping: Vec<NodeId>,
}

/// How a victim was cleared.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum How {
    /// A fence agent reported success.
    Agent,
    /// The node rejoined after a reboot.
    Member,
    /// An operator acknowledged it with fence_tool ack.
    Override,
}

impl std::fmt::Display for How {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Agent => "agent",
            Self::Member => "member",
            Self::Override => "override",
        })
    }
}

/// What keeps the next victim from being fenced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Wait {
    /// Nothing: there is no victim.
    None,
    /// This node is inquorate.
    Quorum,
    /// The domain's state has not arrived yet.
    Messages,
    /// The configured delay has not passed.
    Delay,
    /// An agent is running, on this node or on the fence master.
    Fencing,
}

impl std::fmt::Display for Wait {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::None => "none",
            Self::Quorum => "quorum",
            Self::Messages => "messages",
            Self::Delay => "delay",
            Self::Fencing => "fencing",
        })
    }
}

/// A tie: there are two voters, and they cannot reach each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Tie {
    /// The unreachable node.
    pub node: NodeId,
    /// What its fencing waits for.
    pub wait: TieWait,
}

/// What the fencing of the other node of a tie waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum TieWait {
    /// An operator, because this node has not been a member since it booted.
    Operator,
    /// The delay that decides the fence race, or the pause after a failed attempt.
    Delay,
    /// A running agent.
    Fencing,
    /// The new view: the node is fenced, and cmand is removing it.
    View,
}

impl std::fmt::Display for TieWait {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Operator => "operator",
            Self::Delay => "delay",
            Self::Fencing => "fencing",
            Self::View => "view",
        })
    }
}

/// A node's state in the fence domain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Node {
    /// Id of the node in the configuration.
    pub node: NodeId,
    /// Its name in the configuration.
    #[serde(default)]
    pub name: String,
    /// Whether it is in the cluster view.
    pub member: bool,
    /// Whether it is a victim.
    pub victim: bool,
    /// Why the node is a victim; empty if it is not.
    pub reason: String,
    /// How it was last fenced, if ever.
    pub how: Option<How>,
    /// The node that fenced it; 0 if it was never fenced.
    pub by: u32,
    /// When, seconds since the epoch on that node's clock; 0 if never.
    pub at: u64,
    /// Whether the node is fabric-fenced, and barred from rejoining until it is unfenced.
    #[serde(default)]
    pub cut_off: bool,
}

/// The state of the domain, for `fence_tool ls`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Status {
    /// Nodes that run fenced, by ascending id.
    pub members: Vec<NodeId>,
    /// Number of victims.
    pub victim_count: usize,
    /// Id of the victim being fenced; 0 if there is none.
    pub victim_now: u32,
    /// Id of the node that runs the agents; 0 if it is not known.
    pub master: u32,
    /// What the next victim waits for.
    pub wait: Wait,
    /// Number of the last cluster view taken into account.
    pub view: u64,
    /// The highest protocol that all members support; 0 if the daemon does not report it.
    #[serde(default)]
    pub protocol: u32,
    /// All configured nodes.
    pub nodes: Vec<Node>,
    /// The error of the last attempt, in one line; empty if it succeeded.
    pub last_failure: String,
    /// Set during a tie: there are two voters, and the other one is unreachable.
    #[serde(default)]
    pub tie: Option<Tie>,
    /// The current step of this node's agents: node, method, device and action; empty if none is
    /// running.
    #[serde(default)]
    pub doing: String,
    /// All configured fence devices.
    #[serde(default)]
    pub devices: Vec<Device>,
    /// Errors in the fencing configuration on this node, one line each.
    #[serde(default)]
    pub complaints: Vec<String>,
    /// Names of the nodes that no method fences after every kind of failure.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unfenceable: Vec<String>,
    /// The victim of the attempt in `last_failure`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_failed: Option<NodeId>,
    /// The power methods that this node has switched off, and has failed to switch on again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub switched_off: Vec<SwitchedOff>,
    /// The power methods that this node does not use, because they said "off" for a running node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub wrong_plugs: Vec<WrongPlug>,
}

/// A power method whose devices have all said "off" while its node ran.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct WrongPlug {
    /// Name of the node.
    pub name: String,
    /// Name of the method.
    pub method: String,
}

/// A power method whose devices may still be off after a fencing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct SwitchedOff {
    /// Name of the node that was to be fenced.
    pub name: String,
    /// Name of the method.
    pub method: String,
    /// The devices that are not known to be on, each with its status or error.
    pub failure: String,
}

/// The two halves of a subscriber's connection.
#[cfg(feature = "tokio")]
pub type Connection = (client::Sender, client::Receiver<Reply, Event>);

/// Asks one thing and waits [`CALL_TIMEOUT`] for the answer.
///
/// # Errors
/// See [`CallError`].
pub fn call(path: &Path, request: &Request) -> Result<Reply, CallError> {
    call_within(path, CALL_TIMEOUT, request)
}

/// Asks one thing and waits so long for the answer.
///
/// # Errors
/// See [`CallError`].
pub fn call_within(path: &Path, limit: Duration, request: &Request) -> Result<Reply, CallError> {
    client::call::<Request, Reply, Event>("fenced", path, limit, request)
}

/// Connects, for subscribing.
///
/// # Errors
/// See [`CallError`].
#[cfg(feature = "tokio")]
pub async fn connect(path: &Path) -> Result<Connection, CallError> {
    client::connect("fenced", path).await
}
