// SPDX-License-Identifier: GPL-2.0-only
//! The settings of a poison-pill disk.

use std::path::PathBuf;

/// The default of `disk_timeout_s`. It is sbd's default I/O timeout.
pub const DISK_TIMEOUT_S: u32 = 3;

/// A poison-pill disk.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Disk {
    /// The block device.
    pub path: PathBuf,
    /// The UUID that its header must have, with hyphens.
    pub uuid: String,
}
