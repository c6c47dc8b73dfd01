// SPDX-License-Identifier: GPL-2.0-only
//! The inputs and outputs of [`Storage`](crate::Storage).

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use cmand_view::NodeId;

use crate::Scheme;
use crate::disk::Job;
use crate::disk::LunId;
use crate::disk::Outcome;
use crate::report::Part;
use crate::report::Report;

/// The part of the configuration that concerns storage.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Settings {
    /// `None` if no node is fenced by reservation. The disks are then only read.
    pub scheme: Option<Scheme>,
    /// How long this node's storage may stall while a peer's works.
    pub timeout_ms: Option<u64>,
}

/// The state of the cluster's storage, as one node knows it.
#[derive(Debug, Default)]
pub struct Status {
    /// The LUNs of each node.
    pub reports: BTreeMap<NodeId, Report>,
    /// This node's obstacles to fencing that concern none of its LUNs.
    pub errors: Vec<String>,
    /// The nodes that have a key on all LUNs.
    pub registered: BTreeSet<NodeId>,
}

/// An input. The driver chooses the number of a request.
#[derive(Debug, Clone)]
#[expect(missing_docs, reason = "the variants describe their fields")]
pub enum Input {
    /// Jobs have ended.
    Done(Vec<(u64, Outcome)>),
    /// The node's block devices may have changed.
    Changed,
    /// This daemon or another has joined the domain, in the group view with this number.
    Joined(u64),
    /// A part of a report was delivered from this sender.
    Delivered(NodeId, Part),
    /// Exclude a victim from all LUNs, with a timeout.
    Exclude {
        request: u64,
        node: NodeId,
        limit_ms: u64,
    },
    /// Check and protect the disks of a lockspace that is about to start.
    Cover { request: u64, lockspace: String },
    /// Protect the LUNs that a running lockspace has gained.
    Extend { request: u64, lockspace: String },
}

/// An action for the driver.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Output {
    /// Start a job. Each one must end in an [`Input::Done`].
    Start(u64, Job),
    /// Send this to the domain, in total order.
    Send(Part),
    /// The answer to a request.
    Answer(u64, Result<(), String>),
    /// Store the LUNs to which this node has had access, until its next boot or clean stop.
    Save(BTreeSet<LunId>),
    /// Have this node fenced, for this reason.
    Evict(String),
    /// This boot was fenced.
    Fenced,
}

/// The pending outputs, and a logical clock that orders jobs, requests and announcements.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    clock: u64,
    outputs: Vec<Output>,
}

impl Outbox {
    pub(crate) fn tick(&mut self) -> u64 {
        self.clock += 1;
        self.clock
    }

    pub(crate) fn start(&mut self, job: Job) -> u64 {
        let id = self.tick();
        self.push(Output::Start(id, job));
        id
    }

    pub(crate) fn push(&mut self, output: Output) {
        self.outputs.push(output);
    }

    pub(crate) fn take(&mut self) -> Vec<Output> {
        std::mem::take(&mut self.outputs)
    }
}
