// SPDX-License-Identifier: GPL-2.0-only
//! The protocol versions that this release speaks between nodes.
//!
//! The minimum is the version of the last release, so no code serves an older peer. Each peer
//! announces its maximum, and a cluster uses the lowest one among its members. A new message or
//! rule raises the maximum, and is used only while all members have it.

#[cfg(feature = "serde")]
use serde::Deserialize;
#[cfg(feature = "serde")]
use serde::Serialize;

/// The test of a rolling upgrade builds daemons with one more version.
const NEXT: u16 = cfg!(feature = "next-release") as u16;

/// Announced in heartbeats.
pub const CMAND: Versions = Versions::new(5, 5 + NEXT);
/// Announced in the fence domain's group.
pub const FENCED: Versions = Versions::new(1, 2 + NEXT);
/// Announced in the group of all dlm_controld daemons.
pub const DLM_CONTROLD: Versions = Versions::new(5, 5 + NEXT);
/// Announced in hellos.
pub const GROUPD: Versions = Versions::new(3, 3);
/// The requests that `cman_tool` serves over ssh.
pub const AGENT: Versions = Versions::new(2, 2);

/// Why a peer below a minimum is refused, and what to do. It follows the name of that peer.
pub const TOO_OLD: &str = "runs a release that is too old; upgrade it to 0.5.0 first";

/// A range of protocol versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(Serialize, Deserialize))]
pub struct Versions {
    /// The oldest version, itself included.
    pub min: u16,
    /// The newest version, itself included.
    pub max: u16,
}

impl Versions {
    /// The versions from `min` to `max`.
    #[must_use]
    pub const fn new(min: u16, max: u16) -> Self {
        Self { min, max }
    }

    /// Whether a version is in the range.
    #[must_use]
    pub fn contains(self, version: u16) -> bool {
        (self.min..=self.max).contains(&version)
    }
}
