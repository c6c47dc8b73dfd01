// SPDX-License-Identifier: GPL-2.0-only
//! The messages between cores, inside sealed packets (see [`crate::seal`]).
//!
//! A body is a piece of a message; most messages are one piece:
//! ```text
//! offset size  field (little-endian)
//!      0    4  number of the message, per sender
//!      4    2  index of this piece, from 0
//!      6    2  count of pieces, 1 to 256
//!      8    n  the piece
//! ```
//! A message is a type byte and its fields; all integers little-endian:
//! ```text
//! view id  = number u64, tag u64          ballot = round u64, proposer u32
//! member   = node u32, incarnation u64, boot 16 bytes
//! option X = u8 0, or u8 1 and X          list X = count u16, then X each
//! bytes    = length u32, then the bytes   bool   = u8 0 or 1
//!
//!  1 Heartbeat  boot 16, config u64, time u64, echo (incarnation u64, time u64),
//!               view option view id, flags u8 (1 quorate, 2 receiver is a member,
//!               4 blocked, 8 joining, 16 stopped, 32 founds, 64 waives), round u64,
//!               heard list u32,
//!               received u64, stable u64, unanswered_ms u32, silent u64, dead u64,
//!               largest u16, where flag 128: links (steady u8, any u8),
//!               protocol u16, lacks_module bool, later bytes (at most 64; see `health`),
//!               padding (count u16, then so many zeroes)
//!  2 Propose    ballot, base option view id, members list member
//!  3 Promise    ballot, base option view id, received u64, floor u64,
//!               pending option (ballot, value)
//!  4 Reject     ballot, promised ballot
//!  5 Accept     ballot, value
//!  6 Accepted   ballot
//!  7 Commit     view id
//!  8 Submit     view id, number u64, list chunk, received u64, highest u64
//!  9 Order      view id, list entry, stable u64
//! 10 Ack        view id, received u64, highest u64
//! 11 Stable     view id, stable u64
//! 12 Fetch      view id, first u64, last u64
//! 13 Fill       view id, entry
//! 14 FetchView  view id
//! 15 Install    value
//! 16 Refuse     incarnation u64, text bytes
//! 17 File       expected_votes u32, detection_ms u64, list (node u32, votes u32)
//! 18 File       the same, ties u8 (0 nobody, 1 fencing, 2 lowest, 3 highest, 4 first of), list
//!               node u32 (of 4), wait_for_all bool; where any of them is not the default.
//!               Ties 5 is a witness, whose identity u128 follows the list
//! 19 Offer      digest u64, count u16, index u16, bytes
//! 20 Run        view id, sequence u64, sender u32, number u64, list chunk, stable u64
//! 30 Lease      view id, node u32, option report (see `lease`)
//! 31 Lease      the same with a report, and marks
//! 32 Marks      marks
//! 33 Expelled   boot 16, incarnation u64, time u64
//! 34 Window     view id, serial (number u64, node u32), list node u32, left_ms u32,
//!               wants_answer bool
//! 35 Promise    as 3, then settled u64, since u64, list node u32
//!
//! chunk = more bool, bytes
//! entry = sequence u64, sender u32, number u64, chunk
//! value = view id, base option view id, flush u64, u8 (0 not quorate, 1 quorate, 3 quorate and
//!         takes u64), list (member, joined bool), list (member, fate), groups bytes
//! fate  = u8 0 failed, 1 left, 2 fenced and by u32, at u64, method option u32
//! ```
//! The bits of `silent` and `dead` are nodes by their places in the file, the lowest id first;
//! those of `steady` and `any` are links by their numbers.
//!
//! Unknown types, trailing bytes and values over a limit, such as a number of a
//! view, round or message above 2^48, are malformed: the packet is dropped and
//! counted. The version of all this is the packet's. Later releases add to it as
//! [`cmand_view::protocols`] says. Fields that need no agreement go at the end of the heartbeat,
//! where a receiver ignores unknown ones.

mod codec;
mod decode;
mod encode;
mod half;
mod health;
mod lease;
mod packing;
mod pieces;
mod stamps;
#[cfg(test)]
mod tests;

pub use codec::Malformed;
pub(crate) use codec::Reader;
pub(crate) use codec::Writer;
pub(crate) use half::HalfFields;
pub(crate) use health::Disk;
pub(crate) use health::Health;
pub(crate) use lease::Grant;
pub(crate) use lease::LeaseFields;
pub use lease::LeaseReport;
pub(crate) use packing::entries_of_run;
pub(crate) use packing::pack;
pub use pieces::Assembly;
pub(crate) use pieces::PREFIX;
pub use pieces::pieces;
pub(crate) use stamps::Stamps;

use std::sync::Arc;

use cmand_view::protocols;
use cmand_view::watchdog::marks::Marks;

use crate::BootId;
use crate::Departure;
use crate::Fencing;
use crate::Incarnation;
use crate::Member;
use crate::NodeId;
use crate::Ties;
use crate::ViewId;
use crate::endpoint::HeardOn;
use crate::open_vote::OpenVote;

/// What this build adds to its heartbeats after the health report.
pub(crate) const LATER_FIELDS: &[u8] = if cfg!(feature = "next-release") {
    b"next"
} else {
    b""
};

/// Most nodes in any list.
pub const NODE_LIMIT: usize = 64;

/// Longest chunk of a group operation; with its headers it fits one piece.
pub const CHUNK_LIMIT: usize = 1200;

/// Most chunks or entries in one message: more than the smallest that there are fit a packet.
pub const PACKED_LIMIT: usize = 256;

/// Longest encoded group table.
pub const GROUPS_LIMIT: usize = 96 * 1024;

/// Largest number of a view, a round or a message of a view. A million a second take nine
/// years to get there; what says more is wrong, and nothing is counted on from it.
pub const NUMBER_LIMIT: u64 = 1 << 48;

/// How far beyond its own a node lets others move the number of a view or a round at once. No
/// cluster comes so far in a lifetime, and one with a member that makes numbers up survives
/// 65,536 such moves.
pub const NUMBER_JUMP: u64 = 1 << 32;

/// Longest configuration file that is offered: 4 KiB for each node of the largest cluster.
pub const FILE_LIMIT: usize = 256 * 1024;

/// Longest part of an offered file. It takes five of the smallest packets, so most parts arrive
/// also where some packets are lost.
pub const PART_LIMIT: usize = 2048;

/// Longest payload that a daemon tells all members: a file as a JSON string, in which a character
/// of valid TOML takes twice its bytes at most.
pub const TELL_LIMIT: usize = 2 * FILE_LIMIT + 1024;

/// Longest text of a refusal.
pub const TEXT_LIMIT: usize = 512;

/// In the place of `quorate`: the view is quorate, and a digest follows.
const TAKES: u8 = 3;

/// A part of a configuration file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FilePart {
    /// Digest of the whole text; the same in all parts of a file, whoever sends them.
    pub digest: u64,
    /// The number of parts of the file, at least 1.
    pub count: u16,
    /// The place of this part, from 0.
    pub index: u16,
    /// At most [`PART_LIMIT`] bytes of the text; they may end in the middle of a character.
    pub bytes: Vec<u8>,
}

/// Orders attempts to decide on the next view.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ballot {
    /// Number of the attempt; of two ballots the one with the larger round wins.
    pub round: u64,
    /// Node that makes the attempt; decides between equal rounds, the larger id wins.
    pub proposer: NodeIdOrNone,
}

/// A node id, or 0 before the first ballot.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct NodeIdOrNone(pub u32);

/// A decided or proposed view with all that a member needs to install it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Value {
    /// Number and tag by which this view is known.
    pub id: ViewId,
    /// The view it follows; none for the first of a cluster.
    pub base: Option<ViewId>,
    /// Sequence number of the last message of the base that is delivered before this view.
    pub flush: u64,
    /// Whether the members may act while all of them that vote are heard.
    pub quorate: bool,
    /// With this view its members take another configuration, which changes nodes or votes: the
    /// digest of what majorities are counted by in it.
    pub takes: Option<u64>,
    /// Members by ascending node, and whether they joined in it.
    pub members: Vec<(Member, bool)>,
    /// Members of the base that are not in it, and what became of them. Where there is no base, a
    /// voting node that was fenced so that the members could begin without it.
    pub departed: Vec<(Member, Fate)>,
    /// The group table at the end of the base, encoded.
    pub groups: Vec<u8>,
}

/// The fate of a member that is not in the next view.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// The member failed, and may still hold its resources.
    Failed,
    /// The member left cleanly.
    Left,
    /// The member failed and was fenced before the next view was decided.
    Fenced(Fencing),
}

impl Fate {
    /// Why it is gone, in the words of views.
    #[must_use]
    pub fn departure(self) -> Departure {
        match self {
            Self::Left => Departure::Left,
            Self::Failed | Self::Fenced(_) => Departure::NodeFailed,
        }
    }

    /// How it was fenced, if that is known.
    #[must_use]
    pub fn fencing(self) -> Option<Fencing> {
        match self {
            Self::Fenced(fencing) => Some(fencing),
            Self::Failed | Self::Left => None,
        }
    }
}

impl Value {
    pub(crate) fn incarnations(&self) -> impl Iterator<Item = Member> {
        self.members.iter().map(|(member, _)| *member)
    }

    pub(crate) fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.incarnations().map(|member| member.node)
    }

    /// The member that is this node, in any incarnation.
    #[must_use]
    pub fn member(&self, node: NodeId) -> Option<&Member> {
        let mut members = self.members.iter().map(|(member, _)| member);
        members.find(|member| member.node == node)
    }

    /// Whether exactly this incarnation is a member.
    #[must_use]
    pub fn has(&self, node: NodeId, incarnation: Incarnation) -> bool {
        self.member(node)
            .is_some_and(|member| member.incarnation == incarnation)
    }
}

/// A piece of a group operation. A sender's chunks up to one without `more` are
/// one operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Chunk {
    /// Whether the operation goes on in the sender's next chunk.
    pub more: bool,
    /// Content of this chunk, at most [`CHUNK_LIMIT`] bytes; shared by all messages that carry it.
    pub bytes: Arc<[u8]>,
}

/// A chunk with its place in the order of a view.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// Place in the view's order, from 1.
    pub sequence: u64,
    /// Node whose client sent the chunk.
    pub sender: NodeId,
    /// The number of the chunk among the sender's chunks in this view, from 1.
    pub number: u64,
    /// The chunk as its sender submitted it.
    pub chunk: Chunk,
}

/// A sign of life.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Heartbeat {
    /// The sender's boot.
    pub boot: BootId,
    /// Digest of the sender's configuration.
    pub config: u64,
    /// The sender's clock.
    pub time: u64,
    /// The newest heartbeat the sender had from the receiver: proves that this
    /// packet was not made before.
    pub echo: (Incarnation, u64),
    /// The sender's view.
    pub view: Option<ViewId>,
    /// Whether the sender has the votes to act for the cluster, by its own file.
    pub quorate: bool,
    /// Whether it does not, because it met a node with another file that could, too.
    pub stopped: bool,
    /// Whether it may be of those that found the first view of a cluster.
    pub founds: bool,
    /// Whether an operator said that nodes which were never seen are not waited for.
    pub waives: bool,
    /// Whether the receiver's incarnation is a member of the sender's view.
    pub member: bool,
    /// Whether the sender needs a new view: it has promised a successor that it has not seen, or
    /// the witness may have granted the current one.
    pub blocked: bool,
    /// Whether the sender wants to be a member.
    pub joining: bool,
    /// Largest round the sender has seen.
    pub round: u64,
    /// Nodes the sender hears.
    pub heard: Vec<NodeId>,
    /// Messages of its view the sender has without a gap.
    pub received: u64,
    /// Messages of its view the sender knows everybody has.
    pub stable: u64,
    /// For how long one of the sender's daemons has not answered.
    pub unanswered_ms: u32,
    /// Members with a daemon that does not answer, as the sender finds.
    pub silent: u64,
    /// Members to which the sender's lock wire is dead.
    pub dead: u64,
    /// The largest datagram that lately came from the receiver on this link.
    pub largest: u16,
    /// On which links the sender hears the receiver; none where they share only one.
    pub links: Option<HeardOn>,
    /// The highest protocol that the sender knows.
    pub protocol: u16,
    /// Whether the sender runs the kernel's own lock manager although its file names ours.
    pub lacks_module: bool,
    /// Fields that later releases have added, at most [`LATER_LIMIT`] bytes.
    pub later: Vec<u8>,
    /// Zeroes at the end: whether a datagram of this length gets through.
    pub padding: u16,
}

/// Most bytes that later releases can add to a heartbeat: it must fit the smallest datagram.
pub const LATER_LIMIT: usize = 64;

impl Heartbeat {
    /// Whether the sender's protocol is below the minimum.
    pub(crate) fn is_outdated(&self) -> bool {
        self.protocol < protocols::CMAND.min
    }

    /// Whether this one gives no reason to think again about views and quorum where the other one
    /// of the same incarnation was taken into account.
    pub(crate) fn calls_for_the_same(&self, other: &Self) -> bool {
        let about_views = |beat: &Self| {
            (
                beat.boot,
                beat.config,
                beat.view,
                beat.quorate,
                beat.stopped,
                beat.founds,
                beat.waives,
                beat.member,
                beat.blocked,
                beat.joining,
            )
        };
        about_views(self) == about_views(other)
            && self.heard == other.heard
            && self.health().disk == other.health().disk
            && self.health().is_blank == other.health().is_blank
            && self.half() == other.half()
    }

    /// Makes the body of its packet so long, unless it is longer.
    pub(crate) fn pad(&mut self, body: usize) {
        self.padding = 0;
        let length = pieces::PREFIX + Message::Heartbeat(self.clone()).encode().len();
        self.padding = u16::try_from(body.saturating_sub(length)).unwrap_or(0);
    }
}

/// The settings that must be equal in the files of all nodes of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileSummary {
    /// Votes of the whole cluster.
    pub expected_votes: u32,
    /// A node silent for this long is suspected.
    pub detection_ms: u64,
    /// Nodes by ascending id, and their votes.
    pub nodes: Vec<(NodeId, u32)>,
    /// The rule that decides when no part of the cluster has a majority.
    pub ties: Ties,
    /// A cluster begins when all nodes that vote are there.
    pub wait_for_all: bool,
    /// The cluster runs fenced.
    pub has_fencing: bool,
}

impl FileSummary {
    /// Whether it has something that early versions do not know.
    fn has_rules(&self) -> bool {
        self.ties != Ties::Nobody || self.wait_for_all || !self.has_fencing
    }
}

/// The last change of a maintenance window.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WindowNotice {
    /// The number of the change, and the node that made it. The highest one is the last.
    pub serial: (u64, NodeId),
    /// The covered members; none if the window is closed.
    pub nodes: Vec<NodeId>,
    /// The time until the window ends.
    pub left_ms: u32,
    /// The sender does not know whether the receiver has this change.
    pub wants_answer: bool,
}

/// A message between cores.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Message {
    /// A sign of life, with what the sender knows of its view and hears of others.
    Heartbeat(Heartbeat),
    /// A proposer asks the nodes of the next view to take part in its ballot.
    Propose {
        /// The ballot of the proposer.
        ballot: Ballot,
        /// The view that is to be followed; none when the first view of a cluster is proposed.
        base: Option<ViewId>,
        /// Nodes that would be members of the next view.
        members: Vec<Member>,
    },
    /// Answer to `Propose`: the sender takes part in no earlier ballot and sends nothing more in
    /// the base.
    Promise {
        /// The ballot that is promised.
        ballot: Ballot,
        /// View the sender is in; none if it is in no view.
        base: Option<ViewId>,
        /// How many messages of the base the sender has without a gap.
        received: u64,
        /// Largest view number the sender has ever accepted.
        floor: u64,
        /// A next view that the sender accepted in an earlier ballot and that may have been
        /// decided.
        pending: Option<(Ballot, Value)>,
        /// The open vote of a sender without a view.
        open: Option<OpenVote>,
    },
    /// Answer to `Propose` or `Accept`: the sender has promised another ballot, or is in a later
    /// view.
    Reject {
        /// The ballot that is rejected.
        ballot: Ballot,
        /// The ballot that the sender has promised instead.
        promised: Ballot,
    },
    /// The proposer asks the nodes that promised to accept this next view.
    Accept {
        /// The ballot in which the view is proposed.
        ballot: Ballot,
        /// The proposed view, with all that is needed to install it.
        value: Value,
    },
    /// Answer to `Accept`: the sender has accepted the view of this ballot.
    Accepted {
        /// The ballot whose view was accepted.
        ballot: Ballot,
    },
    /// All nodes asked have accepted: the view is decided and can be installed.
    Commit {
        /// Number and tag of the decided view.
        id: ViewId,
    },
    /// A member asks the leader of the view to give these chunks places in the order. It
    /// acknowledges as well, as `Ack` does.
    Submit {
        /// View in which the chunk is to be ordered.
        view: ViewId,
        /// The number of the first chunk among the sender's chunks in the view, from 1; the others
        /// follow it.
        number: u64,
        /// Pieces of group operations that are to be ordered.
        chunks: Vec<Chunk>,
        /// Last sequence number up to which the sender has every message.
        received: u64,
        /// Highest sequence number the sender has.
        highest: u64,
    },
    /// The leader tells all members the places of chunks.
    Order {
        /// View whose order it is.
        view: ViewId,
        /// The chunks with their places in the order.
        entries: Vec<Entry>,
        /// Every member has all messages up to this sequence number, so they may be delivered.
        stable: u64,
    },
    /// The same as `Order` in fewer bytes: successive chunks of one sender, in successive places.
    Run {
        /// View whose order it is.
        view: ViewId,
        /// Place of the first chunk.
        sequence: u64,
        /// Who submitted the chunks.
        sender: NodeId,
        /// The sender's number of the first chunk.
        number: u64,
        /// The chunks, in order.
        chunks: Vec<Chunk>,
        /// As in `Order`.
        stable: u64,
    },
    /// Answer to `Order` and `Run`: how much of the order the sender has.
    Ack {
        /// View whose order it is.
        view: ViewId,
        /// Last sequence number up to which the sender has every message.
        received: u64,
        /// Highest sequence number the sender has; above `received` if messages are missing in
        /// between.
        highest: u64,
    },
    /// The leader tells all members how much of the order every one of them has.
    Stable {
        /// View whose order it is.
        view: ViewId,
        /// Every member has all messages up to this sequence number, so they may be delivered.
        stable: u64,
    },
    /// Asks for messages of a view that ends and that the sender lacks.
    Fetch {
        /// View whose order it is.
        view: ViewId,
        /// Sequence number of the first message asked for.
        first: u64,
        /// Sequence number of the last message asked for.
        last: u64,
    },
    /// Answer to `Fetch`: one of the messages asked for. Also sent by a proposer to who lacks it.
    Fill {
        /// View whose order it is.
        view: ViewId,
        /// The message with its place in the order.
        entry: Entry,
    },
    /// Asks what a decided view consists of; answered by `Install`.
    FetchView {
        /// Number and tag of the view that the sender does not know.
        id: ViewId,
    },
    /// Answer to `FetchView`: a decided view with all that is needed to install it.
    Install {
        /// The decided view; the receiver may be one of those that departed.
        value: Value,
    },
    /// Sent to a node that goes by another configuration file: what this file says.
    File {
        /// All that nodes must have the same in their files.
        summary: FileSummary,
    },
    /// Sent to a node that goes by an older configuration file: a part of the cluster's file.
    Offer {
        /// The receiver collects the parts until it has all of one file.
        part: FilePart,
    },
    /// A query about the watchdog lease of a node, or its answer.
    Lease {
        /// The sender's view, which lacks the node.
        view: ViewId,
        /// The node that is being fenced.
        node: NodeId,
        /// The answer; `None` in a query.
        report: Option<LeaseReport>,
    },
    /// The marks that the sender has written to its poison-pill disks.
    Marks(Marks),
    /// The sender is expelled, knows of no quorate node, and asks the receiver to reset it.
    Expelled {
        /// The sender's boot.
        boot: BootId,
        /// The incarnation and timestamp of the heartbeat that this answers.
        echo: (Incarnation, u64),
    },
    /// The sender's maintenance window.
    Window {
        /// The view that the window belongs to.
        view: ViewId,
        /// Its last change.
        notice: WindowNotice,
    },
    /// The cluster does not take the receiver.
    Refuse {
        /// Incarnation that is refused; another one of the same node ignores the message.
        incarnation: Incarnation,
        /// Why, and what would help.
        text: String,
    },
}

impl Message {
    /// Whether it carries messages of groups: the many that go on one link only.
    pub(crate) fn is_of_a_group(&self) -> bool {
        match self {
            Self::Submit { .. }
            | Self::Order { .. }
            | Self::Run { .. }
            | Self::Ack { .. }
            | Self::Stable { .. } => true,
            Self::Heartbeat(_)
            | Self::Propose { .. }
            | Self::Promise { .. }
            | Self::Reject { .. }
            | Self::Accept { .. }
            | Self::Accepted { .. }
            | Self::Commit { .. }
            | Self::Fetch { .. }
            | Self::Fill { .. }
            | Self::FetchView { .. }
            | Self::Install { .. }
            | Self::File { .. }
            | Self::Refuse { .. }
            | Self::Lease { .. }
            | Self::Marks(_)
            | Self::Expelled { .. }
            | Self::Window { .. }
            | Self::Offer { .. } => false,
        }
    }

    /// Whether it may call for another view. The others carry messages of the present one;
    /// a heartbeat shows by itself.
    pub(crate) fn is_about_views(&self) -> bool {
        match self {
            Self::Propose { .. }
            | Self::Promise { .. }
            | Self::Reject { .. }
            | Self::Accept { .. }
            | Self::Accepted { .. }
            | Self::Commit { .. }
            | Self::FetchView { .. }
            | Self::Install { .. }
            | Self::File { .. }
            | Self::Window { .. }
            | Self::Refuse { .. } => true,
            Self::Heartbeat(_)
            | Self::Submit { .. }
            | Self::Order { .. }
            | Self::Run { .. }
            | Self::Ack { .. }
            | Self::Stable { .. }
            | Self::Fetch { .. }
            | Self::Fill { .. }
            | Self::Lease { .. }
            | Self::Marks(_)
            | Self::Expelled { .. }
            | Self::Offer { .. } => false,
        }
    }
}
