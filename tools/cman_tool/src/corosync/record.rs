// SPDX-License-Identifier: GPL-2.0-only
//! What corosync's files were when they last agreed with the cluster.

use std::path::Path;

use anyhow::Context;
use anyhow::Result;
use cluster_rt::files;
use cmand_config::Layout;
use cmand_config::corosync::digest;

use super::render;

/// How many keys are remembered.
const KEY_LIMIT: usize = 100;

/// Digests. The file has one line `NAME DIGEST` for each.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Record {
    conf: Option<String>,
    layout: Option<String>,
    /// The current key is the last one.
    keys: Vec<String>,
}

fn layout_digest(layout: &Layout) -> String {
    digest(render::conf(layout, None).as_bytes())
}

impl Record {
    pub(super) fn load(path: &Path) -> Self {
        let text = std::fs::read_to_string(path).unwrap_or_default();
        let values = |name| {
            let values = text.lines().filter_map(|line| line.strip_prefix(name));
            Vec::from_iter(values.map(str::to_owned))
        };
        Self {
            conf: values("conf ").pop(),
            layout: values("layout ").pop(),
            keys: values("key "),
        }
    }

    pub(super) fn store(&self, path: &Path) -> Result<()> {
        let conf = self.conf.iter().map(|it| format!("conf {it}\n"));
        let layout = self.layout.iter().map(|it| format!("layout {it}\n"));
        let keys = self.keys.iter().map(|it| format!("key {it}\n"));
        let text = String::from_iter(conf.chain(layout).chain(keys));
        files::replace(path, text.as_bytes(), files::PRIVATE_FILE)
            .with_context(|| format!("writing {}", path.display()))
    }

    /// A record by which any `corosync.conf` counts as edited.
    pub(super) fn of_new_configuration(key: &[u8]) -> Self {
        Self {
            conf: Some("edited".to_owned()),
            layout: None,
            keys: vec![digest(key)],
        }
    }

    pub(super) fn has_conf(&self) -> bool {
        self.conf.is_some()
    }

    pub(super) fn has_edited_conf(&self, bytes: &[u8]) -> bool {
        self.conf.as_ref().is_some_and(|it| *it != digest(bytes))
    }

    /// If so, a file that differs without an edit has a host name with a new address.
    pub(super) fn has_layout(&self, layout: &Layout) -> bool {
        self.layout == Some(layout_digest(layout))
    }

    pub(super) fn set_conf(&mut self, bytes: &[u8], layout: &Layout) {
        (self.conf, self.layout) = (Some(digest(bytes)), Some(layout_digest(layout)));
    }

    pub(super) fn has_key(&self) -> bool {
        !self.keys.is_empty()
    }

    pub(super) fn has_edited_key(&self, key: &[u8]) -> bool {
        self.keys.last().is_some_and(|it| *it != digest(key))
    }

    pub(super) fn has_retired(&self, key: &[u8]) -> bool {
        self.has_edited_key(key) && self.keys.contains(&digest(key))
    }

    pub(super) fn set_key(&mut self, key: &[u8]) {
        let digest = digest(key);
        self.keys.retain(|it| *it != digest);
        self.keys.push(digest);
        self.keys.drain(..self.keys.len().saturating_sub(KEY_LIMIT));
    }
}
