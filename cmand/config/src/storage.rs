// SPDX-License-Identifier: GPL-2.0-only
//! Section `[storage]`: what a node does when it loses its shared disks.

use super::reader::ErrorCollector;
use super::reader::Section;
use super::reader::within;

/// The settings of section `[storage]`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Storage {
    /// A node is fenced when its storage has stalled for this long while a peer's works.
    pub timeout_s: Option<u32>,
    /// With reservations, a node that is fenced or expelled reboots itself.
    pub self_reboot: bool,
}

impl Storage {
    /// The `timeout_s` of new files. It is longer than the failover of an array's controller, and
    /// than iSCSI's default timeout of 120 s.
    pub const USUAL_TIMEOUT_S: u32 = 180;
}

pub(super) fn read(root: &mut Section<'_, '_>, mistakes: &mut ErrorCollector<'_>) -> Storage {
    let Some(mut section) = root.table("storage", "[storage]", mistakes) else {
        return Storage::default();
    };
    let timeout = section.optional::<i64>("timeout_s", mistakes);
    let self_reboot = section.optional::<bool>("self_reboot", mistakes);
    section.finish(mistakes);
    Storage {
        timeout_s: timeout.and_then(|it| within("timeout_s", &it, 20..=86_400, mistakes)),
        self_reboot: self_reboot.is_some_and(|it| it.value),
    }
}
