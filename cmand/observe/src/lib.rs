// SPDX-License-Identifier: GPL-2.0-only
//! Observes this node's daemons without privileges. Any of them may be down or hung.
//!
//! [`Snapshot`] collects their state, [`health`] evaluates it, and [`stream`] merges their events.
//! [`monitor`] polls them for the live displays, whose content is an [`overview`].

mod daemon;
mod drbd;
pub mod file_systems;
pub mod health;
pub mod monitor;
mod next_kernel;
pub mod overview;
mod setup;
pub mod snapshot;
pub mod stream;

pub use cluster_rt::daemons::Daemon;
pub use cmand_client::timeline;
pub use daemon::Cause;
pub use daemon::Unavailable;
pub use setup::Setup;
pub use snapshot::Snapshot;
