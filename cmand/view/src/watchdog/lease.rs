// SPDX-License-Identifier: GPL-2.0-only
//! What the cluster knows about the watchdog of a node.

use super::terms::Terms;

/// The settings with which a node has armed its watchdog.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Armed {
    /// The times.
    pub terms: Terms,
    /// A digest of the UUIDs of its poison-pill disks and the name of its slot, if it has any.
    pub disks: Option<u64>,
}

impl Armed {
    /// Whether arming with the `configured` settings can have led to these. A driver can only
    /// lengthen the timeout.
    #[must_use]
    pub fn follows(self, configured: Self) -> bool {
        let timeout_ms = self.terms.timeout_ms.max(configured.terms.timeout_ms);
        self.disks == configured.disks && self.terms == configured.terms.with_timeout(timeout_ms)
    }
}

/// cmand's answer about the lease of a victim.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
pub enum Lease {
    /// No member knows of an armed watchdog in that boot.
    Unarmed,
    /// The lease may still be renewed, or a member has not reported yet.
    Pending(Option<Armed>),
    /// The lease cannot be renewed any more.
    Revoked {
        /// What the victim armed.
        armed: Armed,
        /// A lower bound of the time since its last lease began.
        elapsed_ms: u64,
    },
}
