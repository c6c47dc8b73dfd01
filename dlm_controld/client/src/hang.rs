// SPDX-License-Identifier: GPL-2.0-only
//! Why a file system hangs on one node. Anybody may know this, so it has no names of files or
//! processes.

use std::time::Duration;

use cmand_client::NodeId;
use serde::Deserialize;
use serde::Serialize;

/// A file system hangs once a request for one of its own locks has waited for this long. Writing a
/// large file back before its lock moves takes seconds.
pub const HANG: Duration = Duration::from_secs(30);

/// A file system that has hung for [`HANG`] on this node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Hang {
    /// Where it is mounted; null while it is being mounted or unmounted.
    pub mount_point: Option<String>,
    /// The root cause.
    pub cause: Cause,
}

/// The root cause of a [`Hang`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case", tag = "kind")]
pub enum Cause {
    /// Its device is suspended on this node.
    Suspended {
        /// The name in `/dev/mapper`.
        device: String,
    },
    /// It is frozen.
    Frozen {
        /// The node that has frozen it.
        node: NodeId,
    },
    /// A holder that does not wait itself keeps a lock.
    Held {
        /// What that lock protects, such as `GFS2 inode 4711`.
        resource: String,
        /// The holder's node.
        node: NodeId,
        /// The holder; null for the kernel.
        pid: Option<u32>,
    },
    /// The holders wait for each other.
    Deadlock,
    /// No holder is known.
    #[serde(other)]
    Unknown,
}
