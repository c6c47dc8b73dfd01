// SPDX-License-Identifier: GPL-2.0-only
//! The table of a node's daemons, for health, events, metrics, timelines and reports.

use std::path::Path;
use std::path::PathBuf;

use serde::Serialize;

/// A daemon that runs on cluster nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Daemon {
    /// Membership and quorum.
    Cmand,
    /// Fencing.
    Fenced,
    /// Lockspaces.
    DlmControld,
    /// The server for corosync's clients.
    Groupd,
    /// The holder of the watchdog.
    FencedWatchdog,
}

impl Daemon {
    /// All daemons. The first ones are [`Self::PUBLIC`].
    pub const ALL: [Self; 5] = [
        Self::Cmand,
        Self::Fenced,
        Self::DlmControld,
        Self::Groupd,
        Self::FencedWatchdog,
    ];

    /// The daemons with a socket that any user may query, in the order in which they react to a
    /// failure. cmand reports on the others, in its health and its events.
    pub const PUBLIC: [Self; 3] = [Self::Cmand, Self::Fenced, Self::DlmControld];

    /// The name of the program and its unit, under which it also subscribes to cmand.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Cmand => "cmand",
            Self::Fenced => "fenced",
            Self::DlmControld => "dlm_controld",
            Self::Groupd => "groupd",
            Self::FencedWatchdog => "fenced-watchdog",
        }
    }

    /// The units that can run it.
    #[must_use]
    pub fn units(self) -> Vec<&'static str> {
        let alias = (self == Self::Groupd).then_some("corosync");
        [self.name()].into_iter().chain(alias).collect()
    }

    /// Its control socket, which is in the directory of cmand's.
    #[must_use]
    pub fn socket(self, cmand: &Path) -> PathBuf {
        match self {
            Self::Cmand => cmand.to_owned(),
            Self::Fenced | Self::DlmControld | Self::Groupd | Self::FencedWatchdog => {
                cmand.with_file_name(format!("{}.sock", self.name()))
            }
        }
    }
}
