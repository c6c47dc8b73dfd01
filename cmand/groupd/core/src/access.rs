// SPDX-License-Identifier: GPL-2.0-only
//! Who may connect to corosync's services.

use std::collections::BTreeSet;

/// The users and groups that the `uidgid` keys admit, besides root.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Access {
    pub(crate) uids: BTreeSet<u32>,
    pub(crate) gids: BTreeSet<u32>,
}

impl Access {
    /// Whether a process with this user and primary group may connect.
    #[must_use]
    pub fn admits(&self, uid: u32, gid: u32) -> bool {
        uid == 0 || gid == 0 || self.uids.contains(&uid) || self.gids.contains(&gid)
    }
}
