// SPDX-License-Identifier: GPL-2.0-only
//! What corosync's files were when they last agreed with the running cluster. Only such a file may
//! be updated.

pub(super) mod inherited;

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use anyhow::Context;
use anyhow::Result;
use cluster_rt::files;
use cmand_config::Layout;
use cmand_config::corosync::digest;

use super::render;

/// How many keys are remembered.
const KEY_LIMIT: usize = 100;

/// Replaces the digest of `corosync.conf` when a start has taken that file.
const TAKEN: &str = "edited";

/// The file has one line `NAME VALUE` for each entry. Of several, the last one is current.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Record {
    entries: Vec<Entry>,
}

#[derive(Clone, PartialEq, Eq)]
struct Entry {
    name: String,
    value: String,
}

impl Entry {
    fn new(name: &str, value: String) -> Self {
        let name = name.to_owned();
        Self { name, value }
    }
}

/// The stored format has the digest of this text, which lacks the default timeout.
fn layout_digest(layout: &Layout) -> String {
    let text =
        render::conf(layout, render::Timeout::Token, None).replace("\ttoken_coefficient: 0\n", "");
    digest(text.replace("\ttoken: 1000\n", "").as_bytes())
}

/// A restored backup has the record too, but not this time.
fn change_time(path: &Path) -> String {
    path.metadata()
        .map(|metadata| format!("{}.{}", metadata.ctime(), metadata.ctime_nsec()))
        .unwrap_or_default()
}

impl Record {
    pub(super) fn load(path: &Path) -> Self {
        let text = std::fs::read_to_string(path).unwrap_or_default();
        let entries = text
            .lines()
            .filter_map(|line| line.split_once(' '))
            .map(|(name, value)| Entry::new(name, value.to_owned()))
            .collect();
        let mut record = Self { entries };
        record.mark_inherited_conf();
        record
    }

    pub(super) fn store(&self, path: &Path) -> Result<()> {
        if *self == Self::load(path) {
            return Ok(());
        }
        let mut text = String::new();
        for Entry { name, value } in &self.entries {
            text += &format!("{name} {value}\n");
        }
        files::replace(path, text.as_bytes(), files::PRIVATE_FILE)
            .with_context(|| format!("writing {}", path.display()))
    }

    fn get(&self, name: &str) -> Option<&str> {
        let entry = self.entries.iter().rfind(|entry| entry.name == name)?;
        Some(&entry.value)
    }

    fn differs(&self, name: &str, value: &str) -> bool {
        self.get(name).is_some_and(|recorded| recorded != value)
    }

    fn set(&mut self, name: &str, value: String) {
        match self.entries.iter_mut().rfind(|entry| entry.name == name) {
            Some(entry) => entry.value = value,
            None => self.entries.push(Entry::new(name, value)),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn has_edited_conf(&self, path: &Path, bytes: &[u8]) -> bool {
        self.differs("conf", &digest(bytes)) || self.differs("conf-time", &change_time(path))
    }

    /// Whether the configuration has changed to this layout, and the file has not. If neither has,
    /// a file that differs has a host name with a new address, or is [`inherited`].
    pub(super) fn is_outdated(&self, path: &Path, bytes: &[u8], layout: &Layout) -> bool {
        !self.has_edited_conf(path, bytes) && self.get("layout") != Some(&layout_digest(layout))
    }

    /// Whether this node has been a member ever since, so that it has voted on each change.
    pub(super) fn is_continuous(&self, incarnation: Option<&str>) -> bool {
        !self.is_empty() && incarnation.is_some_and(|current| !self.differs("incarnation", current))
    }

    pub(super) fn set_conf(
        &mut self,
        path: &Path,
        bytes: &[u8],
        layout: &Layout,
        incarnation: Option<&str>,
    ) {
        self.entries.retain(|entry| entry.name != "unapplied");
        self.set("conf", digest(bytes));
        self.set("conf-time", change_time(path));
        self.set("layout", layout_digest(layout));
        self.set("incarnation", incarnation.unwrap_or("none").to_owned());
    }

    /// Records that the node has run with this `corosync.conf`, although it was not in effect.
    pub(super) fn set_unapplied_conf(&mut self, bytes: &[u8]) {
        self.set("unapplied", digest(bytes));
    }

    /// Whether the node has run with this `corosync.conf` while it was not in effect.
    pub(super) fn has_run_without(&self, bytes: &[u8]) -> bool {
        self.get("unapplied") == Some(&digest(bytes))
    }

    /// Makes any `corosync.conf` count as edited.
    pub(super) fn forget_conf(&mut self) {
        self.set("conf", TAKEN.to_owned());
    }

    pub(super) fn has_key(&self) -> bool {
        self.get("key").is_some()
    }

    pub(super) fn has_edited_key(&self, path: &Path, key: &[u8]) -> bool {
        self.differs("key", &digest(key)) || self.differs("key-time", &change_time(path))
    }

    pub(super) fn has_retired(&self, key: &[u8]) -> bool {
        let was_recorded = self.entries.contains(&Entry::new("key", digest(key)));
        was_recorded && self.differs("key", &digest(key))
    }

    /// Records the key of a start. Only the cluster retires a key, so the previous one is dropped.
    pub(super) fn replace_key(&mut self, path: &Path, key: &[u8]) {
        self.set("key", digest(key));
        self.set("key-time", change_time(path));
    }

    /// Records the cluster's key, and retires the previous one.
    pub(super) fn rotate_key(&mut self, path: &Path, key: &[u8]) {
        if self.differs("key", &digest(key)) {
            self.entries.push(Entry::new("key", digest(key)));
        }
        let positions = 0..self.entries.len();
        let key_positions = Vec::from_iter(positions.filter(|at| self.entries[*at].name == "key"));
        if key_positions.len() > KEY_LIMIT {
            self.entries.remove(key_positions[0]);
        }
        self.replace_key(path, key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_change_of_the_configuration_outdates_a_file() {
        let [old, new] = [1, 2].map(|host| {
            let node = format!("[[node]]\nid = 1\nname = 'a'\naddress = '10.0.0.{host}'");
            Layout::of(&cmand_config::parse(&format!("[cluster]\nname = 'a'\n{node}")).unwrap())
        });
        let mut record = Record::default();
        let path = Path::new("missing");
        record.set_conf(path, b"file", &old, None);
        assert!(record.is_outdated(path, b"file", &new));
        assert!(!record.is_outdated(path, b"edited", &new));
        assert!(!record.is_outdated(path, b"file", &old));
    }
}
