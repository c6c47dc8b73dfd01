// SPDX-License-Identifier: GPL-2.0-only
//! This daemon's record of the attempts to fence a victim, its own and those of others.
//!
//! Not part of what is agreed on: times are of this node's clock, and texts are what runs said in
//! the group since this daemon knows the state. Only times and numbers decide anything.

use crate::Instant;
use crate::NodeId;

/// Longest text that a run says of itself in the group, bytes: what an operator needs to begin
/// with; all of it is in the log of the node where it ran.
pub(super) const TEXT_LIMIT: usize = 600;

/// The attempts against one victim.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Effort {
    /// Since when it is a victim.
    pub since: Instant,
    /// Not before this time.
    pub not_before: Instant,
    /// Runs that this daemon has begun.
    pub attempts: u32,
    /// The node whose run was heard of last.
    pub by: Option<NodeId>,
    /// The current step of that run; empty once it has ended.
    pub doing: String,
    /// The error of the last failed run; empty if none has failed.
    pub failure: String,
}

impl Effort {
    pub(super) fn new(since: Instant, not_before: Instant) -> Self {
        Self {
            since,
            not_before,
            attempts: 0,
            by: None,
            doing: String::new(),
            failure: String::new(),
        }
    }
}

/// As much of a text as is said in the group.
pub(super) fn cut(mut text: String) -> String {
    text.truncate(text.floor_char_boundary(TEXT_LIMIT));
    text
}
