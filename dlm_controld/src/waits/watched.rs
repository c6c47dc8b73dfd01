// SPDX-License-Identifier: GPL-2.0-only
//! The state that the daemon's loop and the service share.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use dlm_controld_client::hang::Hang;
use dlm_controld_core::Controld;
use dlm_controld_core::deadlock::Epoch;

/// The running lockspaces for which deadlock detection is configured.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Watched {
    pub(super) epochs: BTreeMap<String, Epoch>,
    pub(super) wait_ms: u32,
}

/// The state of this node's file systems, by lockspace.
#[derive(Debug, Clone, Default)]
pub(crate) struct Observed {
    /// The age of the oldest request for one of its own locks.
    pub(super) oldest_ms: BTreeMap<String, u64>,
    pub(super) hangs: BTreeMap<String, Hang>,
}

impl Watched {
    pub(crate) fn new(core: &Controld, names: &BTreeSet<String>, wait_ms: u32) -> Self {
        if names.is_empty() {
            return Self::default();
        }
        let reports = core
            .report()
            .into_iter()
            .filter(|one| names.contains(&one.name));
        let epochs = reports.filter_map(|one| Epoch::of(&one).map(|epoch| (one.name, epoch)));
        Self {
            epochs: epochs.collect(),
            wait_ms,
        }
    }
}
