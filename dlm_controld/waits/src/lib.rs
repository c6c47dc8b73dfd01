// SPDX-License-Identifier: GPL-2.0-only
//! Builds the cluster-wide wait report from what the nodes read locally. This crate opens no files
//! and decides nothing.
//!
//! A report takes two rounds, because only a resource's master knows who blocks a request, and only
//! the blocker's node knows what that process is:
//!
//! 1. Each node sends its contended resources ([`report::NodeReport`]).
//! 2. Each node describes the processes and files that turned out to be involved
//!    ([`report::Details`]).
//!
//! [`Findings`] joins the answers. [`hang`] finds the root cause of a long wait in such a report.
//! [`hot`] and [`users`] build the two reports that take one round.

pub mod debugfs;
mod entries;
pub mod file_locks;
mod findings;
pub mod gfs2;
mod graph;
pub mod hang;
pub mod hot;
mod limits;
pub mod names;
pub mod report;
pub mod scan;
pub mod sources;
pub mod users;

pub use findings::Findings;

#[cfg(test)]
mod tests;
