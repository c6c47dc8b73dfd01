// SPDX-License-Identifier: GPL-2.0-only
//! Answers to an operator's queries beyond the state of the domain: a node's fencing plan, why it
//! is a victim, the history, and device tests.

use cmand_client::NodeId;
use serde::Deserialize;
use serde::Serialize;

use crate::How;
use crate::TieWait;
use crate::Wait;

/// The methods that fence a node, tried in this order until one succeeds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// Id of the node in the configuration.
    pub node: NodeId,
    /// Name of the node in the configuration.
    pub name: String,
    /// Its methods; none: nobody can fence it but an operator.
    pub methods: Vec<PlannedMethod>,
    /// Wait after a failure before anything is done, milliseconds.
    pub delay_ms: u64,
    /// The same where it is left to chance, at most.
    pub delay_max_ms: u64,
    /// Longest time from the failure until the node is fenced or every method has failed,
    /// milliseconds; the first is tried again then.
    pub limit_ms: u64,
}

/// A method of a [`Plan`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedMethod {
    /// Its name in the configuration.
    pub name: String,
    /// How often it is tried before the next one is.
    pub attempts: u32,
    /// Longest time all attempts take until the node is fenced, milliseconds.
    pub limit_ms: u64,
    /// The boot of the node has ended afterwards. Otherwise the node is cut off, may run on, and is
    /// kept out of the cluster; and such a method does not decide between two nodes.
    pub ends_boot: bool,
    /// Why it is left out; empty if it is not.
    pub refused: String,
    /// Runs of agents in each attempt.
    pub steps: Vec<PlannedStep>,
}

/// A run of an agent in a [`PlannedMethod`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedStep {
    /// Name of the fence device in the configuration.
    pub device: String,
    /// The program that works it: a name on `PATH`, or a path.
    pub agent: String,
    /// The agent's action, such as `off` or `reboot`.
    pub action: String,
    /// The agent is ended after so long, milliseconds.
    pub limit_ms: u64,
    /// The node is fenced by then, whatever comes of this step.
    pub after: bool,
}

/// Why a node is a victim, or none, and what is done about it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Why {
    /// Id of the node in the configuration.
    pub node: NodeId,
    /// Name of the node in the configuration.
    pub name: String,
    /// Whether it must be fenced: as a victim, or as the other node of a tie.
    pub victim: bool,
    /// Why; empty if it is none.
    pub reason: String,
    /// Since when, milliseconds ago; 0 if it is none or that is not known.
    pub since_ms: u64,
    /// Whether it is in the cluster view.
    pub member: bool,
    /// The node was cut off from storage, and is kept out of the cluster until it is unfenced.
    pub cut_off: bool,
    /// The condition that the node's fencing waits for.
    pub wait: Wait,
    /// The longest that the current delay or agent can still take, in milliseconds. None if the
    /// wait has no timeout, or this node does not know it.
    #[serde(default)]
    pub wait_ms: Option<u64>,
    /// The same where two nodes vote, and it is the silent one.
    pub tie: Option<TieWait>,
    /// Name of the node whose daemon sees to it; empty if not known.
    pub by: String,
    /// The current step of an agent; empty if none runs.
    pub doing: String,
    /// Each method's error in the last run that failed; empty if none has.
    pub failure: String,
    /// When this node tries the next time, in milliseconds; none: another one does, or it is being
    /// tried.
    pub next_ms: Option<u64>,
    /// Names of the methods in the order in which the next run tries them.
    pub methods: Vec<String>,
    /// How it ceased to be a victim the last time, if that is kept.
    pub last: Option<Past>,
}

/// A victim that ceased to be one, as all fence daemons agreed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Past {
    /// Id of the node in the configuration.
    pub node: NodeId,
    /// Name of the node in the configuration.
    pub name: String,
    /// Why it was a victim.
    pub reason: String,
    /// How it ceased to be a victim.
    pub how: How,
    /// Name of the node that fenced it, or where an operator said that it is off.
    pub by: String,
    /// Name of the method that has this place in the node's configuration now; empty if there is
    /// none, or it was no agent's.
    pub method: String,
    /// When, seconds since the epoch on the clock of that node; 0: not known.
    pub at: u64,
    /// How long it had been a victim, milliseconds; none if it was no agent's.
    pub took_ms: Option<u64>,
    /// Number of the cluster view at that time.
    pub view: u64,
    /// The node was cut off from storage, and its power was not touched.
    pub cut_off: bool,
    /// The node was heard later in the boot that counted as ended: the agent, the plug or the
    /// operator was wrong.
    pub refuted: bool,
}

/// The result of testing one fence device of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tested {
    /// The method that uses it.
    pub method: String,
    /// Name of the fence device in the configuration.
    pub device: String,
    /// The program that works it: a name on `PATH`, or a path.
    pub agent: String,
    /// The action used, `status` or `monitor`; empty if the device was not asked.
    pub action: String,
    /// State of the node by this device, or why it is not known.
    pub answer: Answer,
    /// The agent's error, or why the device was not asked; empty if it answered.
    pub failure: String,
    /// How long the answer took, milliseconds.
    pub took_ms: u64,
}

/// See [`Tested`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Answer {
    /// The node is on.
    On,
    /// The node is off.
    Off,
    /// The device answers; the agent cannot tell the state of the node.
    Answers,
    /// It does not answer, or cannot tell.
    Failed,
    /// The device was not asked: its agent lists no action that changes nothing.
    NotAsked,
}

impl std::fmt::Display for Answer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::On => "on",
            Self::Off => "off",
            Self::Answers => "answers",
            Self::Failed => "failed",
            Self::NotAsked => "not asked",
        })
    }
}

/// A reason to refuse a candidate configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// Line of the file, from 1; 0 if it is about no line.
    pub line: usize,
    /// The problem and its remedy.
    pub message: String,
}
