// SPDX-License-Identifier: GPL-2.0-only
//! The events of a run.

use cmand_core::{Instant, LinkId, Petition};
use watchdog_core::pill::Command;

use crate::line::{DaemonKind, End, Line, Process};

/// A message from cmand to the kernel.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Update {
    /// This node is this incarnation.
    Own(u64),
    /// Whether another node is up, and in which incarnation.
    Node {
        other: u32,
        incarnation: u64,
        up: bool,
    },
    /// The best link to another node.
    BestLink { other: u32, link: LinkId },
    /// Whether this node may act.
    Quorum(bool),
    /// The number of the cluster's new key.
    Key(u8),
}

/// An event for the POSIX locks of a machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PlockStep {
    /// A program does something.
    Program,
    /// The tasks in the module run.
    Run,
    /// dlm_controld reads the device.
    Read,
}

#[derive(Debug)]
pub(crate) enum HolderStep {
    /// The holder decides whether to feed.
    Check,
    Feed,
    /// The holder dies, and the kernel feeds once more when it closes the device.
    Close,
    Renew {
        process: u64,
        start: Instant,
        is_last: bool,
    },
    Read {
        disk: usize,
        submitted: Instant,
        command: Command,
    },
}

/// Something that happens between the nodes and the witnesses.
#[derive(Debug, Clone)]
pub(crate) enum WitnessStep {
    /// The timeout of a node's client.
    Send(u32),
    /// A node's cmand opens or withdraws a petition.
    Petition(u32, Option<Petition>),
    /// A node's petition reaches the witness.
    Request(u32, Vec<u8>),
    /// A reply reaches a node. The flag says whether it is a grant.
    Reply(u32, Vec<u8>, bool),
    /// The faults of the witnesses change.
    Disturb,
}

impl WitnessStep {
    /// The machine on which it happens.
    pub(crate) fn node(&self) -> Option<u32> {
        match self {
            Self::Send(node) | Self::Reply(node, ..) => Some(*node),
            Self::Petition(..) | Self::Request(..) | Self::Disturb => None,
        }
    }
}

/// Something that happens.
#[derive(Debug)]
pub(crate) enum Event {
    /// Something arrives at an end of a connection.
    Arrive { connection: u64, side: usize },
    /// A request for a connection arrives.
    Dial { connection: u64 },
    /// A kernel looks after a connection and sends.
    Look { node: u32, boot: u32, with: u32 },
    /// A kernel reads connections and delivers.
    Receive { node: u32, boot: u32, with: u32 },
    /// Something in a kernel is due.
    Timer { node: u32, boot: u32 },
    /// A kernel that was without quorum for a moment has it again.
    Quorate { node: u32, boot: u32 },
    /// The next step of an orderly shutdown.
    Shutdown { node: u32, boot: u32 },
    /// A datagram of a cmand arrives.
    Datagram {
        link: LinkId,
        from: u32,
        to: u32,
        bytes: Vec<u8>,
    },
    /// Something in a cmand is due.
    Beat { node: u32, process: u64 },
    /// A write of a cmand reaches the disk.
    Synced {
        node: u32,
        process: u64,
        write: cmand_core::StateWrite,
    },
    /// A cmand asks whether its clients and its lock wires work.
    Ask { node: u32, process: u64 },
    /// cmand tells its kernel.
    Update {
        node: u32,
        process: u64,
        update: Update,
    },
    /// A daemon says something to another one on its machine.
    Line {
        node: u32,
        boot: u32,
        from: Process,
        to: Process,
        line: Box<Line>,
    },
    /// A service manager starts a daemon.
    Begin {
        node: u32,
        boot: u32,
        who: DaemonKind,
    },
    /// The kernel notices that a daemon's socket is closed.
    Closed {
        node: u32,
        boot: u32,
        who: DaemonKind,
    },
    /// An operator looks after a machine that says it must be reset.
    Operator { node: u32, boot: u32 },
    /// Something in a fenced is due.
    FenceTimer { node: u32, process: u64 },
    /// A fence device carries out the request of a node's agent, and resets a machine.
    Agent { node: u32, victim: u32 },
    /// An agent switches a machine on again, or reads its status.
    SwitchOn {
        node: u32,
        process: u64,
        job: fenced_core::power::Job,
    },
    /// The operator looks at a machine that was switched off.
    CheckOutlet { node: u32 },
    /// Something that this fenced does with a rack's devices.
    Rack {
        node: u32,
        process: u64,
        step: Box<crate::racks::steps::Step>,
    },
    /// Something that happens in a rack, whatever the state of fenced.
    Device(crate::racks::steps::DeviceStep),
    /// An agent that has waited for its device reaches it.
    AgentConnects {
        node: u32,
        boot: u32,
        victim: u32,
        act_ms: u64,
    },
    /// A fence agent says how it ended.
    AgentSays {
        node: u32,
        process: u64,
        victim: u32,
        run: u64,
        success: Option<fenced_core::Success>,
        /// It has done nothing to a victim that was idle when it began.
        is_lie: bool,
    },
    /// A job of a fenced reaches the shared storage.
    San {
        node: u32,
        boot: u32,
        process: u64,
        job: Box<(u64, storage_core::disk::Job)>,
    },
    /// The exclusion before an agent has ended.
    Excluded { node: u32, process: u64, run: u64 },
    /// The holder of a watchdog acts.
    Holder {
        node: u32,
        boot: u32,
        step: HolderStep,
    },
    /// A watchdog that expired at this time completes the reset.
    WatchdogReset { node: u32, expires_ms: u64 },
    /// A fenced continues the watchdog method.
    FenceStep {
        node: u32,
        process: u64,
        run: u64,
        step: watchdog_core::fencing::Step,
    },
    /// An operator switches the storage of a machine on that was cut off.
    Unfence { node: u32 },
    /// Something in a dlm_controld is due.
    DaemonTimer { node: u32, process: u64 },
    /// The deadlock detector of a dlm_controld runs.
    Search { node: u32, process: u64 },
    /// dlm_controld reads its kernel's events, and then the result of a job, if any.
    Report {
        node: u32,
        process: u64,
        report: Option<Box<dlm_controld_core::node::Input>>,
    },
    /// The kernel carries out what its lock daemon wants.
    Control { node: u32, process: u64 },
    /// A client does something.
    Client { node: u32, boot: u32 },
    /// A client joins or leaves the lockspace.
    Mount { node: u32, boot: u32 },
    /// Something happens to POSIX locks of a machine.
    Plock {
        node: u32,
        boot: u32,
        step: PlockStep,
    },
    /// Something happens between a node and a quorum witness.
    Witness(WitnessStep),
    /// A machine gets power.
    Boot { node: u32 },
    /// The configuration file of a machine becomes the right one.
    Correct { node: u32, boot: u32 },
    /// An operator pushes a configuration file.
    Push,
    /// An operator or Pacemaker makes a request.
    Command,
    /// An operator rotates the key.
    Rotate,
    /// An operator looks for files that only a person can mend.
    MendFiles,
    /// The parts of the network come together.
    Reconnect,
    /// Other links fail than before.
    Links,
    /// A groupd polls cmand, and its clients act.
    GroupdTick { node: u32, process: u64 },
    /// A random fault.
    Disturb,
    /// The only fault of a run.
    SingleFault,
    /// The healthy nodes must have recovered from that fault.
    RecoveryDeadline,
    /// The next step of a drill.
    Drill,
    /// A random fault of a node at a delicate moment.
    Strike { node: u32 },
    /// A node's agent reports success, and has switched the wrong outlet.
    WrongPlug { node: u32, victim: u32 },
    /// The liveness probe after that has ended.
    Verified { node: u32, is_alive: bool },
    /// The fence devices and the network fail together.
    Outage,
    /// A daemon exits.
    End {
        node: u32,
        who: DaemonKind,
        why: End,
    },
    /// An orderly shutdown is complete.
    Halt { node: u32 },
    /// A watchdog or a poison pill resets a machine.
    Reset { node: u32 },
    /// A fenced starts, continues or ends a fencing operation.
    Operation {
        node: u32,
        process: u64,
        effect: Box<fenced_core::Effect>,
    },
    /// Checkers that look at everything.
    Inspect,
}

impl Event {
    /// The node and its boot, if the event is dropped once that boot has ended.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the others name no boot")]
    pub(crate) fn boot(&self) -> Option<(u32, u32)> {
        match *self {
            Self::Look { node, boot, .. }
            | Self::Receive { node, boot, .. }
            | Self::Timer { node, boot, .. }
            | Self::Quorate { node, boot, .. }
            | Self::Shutdown { node, boot, .. }
            | Self::Line { node, boot, .. }
            | Self::Begin { node, boot, .. }
            | Self::Closed { node, boot, .. }
            | Self::Operator { node, boot, .. }
            | Self::AgentConnects { node, boot, .. }
            | Self::Holder { node, boot, .. }
            | Self::San { node, boot, .. }
            | Self::Client { node, boot, .. }
            | Self::Mount { node, boot, .. }
            | Self::Plock { node, boot, .. }
            | Self::Correct { node, boot, .. } => Some((node, boot)),
            _ => None,
        }
    }
}
