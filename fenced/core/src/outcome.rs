// SPDX-License-Identifier: GPL-2.0-only
//! What a driver reports of the work that it was given.

/// The result of an agent, a probe, or another task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// It has succeeded. Of a status or a probe: the node is on.
    Success,
    /// Of a status or a probe: the node is off. Of an "off": it was off already.
    Off,
    /// It has failed with this error, which has no secrets.
    Failure(String),
}
