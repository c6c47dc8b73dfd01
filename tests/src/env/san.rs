// SPDX-License-Identifier: GPL-2.0-only
//! The state of the shared LUN, and of the checks on it.

use std::collections::BTreeMap;

use storage_core::Key;
use storage_core::model::Target;

/// The key of a node under an earlier configuration.
fn former_key(node: u32) -> Key {
    Key(0xf00 + u64::from(node))
}

#[derive(Default)]
pub(crate) struct San {
    pub(crate) target: Target,
    /// The configuration names a stock agent, and the LUN starts with unknown keys.
    pub(crate) is_migrated: bool,
    /// The target has lost its keys at this time.
    pub(crate) restarted_ms: u64,
    /// The victim of each daemon's operation, its boot, and the start of the exclusion.
    pub(crate) exclusions: BTreeMap<(u64, u64), (u32, u32, u64)>,
}

/// What the checks know about one boot.
#[derive(Default)]
pub(crate) struct Initiator {
    pub(crate) is_accused: bool,
    pub(crate) is_excluded: bool,
    /// The arrival of its last registration. A new helper waits for that.
    pub(crate) registers_ms: u64,
}

impl San {
    /// With every second seed, the LUN has the nodes' former keys.
    pub(crate) fn new(seed: u64, nodes: u32) -> Self {
        let mut san = Self {
            is_migrated: seed % 2 == 1,
            ..Self::default()
        };
        if san.is_migrated {
            let registrations = &mut san.target.registrations;
            for node in 1..=nodes {
                registrations.insert((node, 1), former_key(node));
            }
        }
        san
    }

    pub(crate) fn has_former_key(&self, node: u32) -> bool {
        self.target.registrations.get(&(node, 1)) == Some(&former_key(node))
    }

    pub(crate) fn paths_open(&self, node: u32) -> usize {
        (0..2)
            .filter(|path| self.target.accepts((node, *path)))
            .count()
    }

    pub(crate) fn protects(&self, node: u32) -> bool {
        self.target.reserved.is_some() && self.paths_open(node) == 2
    }
}
