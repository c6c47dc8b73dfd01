// SPDX-License-Identifier: GPL-2.0-only
//! The record as release 0.3.0 stored it. It can outlast any number of upgrades.
//!
//! That release recorded no times, and later ones record a time with each digest. A digest without
//! a time is therefore *inherited*: its file has not been in effect since. Release 0.3.0 kept
//! running with a file that it had refused, so a start that took such a file could form a second
//! quorate cluster.

use std::path::Path;

use cmand_config::Config;

use super::Record;
use super::TAKEN;

/// The end of an error about a file for which [`Record::needs_vote`] holds.
pub(in crate::corosync) const NEEDS_VOTE: &str = "the file has not been in effect since the \
    upgrade from release 0.3.0, so only a safe change by a quorate cluster can apply it. \
    To discard its edits, run `cman_tool corosync restore`. To apply them anyway, stop all \
    nodes, and run `cman_tool corosync adopt` on each";

/// Replaces [`TAKEN`] in a record of release 0.3.0, and counts as an inherited digest.
const INHERITED: &str = "inherited";

impl Record {
    /// Release 0.3.0 wrote [`TAKEN`] too, but beside a key and without a layout. The key may get
    /// its time first, so the origin has to be kept in the other line.
    pub(super) fn mark_inherited_conf(&mut self) {
        let is_inherited = self.get("conf") == Some(TAKEN)
            && self.get("layout").is_none()
            && self.has_inherited_key();
        if is_inherited {
            self.set("conf", INHERITED.to_owned());
        }
    }

    /// Whether `corosync.conf` may have an edit that release 0.3.0 has refused or never judged.
    fn has_inherited_conf(&self) -> bool {
        self.get("conf").is_some_and(|conf| conf != TAKEN) && self.get("conf-time").is_none()
    }

    /// Whether only a vote of the members may apply `corosync.conf`. A configuration of version 0
    /// has never had members, and release 0.3.0 too replaced it at each start.
    pub(in crate::corosync) fn needs_vote(&self, config: &Config) -> bool {
        self.has_inherited_conf() && config.cluster.config_version > 0
    }

    /// Whether `authkey` has not been in effect since release 0.3.0.
    fn has_inherited_key(&self) -> bool {
        self.has_key() && self.get("key-time").is_none()
    }

    /// Whether `authkey` has a retired or outdated key, which release 0.3.0 ignored.
    pub(in crate::corosync) fn is_stale_inherited_key(&self, path: &Path, key: &[u8]) -> bool {
        let is_stale = !self.has_edited_key(path, key) || self.has_retired(key);
        self.has_inherited_key() && is_stale
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_release_0_3_0_leaves_an_inherited_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("record");
        for (text, is_inherited) in [
            ("conf 1\nlayout 2\nkey 3\n", true),
            ("conf edited\nkey 3\n", true),
            ("", false),
            ("conf edited\n", false),
            ("conf edited\nkey 3\nkey-time 4\n", false),
            ("conf edited\nlayout 2\nkey 3\n", false),
            ("conf 1\nlayout 2\nkey 3\nconf-time 4\n", false),
        ] {
            std::fs::write(&path, text).unwrap();
            let mut record = Record::load(&path);
            record.replace_key(&path, b"key");
            record.store(&path).unwrap();
            let stored = Record::load(&path);
            assert_eq!(stored.has_inherited_conf(), is_inherited, "{text}");
        }
    }
}
