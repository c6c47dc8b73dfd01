// SPDX-License-Identifier: GPL-2.0-only
//! The record that all fence daemons keep of a run of agents under way at one of them.
//!
//! Plain data that the domain keeps and its messages carry.

use serde::Deserialize;
use serde::Serialize;

use crate::NodeId;

/// Names a run: no two have the same, also of one daemon that was started again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunId {
    /// The node whose daemon runs it.
    pub by: NodeId,
    /// Number among those of that node.
    pub number: u64,
}

/// A run that was announced and of whose end nobody has heard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    /// By which daemon, and which of its runs.
    pub id: RunId,
    /// The time limit of the current step, milliseconds from when the step was heard of.
    pub limit_ms: u64,
}
