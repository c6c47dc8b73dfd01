// SPDX-License-Identifier: GPL-2.0-only
//! What the checks on one node have found.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use cluster_observe::health::Finding;
use cmand_client::NodeId;
use schemars::JsonSchema;
use serde::Deserialize;
use serde::Serialize;

/// A finding of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Problem")]
pub struct NodeProblem {
    /// Name of the node that has found it.
    pub node: String,
    /// Whether it keeps the cluster from being verified.
    pub is_error: bool,
    /// What is wrong.
    #[serde(flatten)]
    pub finding: Finding,
}

/// Collects the problems of one node.
#[derive(Debug)]
pub struct Problems {
    node: String,
    all: Vec<NodeProblem>,
}

impl Problems {
    /// None yet.
    #[must_use]
    pub fn new(node: &str) -> Self {
        Self {
            node: node.to_owned(),
            all: Vec::new(),
        }
    }

    /// Adds a finding, unless it is a repetition.
    pub fn add(&mut self, is_error: bool, finding: Finding) {
        let problem = NodeProblem {
            node: self.node.clone(),
            is_error,
            finding,
        };
        if !self.all.contains(&problem) {
            self.all.push(problem);
        }
    }

    /// Adds an error.
    pub fn error(&mut self, finding: Finding) {
        self.add(true, finding);
    }

    /// Adds a warning.
    pub fn warning(&mut self, finding: Finding) {
        self.add(false, finding);
    }

    /// The number of errors so far.
    #[must_use]
    pub fn error_count(&self) -> usize {
        self.all.iter().filter(|problem| problem.is_error).count()
    }

    /// The problems, in order.
    #[must_use]
    pub fn into_vec(self) -> Vec<NodeProblem> {
        self.all
    }
}

/// The result of a test of the network.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct NetworkFaults {
    /// The links on which nothing arrives from some node.
    pub links: Vec<u8>,
    /// The findings.
    pub problems: Vec<NodeProblem>,
}

/// The result of a node's checks.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Report {
    /// The findings.
    pub problems: Vec<NodeProblem>,
    /// Always empty. Release 0.5.0 requires the field, but reads it only from older agents.
    #[serde(default)]
    pub can_fence: Vec<NodeId>,
    /// The methods against each node, in their order. This node's own are untested.
    #[serde(default)]
    pub methods: BTreeMap<NodeId, Vec<Method>>,
    /// How long the others wait for this node's watchdog, if it is configured and works.
    pub watchdog_wait_ms: Option<u64>,
    /// For each other node, the longest time that this one would wait for its turn in a fence race.
    pub turn_ms: BTreeMap<NodeId, u64>,
    /// Whether the witness answers.
    pub reaches_witness: bool,
    /// The links that the route to the witness does not use.
    #[serde(default)]
    pub witness_avoids: Vec<u8>,
    /// The links that do not work to some reachable node.
    pub broken_links: Vec<u8>,
    /// The pairs of links that use the same network interface of this node.
    #[serde(default)]
    pub coupled_links: Vec<[u8; 2]>,
    /// Whether any hook is installed.
    pub has_hooks: bool,
    /// The node's names on its storage targets.
    #[serde(default)]
    pub initiators: BTreeSet<String>,
}

/// A fence method, as one node would run it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Method {
    /// Its name.
    pub name: String,
    /// How it fences; `None` if it does not work after every kind of failure.
    #[serde(rename = "means")]
    pub kind: Option<FenceKind>,
    /// Whether all its devices answer; `None` if one was not asked.
    pub answers: Option<bool>,
    /// The time that they took to answer.
    #[serde(default)]
    pub took_ms: u64,
    /// Whether it is asked when the node misses a heartbeat.
    #[serde(default)]
    pub asks_early: bool,
    /// The longest delay before it, if it is the first.
    pub delay_ms: u64,
    /// The longest time until it has failed.
    pub limit_ms: u64,
    /// The addresses of its devices, or else their names.
    #[serde(rename = "places")]
    pub devices: BTreeSet<String>,
    /// Its actions, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub steps: Vec<String>,
}

/// How a method fences.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FenceKind {
    /// A device cuts the node's power.
    Power,
    /// A device cuts the node off from storage.
    Fabric,
    /// The node's lease ends.
    Watchdog,
}
