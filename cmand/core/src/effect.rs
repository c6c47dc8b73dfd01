// SPDX-License-Identifier: GPL-2.0-only
//! The effects of a core, and its reasons for refusing a request.

use crate::BootId;
use crate::Endpoint;
use crate::Event;
use crate::GroupView;
use crate::Incarnation;
use crate::Instant;
use crate::LinkId;
use crate::NodeId;
use crate::RememberedConfig;
use crate::Tie;
use crate::View;
use crate::ViewId;
use crate::open_vote::OpenVote;
use crate::seal::Fingerprint;

/// Takes effects, in the order they must be carried out.
pub trait Sink {
    /// Takes the next effect, to be carried out after all those before it.
    fn push(&mut self, effect: Effect);
}

impl Sink for Vec<Effect> {
    fn push(&mut self, effect: Effect) {
        Self::push(self, effect);
    }
}

/// An action that a core asks its caller to carry out.
#[derive(Debug, Clone, PartialEq, Eq, strum::VariantNames)]
pub enum Effect {
    /// Send this datagram; it may get lost.
    Send {
        /// To this address, from this node's own on the same link.
        to: Endpoint,
        /// The whole datagram, sealed and ready to send.
        bytes: Vec<u8>,
    },
    /// The configuration with other nodes or votes that all members agreed to is in force here; the
    /// view that brought it follows. See [`crate::Core::await_config`].
    Reconfigured,
    /// The votes of a node are to be counted again, or no longer: it is back, or away. A
    /// configuration that says so ([`crate::Absent`]) is to be proposed to all members.
    Count {
        /// Id of the node in the configuration.
        node: NodeId,
        /// Whether its votes are to be counted.
        counts: bool,
    },
    /// A node that wants to join has another configuration, and this node's is that of its last
    /// view: it is to be offered by [`crate::Core::offer_config`].
    Behind {
        /// Id of the node that wants to join.
        node: NodeId,
        /// Where it was heard.
        at: Endpoint,
    },
    /// Another node offers its configuration to this one: see
    /// [`crate::Core::adopt_config`].
    Offered {
        /// The node that offers the file.
        from: NodeId,
        /// The whole file.
        text: String,
        /// Whether that node is quorate, so that the file is the active configuration. In a
        /// permissive cluster: whether its side outranks this node's.
        is_active: bool,
    },
    /// Something about the cluster's key.
    Key(KeyNews),
    /// A new view is in force here.
    View(View),
    /// The quorum state; after each view and whenever it changes.
    Quorum {
        /// Whether this node may act for the cluster.
        quorate: bool,
        /// Whether running lockspaces may grant locks: this node is quorate, or is in a remnant
        /// that lost quorum through clean leaves only.
        may_lock: bool,
        /// Why this node is inquorate; empty when it is quorate.
        reason: String,
    },
    /// A member of the view can be trusted from now on, or no longer.
    Peer {
        /// Id of the node in the configuration.
        node: NodeId,
        /// Incarnation of the node that is meant.
        incarnation: Incarnation,
        /// Whether the node is in the view and heard now.
        up: bool,
    },
    /// This link is the best of several to a node, and works in both directions. The choice changes
    /// seldom: only when the link fails, or a better link is steady again.
    BestLink {
        /// Id of the node in the configuration.
        node: NodeId,
        /// Number of the best network, the same on all nodes.
        link: LinkId,
    },
    /// A new view of a group this node is a member of, or was until now.
    Group(GroupView),
    /// A message to a group this node is a member of.
    Message {
        /// Name of the group the message was sent to.
        group: String,
        /// Node whose client sent the message; may be this node.
        from: NodeId,
        /// The message as the sender gave it to [`crate::Core::send`].
        payload: Vec<u8>,
    },
    /// A member told all others something; see [`crate::Core::tell`].
    Told {
        /// Node that told it; may be this node.
        from: NodeId,
        /// The content of the message.
        payload: Vec<u8>,
    },
    /// The others went on without this incarnation, which held groups. Nothing follows.
    Expelled {
        /// How this node found out, one line for logs.
        reason: String,
    },
    /// The others went on without this node, which held nothing: it joins again
    /// as this new incarnation.
    Rejoining {
        /// The incarnation that this node joins again with.
        incarnation: Incarnation,
        /// How this node found out, one line for logs.
        reason: String,
        /// The stateless groups that this node is no longer a member of. Its undelivered messages
        /// to them are discarded.
        dropped: Vec<String>,
    },
    /// The cluster does not take this node. Nothing follows.
    Refused {
        /// The message of the refusing node: the cause, and what would help.
        reason: String,
    },
    /// This node has left cleanly and the others know. Nothing follows.
    Left,
    /// The answer to [`crate::Core::probe`].
    Probed {
        /// Token that [`crate::Core::probe`] was given with the question.
        token: u64,
        /// Whether the node answered a heartbeat sent after the question.
        alive: bool,
    },
    /// A boot that was said to have ended is heard; see [`crate::Core::watch_ended`].
    Returned {
        /// Id of the node in the configuration.
        node: NodeId,
        /// Incarnation that is heard, perhaps another than the one that was fenced.
        incarnation: Incarnation,
        /// The boot that was named as ended and is running all the same.
        boot: BootId,
        /// Set if the boot was not named as ended: it is no member, and still has the view with
        /// this number. The receiver decides whether it may run.
        stale_view: Option<u64>,
    },
    /// The other of two voting nodes is silent, and this node may go on alone once the other is
    /// fenced: [`crate::Core::confirm_fenced`]. None: the tie is over.
    Tie(Option<Tie>),
    /// The members whose fence devices are worth asking, because they have missed a heartbeat:
    /// [`crate::Core::report_off`]. It replaces the last list.
    Late(Vec<NodeId>),
    /// Send this to the witness until it grants or refuses: [`crate::Core::witness_answered`].
    /// `None` withdraws an unanswered petition, and so does the end of the core.
    Petition(Option<Petition>),
    /// Write the state file, after all earlier writes: [`crate::Core::stored`].
    Remember(StateWrite),
    /// This boot of an expelled node asks to be reset, and no quorate node is known.
    PeerExpelled(NodeId, BootId),
    /// Pass the lease that began at this time to the watchdog's holder; see [`crate::Core::arm`].
    Lease(Instant),
    /// The same for the last lease of an expelled node. The holder must then surrender.
    LastLease(Instant),
    /// Log this event.
    Event(Event),
}

/// A question to the quorum witness: may this half decide the successor of this view?
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Petition {
    /// The identity of the only witness that may answer.
    pub witness: u128,
    /// The view in which the tie occurred.
    pub view: ViewId,
    /// The voters of the half, in ascending order.
    pub nodes: Vec<NodeId>,
}

/// The progress of a key rotation, as seen in packets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyNews {
    /// Another node uses the prepared key, so it is committed. Call [`crate::Core::take_key`] once
    /// it is in the key file.
    InForce(Fingerprint),
    /// All members use this key, and the former one is no longer accepted.
    Settled(Fingerprint),
    /// This key was in doubt, and the cluster did not activate it.
    Dropped(Fingerprint),
}

pub(crate) type RequestResult = Result<(), RequestError>;

/// A request was not accepted and changed nothing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RequestError {
    /// The group name is empty or too long.
    GroupName,
    /// The payload is too long.
    PayloadLength,
    /// This node is a member of the group already, or becoming one.
    AlreadyMember,
    /// This node is not a member of the group.
    NotMember,
    /// Too much waits to be sent; later there is room again.
    Full,
    /// There are as many groups as there can be.
    TooManyGroups,
    /// This node is leaving, expelled or refused.
    Ended,
    /// The daemon waits for its address or its watchdog, and runs no core yet.
    NotStarted,
    /// Local clients are members of groups.
    GroupsJoined,
    /// The watchdog is armed, and the local member of this group has not left it cleanly.
    Armed(String),
    /// A maintenance window is not possible, for this reason.
    Window(String),
}

impl std::fmt::Display for RequestError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::GroupName => "a group name must be 1 to 128 bytes long",
            Self::PayloadLength => "a group message must not exceed 32768 bytes",
            Self::AlreadyMember => "this node is already a member of the group",
            Self::NotMember => "this node is not a member of the group",
            Self::Full => "the send queue is full; try again later",
            Self::TooManyGroups => "there are too many groups",
            Self::Ended => "this node is leaving the cluster or was expelled from it",
            Self::NotStarted => "cmand waits for its address or watchdog; see `cman_tool status`",
            Self::Window(why) => return write!(f, "cannot begin a maintenance window: {why}"),
            Self::Armed(group) => {
                return write!(
                    f,
                    "the watchdog must stay armed, because the client of group {group:?} has not \
                     left cleanly; stop that client, after a restart if it has failed"
                );
            }
            Self::GroupsJoined => {
                "local clients are still members of groups; stop them first. If the leave is \
                 forced, a node that has lockspaces is fenced"
            }
        })
    }
}

impl std::error::Error for RequestError {}

/// One version of the state file, for the next incarnation's [`crate::Config`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StateWrite {
    /// The number that later views must exceed. It never decreases.
    pub view_floor: u64,
    /// The configuration of the last quorate view.
    pub config: RememberedConfig,
    /// The mark of that view's voters, if they are a half that can resume.
    pub half: Option<u64>,
    /// The ballots since the last installed view.
    pub open: Option<OpenVote>,
    pub(crate) serial: u64,
}
