// SPDX-License-Identifier: GPL-2.0-only
//! The facts that a core reports. Log lines, counters and health warnings all derive from them.

/// Defines an enum and its `Display` from a table with one row per variant. With `-> Type`, each
/// row also has a value, which `class()` returns.
macro_rules! messages {
    ($(#[$meta:meta])* $vis:vis enum $name:ident {
        $($variant:ident $({ $($field:ident: $type:ty),* })? => $text:literal;)*
    }) => {
        $(#[$meta])*
        #[derive(Debug, Clone, PartialEq, Eq)]
        $vis enum $name {$(
            #[doc = concat!("`` ", $text, " ``")]
            $variant $({$(#[doc = "See the variant's message."] $field: $type),*})?,
        )*}

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                match self {$(
                    #[allow(unused_variables, reason = "a message may omit fields")]
                    Self::$variant $({ $($field),* })? => write!(f, $text),
                )*}
            }
        }
    };
    ($(#[$meta:meta])* $vis:vis enum $name:ident -> $class:ty {
        $($variant:ident $({ $($field:ident: $type:ty),* })? => $value:expr, $text:literal;)*
    }) => {
        messages! {
            $(#[$meta])* $vis enum $name { $($variant $({ $($field: $type),* })? => $text;)* }
        }

        impl $name {
            fn class(&self) -> $class {
                match self {$(
                    #[allow(unused_variables, reason = "a class may ignore fields")]
                    Self::$variant $({ $($field),* })? => $value,
                )*}
            }
        }
    };
}

mod detail;
mod warning;

pub use detail::BootstrapBlocker;
pub use detail::Difference;
pub(crate) use detail::Eviction;
pub use detail::IdConflict;
pub use detail::IdHolder;
pub use detail::Mismatch;
pub use detail::Named;
pub use detail::NodeList;
pub use detail::ViewSummary;
pub use warning::DlmImpact;
pub use warning::JoinObstacle;
pub use warning::LinkFault;
pub(crate) use warning::Subject;
pub use warning::Warning;
pub use warning::WitnessWait;

use std::net::SocketAddr;

use cmand_view::protocols::TOO_OLD;

use crate::BootId;
use crate::Incarnation;
use crate::LinkId;
use crate::NodeId;
use crate::seal::Drop;
use crate::seal::Fingerprint;

/// The importance of an event in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Level {
    /// Unusual, but handled.
    Warn,
    /// A normal change that matters to an operator.
    Info,
    /// A step of the protocol, for developers.
    Debug,
}

/// An event's log level, and the counter that it increments.
type Class = (Level, Option<&'static str>);

const WARN: Class = (Level::Warn, None);
const INFO: Class = (Level::Info, None);
const DEBUG: Class = (Level::Debug, None);

messages! {
    /// Something that happened in a core. `Display` gives the log line.
    pub enum Event -> Class {
        // These can occur for every packet. They are counted, and never become an effect.
        PacketReceived => (Level::Debug, Some("packets_in")), "packet received";
        PacketSent => (Level::Debug, Some("packets_out")), "packet sent";
        PacketDropped { reason: Drop } => (Level::Debug, Some(reason.name())),
            "packet dropped: counter={reason}";
        HeartbeatUnproven => (Level::Debug, Some("heartbeats_unproven")),
            "heartbeat has no recent echo";
        RoundImplausible => (Level::Debug, Some("absurd_rounds")), "round is too far ahead";

        // Transport.
        DropsBegan { reason: Drop, from: SocketAddr } => WARN,
            "dropped a packet: counter={reason} from={from}";
        DropsContinued { reason: Drop, more: u64, last_from: SocketAddr } => WARN,
            "dropped packets: counter={reason} more={more} last_from={last_from}";
        LinkSwitched { node: NodeId, link: LinkId } => (Level::Debug, Some("link_changes")),
            "group messages switched to another link: node={node} link={link}";
        NodeRestarted { node: NodeId, incarnation: Incarnation } => INFO,
            "node restarted: node={node} incarnation={incarnation}";
        JoinRejected { conflict: IdConflict } => WARN, "join rejected: {conflict}";
        PeerOutdated { node: NodeId, protocol: u16 } => WARN,
            "node {node} {TOO_OLD}: protocol={protocol}";
        KeyActivated { key: Fingerprint, former: Fingerprint } => INFO,
            "new key activated: key={key} former={former}";
        KeySettled { key: Fingerprint } => INFO, "all members use the new key: key={key}";
        KeyDiscarded { key: Fingerprint, active: Fingerprint } => INFO,
            "discarding a key that the cluster did not activate: key={key} present={active}";

        // Failure detector.
        NodeReachable { node: NodeId } => INFO, "node heard: node={node}";
        NodeUnreachable { node: NodeId, silent_ms: u64 } => INFO,
            "node silent: node={node} silent_ms={silent_ms}";
        HeartbeatLate { node: NodeId, silent_ms: u64, detection_ms: u64 } => WARN,
            "heartbeat late: node={node} silent_ms={silent_ms} of={detection_ms}";
        DaemonExited { node: NodeId, incarnation: Incarnation, silent_ms: u64 } =>
            (Level::Warn, Some("last_words")),
            "node failed: its cmand exited without a clean leave: node={node} \
             incarnation={incarnation} silent_ms={silent_ms}";
        Paused { paused_ms: u64 } => (Level::Warn, Some("pauses")),
            "this node was not scheduled: paused_ms={paused_ms}";
        FencingRefuted { node: NodeId } => WARN,
            "node is still running although fencing reported success: node={node}";
        FencedBootRunning { node: NodeId, boot: BootId } => WARN,
            "fenced node is still running: node={node} boot={boot}";

        // Membership.
        Proposing { round: u64, members: NodeList } => DEBUG,
            "proposing: round={round} members={members}";
        ProposalRejected { round: u64 } => DEBUG, "proposal rejected: round={round}";
        ProposalUnanswered { node: NodeId } => WARN,
            "node did not answer a view proposal; retrying without it: node={node}";
        ViewInstalled { view: ViewSummary } => INFO, "view: {view}";
        GroupTableDiffers { view: u64 } => WARN,
            "the group table of view {view} differs from this node's";
        GroupTableMalformed => WARN, "the view's group table is malformed; not joining";
        NodeLeaving { node: NodeId } => INFO, "node is leaving: node={node}";
        LeaseRevoked { node: NodeId, boot: BootId } => INFO,
            "watchdog lease revoked: node={node} boot={boot}";
        NodeBarred { node: NodeId } => WARN,
            "fabric-fenced node is barred from rejoining: node={node}: reset it, restore its \
             storage access, then run `fence_tool unfence`";
        WindowOpened { nodes: NodeList, left_s: u64 } => INFO,
            "maintenance window: nodes {nodes} are not evicted for {left_s} s";
        WindowClosed => INFO, "the maintenance window has ended";
        TieWon { node: NodeId } => INFO, "node fenced; continuing without it: node={node}";
        TieResultStale { node: NodeId } => WARN,
            "ignoring a fencing result for a tie that has ended: node={node}";
        TieReopened { node: NodeId } => WARN,
            "fenced node is still running; inquorate until it is fenced again: node={node}";
        WitnessAsked { view: u64, nodes: NodeList } => INFO,
            "tie: asking the witness: view={view} nodes={nodes}";
        WitnessGranted { view: u64 } => INFO, "the witness chose this half: view={view}";
        WitnessRefused { view: u64 } => WARN, "the witness refused this half: view={view}";
        WitnessAhead { view: u64, recorded: u64 } => WARN,
            "the witness has recorded a later view, so view numbers skip ahead; this is expected \
             only after all nodes lost their state files: view={view} recorded={recorded}";
        MismatchFound { mismatch: Mismatch } => WARN, "{mismatch}; it is not admitted";
        MismatchExplained { mismatch: Mismatch } => WARN, "{mismatch}";
        QuorumConflict { mismatch: Mismatch } => WARN,
            "{mismatch}; it also has quorum, so both sides are blocked to prevent split brain: \
             stop one side; only if that side uses no shared storage, run `cman_tool config \
             accept` on this node instead";
        BootstrapBlocked { cause: BootstrapBlocker } => WARN, "cannot form a new cluster: {cause}";
        ConfigAccepted => WARN, "an operator accepted this node's configuration";

        // Services.
        TooManyGroups { group: String } => WARN,
            "cannot join group: too many groups: group={group:?}";
        ConfigApplied => INFO, "configuration applied";
        ConfigSettled => INFO, "all reachable nodes have applied the configuration";
        ConfigNeedsView => WARN,
            "cannot apply the configuration: its nodes or votes differ from the active ones";
        RestoringVotes { node: NodeId } => INFO,
            "node has rejoined; proposing to count its votes again: node={node}";
        SuspendingVotes { node: NodeId } => INFO,
            "node is absent; proposing to stop counting its votes: node={node}";

        // Health warnings.
        WarningRaised { warning: Warning } => WARN, "{warning}";
        ClientRecovered { client: String } => INFO,
            "{client} on this node is responding again, or has exited";
        DaemonsRecovered { node: Named } => INFO, "all daemons on {node} are responding again";
        DlmRecovered { node: Named } => INFO, "the DLM connection to {node} works again";
        MtuRecovered { node: Named } => INFO, "large packets reach {node} again";
        LinkRecovered { node: Named, link: LinkId } => INFO, "link {link} to {node} works again";
        StorageRecovered => INFO, "the state file cmand.view is up to date again";
    }
}

impl Event {
    /// The level at which the daemon logs the event.
    #[must_use]
    pub fn level(&self) -> Level {
        self.class().0
    }

    /// The entry of [`crate::Status::counters`] that counts the event.
    #[must_use]
    pub fn counter(&self) -> Option<&'static str> {
        self.class().1
    }
}
