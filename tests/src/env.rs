// SPDX-License-Identifier: GPL-2.0-only
//! What all parts of the cluster run on: the scheduler, the machines and the network.
//!
//! Events of the same time happen in the order in which they were scheduled.

pub(crate) mod machine;
pub(crate) mod network;
mod process;
mod san;

use std::collections::VecDeque;

use cmand_core::{Absent, LiveConfig, NodeConfig};
use dlm_core::platform::fail;
use kit::{Network, Queue, Random};

use self::machine::Machine;
use self::network::endpoint;
use crate::checks::Checks;
use crate::event::Event;
use crate::features::Features;
use crate::file::File;
use crate::per_node::PerNode;
use crate::plan::Plan;
use crate::racks::steps::{Daemon, Step};
use crate::summary::{Count, Summary};
use crate::{Feature, Options, PlantedFault};

/// Lines of a trace that are kept.
const TRACE_MAX: usize = 50_000;

/// The state that the parts share.
pub(crate) struct Env {
    pub(crate) plan: Plan,
    pub(crate) mistake: Option<PlantedFault>,
    pub(crate) random: Random,
    pub(crate) now_ms: u64,
    pub(crate) events: Queue<Event>,
    /// All faults have ended.
    pub(crate) healed: bool,
    /// The drills are not over, and the random faults have not begun.
    pub(crate) is_drilling: bool,
    /// Allocations fail until then.
    pub(crate) short_memory_until: u64,
    pub(crate) machines: PerNode<Machine>,
    next_process: u64,
    pub(crate) network: Network,
    pub(crate) san: san::San,
    /// All configuration files that any node has or has proposed.
    pub(crate) files: Vec<File>,
    pub(crate) checks: Checks,
    pub(crate) summary: Summary,
    pub(crate) trace: Option<VecDeque<String>>,
}

macro_rules! trace {
    ($env:expr, $($arg:tt)*) => {
        if $env.trace.is_some() {
            let line = format!($($arg)*);
            $env.note(&line);
        }
    };
}
pub(crate) use trace;

impl Env {
    pub(crate) fn new(seed: u64, features: Features, options: &Options, keep_trace: bool) -> Self {
        let mut random = Random::new(seed);
        let plan = Plan::new(features, &mut random, options.nodes);
        Self {
            mistake: options.fault,
            now_ms: 1_000,
            events: Queue::default(),
            healed: false,
            is_drilling: plan.has(Feature::Drills),
            short_memory_until: 0,
            machines: PerNode::with(plan.nodes, || Machine::new(&plan, &mut random)),
            next_process: 0,
            network: Network::default(),
            san: san::San::new(seed, plan.nodes),
            files: vec![plan.file.clone()],
            checks: Checks {
                mourned: PerNode::new(plan.nodes),
                ..Checks::default()
            },
            summary: Summary::default(),
            trace: keep_trace.then(VecDeque::new),
            plan,
            random,
        }
    }

    /// The file on the disk of a machine.
    pub(crate) fn file_of(&self, node: u32) -> &File {
        &self.files[self.machines[node].disk.file]
    }

    /// A file as the core takes it.
    pub(crate) fn live_config(&self, file: &File) -> LiveConfig {
        let nodes = file.votes.keys().map(|id| {
            let address = |link| (link, endpoint(id.0, link).address);
            let config = NodeConfig {
                name: format!("n{id}"),
                addresses: self.links().map(address).collect(),
                votes: file.votes_of(*id),
                locks_on_link_0: self.plan.network.clear_wire,
            };
            (*id, config)
        });
        let absent = file.absent.iter().map(|node| (*node, file.votes[node]));
        LiveConfig {
            nodes: nodes.collect(),
            expected_votes: file.expected_votes(),
            ties: file.ties(),
            wait_for_all: file.wait_for_all,
            absent: Absent {
                votes: absent.collect(),
                window_ms: file.window_ms,
            },
            priorities: Default::default(),
            detection_ms: file.detection_ms,
            answer_ms: file.answer_ms,
            is_permissive: false,
        }
    }

    pub(crate) fn add_file(&mut self, node: u32, file: File) -> usize {
        let index = self.files.len();
        trace!(self, "node {node} proposes file {index}: {file:?}");
        self.files.push(file);
        index
    }

    /// Renames a pushed file into place. The first node to do so counts the push.
    pub(crate) fn commit_file(&mut self, node: u32, index: usize) {
        if self
            .machines
            .values()
            .all(|machine| machine.disk.file < index)
        {
            let [old, new] = [self.file_of(node), &self.files[index]].map(|f| self.live_config(f));
            self.summary[Count::Pushes] += 1;
            self.summary[Count::Recounts] += u64::from(!new.counts_as(&old));
            self.summary[Count::Absences] +=
                u64::from(new.absent.votes.len() > old.absent.votes.len());
        }
        self.machines[node].disk.file = index;
    }

    /// Lets allocations of the call that follows fail, if it is the time for it.
    pub(crate) fn press(&mut self) {
        if self.now_ms < self.short_memory_until {
            fail::one_in(5, self.random.next_u64());
        }
    }

    pub(crate) fn has_faults(&self) -> bool {
        !self.healed
            && !self.is_drilling
            && !self.plan.is_calm()
            && !self.plan.has(Feature::SingleFault)
    }

    pub(crate) fn note(&mut self, line: &str) {
        let now_ms = self.now_ms;
        if let Some(trace) = &mut self.trace {
            if trace.len() == TRACE_MAX {
                trace.pop_front();
            }
            trace.push_back(format!("{now_ms:>7} {line}"));
        }
    }

    pub(crate) fn after(&mut self, delay_ms: u64, event: Event) {
        self.at(self.now_ms + delay_ms, event);
    }

    /// Schedules a step of the shell of a fenced in a rack.
    pub(crate) fn tell_rack(&mut self, (node, process): Daemon, delay_ms: u64, step: Step) {
        let step = Box::new(step);
        self.after(
            delay_ms,
            Event::Rack {
                node,
                process,
                step,
            },
        );
    }

    pub(crate) fn at(&mut self, at_ms: u64, event: Event) {
        self.events.push(at_ms.max(self.now_ms), event);
    }

    /// Schedules an event that precedes all others: a call to a part that the caller cannot use.
    pub(crate) fn at_once(&mut self, event: Event) {
        self.events.push(0, event);
    }
}
