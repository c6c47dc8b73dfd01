// SPDX-License-Identifier: GPL-2.0-only
//! The protocol of cmand's control socket, and a client for it.
//!
//! A subscribed connection receives one ordered stream of events, with virtual synchrony: views,
//! group views and group messages arrive in the same order at every member that receives them.
//! A message that is delivered in a view follows that view and precedes the next. Every member of
//! the view receives the message, including the sender, unless it leaves the cluster first.
//!
//! Only the primary component forms new views. A node that loses quorum keeps its last view and
//! receives [`Event::Quorum`] with `quorate: false`. If the partition heals before a later view is
//! formed, the node continues in its view. Otherwise a node with group members is expelled
//! ([`Event::Expelled`]), and a node without any rejoins as a new incarnation. For the one
//! exception, see [`Request::GroupJoinStateless`].

pub mod binary;
pub mod health;
mod session;
pub mod timeline;

use std::path::Path;
use std::time::Duration;

use cluster_rt::client;
use cluster_rt::client::CALL_TIMEOUT;
use cluster_rt::client::CallError;
use serde::Deserialize;
use serde::Serialize;

pub use cluster_rt::client::Refusal;
pub use cluster_rt::client::RefusalKind;
pub use cmand_view::BootId;
pub use cmand_view::Departed;
pub use cmand_view::Departure;
pub use cmand_view::Fencing;
pub use cmand_view::GROUP_NAME_LIMIT;
pub use cmand_view::GroupView;
pub use cmand_view::Incarnation;
pub use cmand_view::Member;
pub use cmand_view::NodeId;
pub use cmand_view::PAYLOAD_LIMIT;
pub use cmand_view::RoundTrips;
pub use cmand_view::Tie;
pub use cmand_view::View;
pub use cmand_view::groups;
pub use cmand_view::protocols;
pub use cmand_view::watchdog::Armed;
pub use cmand_view::watchdog::Driver;
pub use cmand_view::watchdog::Lease;
pub use cmand_view::watchdog::Terms;
pub use cmand_view::watchdog::marks::Claim as PillClaim;
pub use session::Session;

/// Where cmand listens.
pub const SOCKET: &str = "/run/cluster/cmand.sock";

/// A request to cmand.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    /// The state of this node and the cluster. Anybody may ask.
    Status,
    /// All configured nodes. Anybody may ask.
    Nodes,
    /// The warnings and margins that health checks need. Anybody may ask.
    Health,
    /// The last failure. Anybody may ask.
    Timeline,
    /// The debug log kept in memory.
    Dump,
    /// Send this connection events from now on: first the present view, if
    /// there is one, and the present quorum state; groups as they are joined.
    Subscribe {
        /// Name of the client, for status and logs.
        client: String,
        /// The client answers [`Event::Ping`] while it is a member of a group. When it does not,
        /// for as long as `answer_ms` of the configuration says, its node can be put out of the
        /// cluster.
        #[serde(default)]
        answers: bool,
    },
    /// The answer to [`Event::Ping`], sent by the loop that does the client's work.
    Pong,
    /// Join a group; the group view with this node in `joined` follows.
    GroupJoin {
        /// Name of the group; cmand creates it when its first member joins.
        group: String,
    },
    /// Leave a group; a last group view without this node follows.
    GroupLeave {
        /// Name of a group that this client has joined.
        group: String,
    },
    /// Send to all members of a joined group, this node included. Only a refusal is answered:
    /// otherwise the message comes back in its place in the group's order.
    GroupSend {
        /// Name of a group that this client has joined.
        group: String,
        /// The message; opaque to cmand. At most [`PAYLOAD_LIMIT`] bytes.
        #[serde(with = "payload")]
        payload: Vec<u8>,
    },
    /// Ask whether a node lives, that is, answers a heartbeat sent after this question. The reply
    /// is [`Reply::Alive`], after two heartbeats at most.
    Probe {
        /// Id of the node in the configuration.
        node: NodeId,
        /// Boot to which the answer must belong; none: any, for a node that was never seen.
        boot_id: Option<BootId>,
    },
    /// Query the watchdog lease of a node that is being fenced. The reply is [`Reply::PillLease`].
    PillLease {
        /// Id of the node in the configuration.
        node: NodeId,
        /// The boot that must end; none: the one in which the node last was a member.
        boot_id: Option<BootId>,
        /// Also revoke the lease of that boot, which resets the node. This cannot be undone.
        revoke: bool,
    },
    /// Watch these boots, which were fenced: [`Event::Returned`] tells when one of them is heard
    /// all the same. Only the connection that asked last is told, until it closes.
    WatchEnded {
        /// All boots to watch; this list replaces the one sent before.
        ended: Vec<Ended>,
    },
    /// Keep these nodes out of every view, until this is asked again with other nodes: they were
    /// cut off from storage and may go on running.
    KeepOut {
        /// All nodes to keep out; this list replaces the one sent before.
        nodes: Vec<Kept>,
    },
    /// Take no configuration without these nodes, until this is asked again with other nodes: they
    /// have to be fenced, and the file says how.
    KeepListed {
        /// Number of the last view that the caller has heard of. A node that fails later has to be
        /// fenced as well, until this is asked for that view.
        view: u64,
        /// All nodes that have to be fenced; this list replaces the one sent before, if that was
        /// not for a later view.
        nodes: Vec<NodeId>,
    },
    /// Tell this connection of ties ([`Event::Tie`]). It has the other node fenced, and says so by
    /// [`Request::TieBroken`]. Only the connection that asked last is told, until it closes.
    WatchTies,
    /// The other node of a tie was fenced, and did not answer after that: this one may go on.
    TieBroken {
        /// The tie as [`Event::Tie`] told it.
        tie: Tie,
        /// When the node was fenced, by whom and by which method.
        fencing: Fencing,
    },
    /// Let a cluster that waits for all its nodes begin without those that were never seen.
    Unblock,
    /// Take this node's configuration file for that of the cluster: this node forms views with it,
    /// and goes on although it hears nodes that have another file.
    AcceptConfig,
    /// The configuration that is in force, as text.
    Config,
    /// Have all members take another configuration. Answered when each of them has looked at it:
    /// done, or refused with what one of them has against it, and then nobody has taken it.
    /// Closing the connection aborts the push, unless every member has already voted for it.
    PushConfig {
        /// Text of the whole configuration file.
        text: String,
    },
    /// Switch this node alone to a configuration, as a restart would. Refused unless the cluster
    /// follows `corosync.conf` and has no fenced.
    ImposeConfig {
        /// Text of the whole configuration file.
        text: String,
    },
    /// Have all members take another key. Answered by [`Reply::Rotated`] when all of them use it,
    /// or refused with what one of them has against it, and then nobody has taken it.
    RotateKey {
        /// Content of the new key file, 32 to 4096 bytes.
        key: NewKey,
    },
    /// Leave the cluster cleanly and end the daemon. Refused as busy while
    /// groups have local members, unless forced.
    Leave {
        /// Leave although local clients are members of groups. They count as failed there, so that
        /// others fence this node for what these clients hold.
        force: bool,
    },
    /// Like [`Request::GroupJoin`], for a member that holds nothing. With `[fence] enabled =
    /// false`, an evicted node that has only such members is not expelled. cmand discards their
    /// undelivered messages, closes their connections, and rejoins as a new incarnation.
    GroupJoinStateless {
        /// Name of the group; cmand creates it when its first member joins.
        group: String,
    },
    /// After the reply, group messages to this connection are [`binary`] frames. A [`Connection`]
    /// cannot read those; use [`cluster_rt::frame::Decoder::take_body`].
    Binary,
    /// The round-trip times of the links to the other nodes. Anybody may ask.
    RoundTrips,
    /// Send this connection [`Event::Remnant`] from now on.
    WatchRemnant,
    /// Send this connection [`Event::PeerExpelled`] from now on.
    WatchExpelled,
    /// Send this connection [`Event::Late`] from now on.
    WatchLate,
    /// A fence device says "off" for this node. Until its next heartbeat, it times out after two
    /// heartbeat intervals.
    ReportedOff {
        /// Id of the node in the configuration.
        node: NodeId,
    },
    /// Open, replace or end the maintenance window. [`Status::uninformed`] shows when the other
    /// members have it.
    Maintenance {
        /// The members that are not evicted while they are unreachable; none: all members.
        nodes: Vec<NodeId>,
        /// The length of the window, of which at most 900 count; 0 ends it.
        seconds: u32,
    },
}

impl Request {
    /// Whether users without privileges may ask it. The man page lists these requests.
    #[must_use]
    pub fn is_public(&self) -> bool {
        match self {
            Self::Status | Self::Nodes | Self::Health | Self::RoundTrips | Self::Timeline => true,
            Self::Dump
            | Self::Subscribe { .. }
            | Self::Pong
            | Self::GroupJoin { .. }
            | Self::GroupJoinStateless { .. }
            | Self::Binary
            | Self::GroupLeave { .. }
            | Self::GroupSend { .. }
            | Self::Probe { .. }
            | Self::PillLease { .. }
            | Self::WatchEnded { .. }
            | Self::KeepOut { .. }
            | Self::KeepListed { .. }
            | Self::WatchTies
            | Self::WatchRemnant
            | Self::WatchExpelled
            | Self::WatchLate
            | Self::ReportedOff { .. }
            | Self::Maintenance { .. }
            | Self::TieBroken { .. }
            | Self::Unblock
            | Self::AcceptConfig
            | Self::Config
            | Self::PushConfig { .. }
            | Self::ImposeConfig { .. }
            | Self::RotateKey { .. }
            | Self::Leave { .. } => false,
        }
    }
}

/// A key for the cluster.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct NewKey(#[serde(with = "payload")] pub Vec<u8>);

impl std::fmt::Debug for NewKey {
    /// Shows no secret.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("NewKey")
    }
}

/// A boot of a node that was fenced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ended {
    /// Id of the node in the configuration.
    pub node: NodeId,
    /// The boot that has ended.
    pub boot_id: BootId,
}

/// A node that is kept out of views.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Kept {
    /// Id of the node in the configuration.
    pub node: NodeId,
    /// Boot that is kept out; none: all boots of the node.
    pub boot_id: Option<BootId>,
}

/// Answers to requests.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reply {
    /// Accepted; each request says what has happened by then.
    Done,
    /// The reply to [`Request::Status`].
    Status(Box<Status>),
    /// The reply to [`Request::Nodes`].
    Nodes(Vec<Node>),
    /// The reply to [`Request::Health`].
    Health(Box<health::Health>),
    /// The reply to [`Request::Timeline`]; none if no member has seen a failure.
    Timeline(Option<Box<timeline::Timeline>>),
    /// The reply to [`Request::Dump`].
    Dump(String),
    /// The reply to [`Request::Probe`].
    Alive(bool),
    /// The reply to [`Request::PillLease`]: the lease, and what the node's pill disks must show.
    PillLease(Lease, Option<PillClaim>),
    /// The reply to [`Request::Config`].
    Config(String),
    /// The reply to [`Request::RotateKey`].
    Rotated {
        /// Name of the key that all members use now.
        key: String,
        /// Name of the key of before, which opens nothing any more.
        former: String,
    },
    /// To [`Request::AcceptConfig`]: a sentence about each node with another file.
    Accepted(Vec<String>),
    /// The reply to [`Request::RoundTrips`]. It omits links without a sample.
    RoundTrips(Vec<LinkTimes>),
}

/// An event that cmand sends to a subscriber.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Event {
    /// A new view.
    View(View),
    /// The quorum state as this node sees it now; also follows each view.
    Quorum {
        /// Whether this node may act for the cluster.
        quorate: bool,
        /// Why not, in plain words; empty when quorate.
        reason: String,
    },
    /// A new view of a joined group.
    Group(GroupView),
    /// A message to a joined group.
    Message {
        /// Name of the group the message was sent to.
        group: String,
        /// Node whose client sent it; this node, too, receives what it sent.
        from: NodeId,
        /// The message as the sender gave it to [`Request::GroupSend`].
        #[serde(with = "payload")]
        payload: Vec<u8>,
    },
    /// A boot that was fenced answered a heartbeat sent after [`Request::WatchEnded`] named it, so
    /// it was not fenced. Told again every few seconds while that is so.
    Returned {
        /// Id of the node in the configuration.
        node: NodeId,
        /// Incarnation of the node that answered.
        incarnation: Incarnation,
        /// The boot that was named as ended and is running all the same.
        boot_id: BootId,
        /// Set if the boot was not named as ended: it is no member, and still has the view with
        /// this number. The receiver decides whether it may run.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        stale_view: Option<u64>,
    },
    /// Asks whether this client works; it must answer [`Request::Pong`]. Sent only to clients that
    /// subscribed with `answers`.
    Ping,
    /// Two nodes vote, and the other one is silent: this one goes on alone once it is fenced
    /// ([`Request::TieBroken`]). None: that is over. Told after [`Request::WatchTies`] and whenever
    /// it changes.
    Tie(Option<Tie>),
    /// Another configuration is in force, and the file has it.
    Config {
        /// The `config_version` of the configuration.
        version: u32,
    },
    /// The others went on without this node. It must be reset; nothing more
    /// follows.
    Expelled {
        /// How this node found out, one line for logs.
        reason: String,
    },
    /// Until the next [`Event::Quorum`]: this node is inquorate only because others left cleanly,
    /// and its running lockspaces may grant locks. Sent only after [`Request::WatchRemnant`].
    Remnant,
    /// The members that have missed a heartbeat, while the others have half of the votes. It
    /// replaces the last list. Sent only after [`Request::WatchLate`].
    Late(Vec<NodeId>),
    /// An expelled node asks to be reset, because no node is quorate. It repeats this every
    /// detection time. Sent only after [`Request::WatchExpelled`].
    PeerExpelled {
        /// The node.
        node: NodeId,
        /// Its boot.
        boot_id: BootId,
    },
}

/// The membership state of this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Membership {
    /// Waiting for enough nodes to form a view, or for a view to join.
    Joining,
    /// A member of a view.
    Member,
    /// Asked to leave cleanly; the daemon ends when the other members know.
    Leaving,
    /// Expelled: the cluster continued without this node, which must be reset.
    Expelled,
}

/// The state of the daemon, for `cman_tool status`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Status {
    /// Version of the daemon.
    pub version: String,
    /// The protocol in use: the highest that all members support.
    #[serde(default)]
    pub protocol: u16,
    /// The highest protocol that this daemon supports.
    #[serde(default)]
    pub protocol_max: u16,
    /// Version of the active configuration.
    #[serde(default)]
    pub config_version: u32,
    /// Name of the cluster.
    pub cluster: String,
    /// Fingerprint of this node's cluster key: eight hexadecimal digits.
    #[serde(default)]
    pub key: String,
    /// Id of this node in the configuration.
    pub node: NodeId,
    /// Name of the node in the configuration.
    pub name: String,
    /// The node's address on link 0.
    pub address: String,
    /// This node's addresses on all links.
    #[serde(default)]
    pub addresses: Vec<String>,
    /// The membership state of this node.
    pub membership: Membership,
    /// Number of the view, 0 before the first.
    pub view: u64,
    /// Number of members of the view; 0 before the first.
    pub members: usize,
    /// The expected votes: as configured, or else the sum over all configured nodes.
    pub expected_votes: u32,
    /// Votes of the reachable members.
    pub total_votes: u32,
    /// Votes of this node.
    pub node_votes: u32,
    /// Votes needed for quorum.
    pub quorum: u32,
    /// Whether this node is quorate.
    pub quorate: bool,
    /// Why this node is inquorate; empty when it is quorate.
    pub reason: String,
    /// Groups with local members.
    pub groups: Vec<String>,
    /// Names of connected subscribers.
    pub clients: Vec<String>,
    /// One sentence for each node of this cluster with a mismatched configuration.
    pub foreign: Vec<String>,
    /// Health warnings, one sentence each.
    #[serde(default)]
    pub troubles: Vec<String>,
    /// The longest scheduling delay of one of this node's heartbeats, in milliseconds.
    pub longest_pause_ms: u64,
    /// Counters by name: packets in, out, and dropped by reason.
    pub counters: std::collections::BTreeMap<String, u64>,
    /// The quorum witness, if one is configured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub witness: Option<Witness>,
    /// This node's watchdog device, if it is armed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub watchdog: Option<Driver>,
    /// The maintenance window, if one is open.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maintenance: Option<Maintenance>,
    /// Names of the members that have not confirmed the last change of the maintenance window.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub uninformed: Vec<String>,
}

/// A time in which some members are not evicted for being unreachable.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Maintenance {
    /// Names of these members.
    pub nodes: Vec<String>,
    /// Seconds until it ends.
    pub left_s: u64,
}

impl std::fmt::Display for Maintenance {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (nodes, left_s) = (self.nodes.join(", "), self.left_s);
        write!(f, "evictions of {nodes} are postponed for {left_s} s")
    }
}

/// The quorum witness, as this node sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Witness {
    /// Its IP address and port.
    pub address: String,
    /// The id of the enrolment.
    pub id: String,
    /// Whether it could resolve a tie.
    pub state: WitnessState,
}

/// Whether the witness could resolve a tie.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum WitnessState {
    /// The first ping is outstanding.
    Unknown,
    /// It replies.
    Ready,
    /// It does not respond.
    Unreachable,
    /// The enrolment cannot be used; a health warning says why.
    Unusable,
}

/// A configured node, for `cman_tool nodes`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Node {
    /// Id of the node in the configuration.
    pub node: NodeId,
    /// Name of the node in the configuration.
    pub name: String,
    /// The node's address on link 0.
    pub address: String,
    /// Votes the configuration gives it; 0 if it does not count towards quorum.
    pub votes: u32,
    /// Whether the node is a member of the view.
    pub member: bool,
    /// Whether the node is reachable.
    pub heard: bool,
    /// Whether it is another node that is expelled and still runs. It does not count as reachable.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub expelled: bool,
    /// Milliseconds since a packet from the node last arrived; null if none ever has.
    pub silent_ms: Option<u64>,
    /// The longest gap between packets of this incarnation that ended before the detection timeout,
    /// in milliseconds. Compare it with detection_ms to see the margin.
    pub longest_silent_ms: u64,
    /// The node's incarnation, while it is a member.
    pub incarnation: Option<Incarnation>,
    /// Number of the view it joined in; 0 if not a member.
    pub joined_view: u64,
    /// Seconds since the epoch when it joined, on this node's clock.
    pub joined_at: Option<u64>,
    /// The links between it and this node; for this node its own addresses.
    #[serde(default)]
    pub links: Vec<Link>,
}

/// The state of a link between two nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum LinkState {
    /// An address of this node itself.
    Own,
    /// The link works in both directions.
    Up,
    /// The link works in both directions, but heartbeats were lost recently.
    Unsteady,
    /// One-way: the other node receives this node's packets, but nothing arrives from it.
    Mute,
    /// One-way: packets arrive from the other node, but it receives none from this node.
    Deaf,
    /// The link works in neither direction.
    Down,
}

/// A link between a node and this one, for `cman_tool links`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Link {
    /// Number of the link in the configuration, from 0. DLM traffic can use any link, except with
    /// a node whose `wire` is `in-tree`, where it uses link 0.
    pub link: u8,
    /// The node's address on the link.
    pub address: String,
    /// The directions in which the link works.
    pub state: LinkState,
    /// Whether the link carries group messages to the node. Heartbeats use all links.
    pub used: bool,
    /// Milliseconds since a packet from the node last arrived on the link; null if none ever has.
    pub silent_ms: Option<u64>,
}

/// The measured times of a link.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkTimes {
    /// Id of the peer.
    pub node: NodeId,
    /// Number of the link in the configuration.
    pub link: u8,
    /// The samples since cmand last started on either node.
    pub round_trips: RoundTrips,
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
    client::call::<Request, Reply, Event>("cmand", path, limit, request)
}

/// Connects, for subscribing.
///
/// # Errors
/// See [`CallError`].
#[cfg(feature = "tokio")]
pub async fn connect(path: &Path) -> Result<Connection, CallError> {
    client::connect("cmand", path).await
}

/// Payloads travel as base64 text: JSON has no bytes.
mod payload {
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;
    use serde::Deserialize;
    use serde::Deserializer;
    use serde::Serializer;
    use serde::de::Error;

    pub(super) fn serialize<S: Serializer>(bytes: &[u8], s: S) -> Result<S::Ok, S::Error> {
        s.serialize_str(&STANDARD.encode(bytes))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(d: D) -> Result<Vec<u8>, D::Error> {
        let text = String::deserialize(d)?;
        STANDARD.decode(text).map_err(D::Error::custom)
    }
}
