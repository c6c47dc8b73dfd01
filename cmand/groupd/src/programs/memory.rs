// SPDX-License-Identifier: GPL-2.0-only
//! Publishes the warning that the group services are short of memory, for health and the log.

use std::path::Path;
use std::path::PathBuf;
use std::time::Duration;
use std::time::Instant;

use conclave_services::Registry;
use groupd_core::programs::Programs;

/// The shortest time between two updates, since each sorts all groups.
const PERIOD: Duration = Duration::from_millis(250);

/// Keeps a file in the format of `groupd.warnings`, which exists only while there is a warning.
pub(super) struct MemoryWarning {
    path: PathBuf,
    /// The memory in use at the last update, and when that was.
    updated: Option<(Option<usize>, Instant)>,
    text: Option<String>,
}

impl MemoryWarning {
    pub(super) fn new(cmand: &Path) -> Self {
        let path = cmand.with_file_name("groupd.memory");
        // A groupd that was killed leaves its file behind.
        let _ = std::fs::remove_file(&path);
        Self {
            path,
            updated: None,
            text: None,
        }
    }

    /// Returns false if an update had to be postponed.
    pub(super) fn follow(&mut self, core: &Programs) -> bool {
        let bytes = core.registry().map(Registry::bytes);
        match self.updated {
            Some((known, _)) if known == bytes => return true,
            Some((_, at)) if at.elapsed() < PERIOD => return false,
            Some(_) | None => self.updated = Some((bytes, Instant::now())),
        }
        let text = core.memory_warning();
        if text != self.text {
            self.publish(text.as_deref());
            self.text = text;
        }
        true
    }

    fn publish(&self, text: Option<&str>) {
        let Some(text) = text else {
            let _ = std::fs::remove_file(&self.path);
            return;
        };
        if cluster_rt::log::is_due("group memory", "") {
            tracing::warn!("{text}");
        }
        let line = format!("GROUP_MEMORY {text}\n");
        if let Err(error) = cluster_rt::files::replace(&self.path, line.as_bytes(), 0o644) {
            tracing::warn!(%error, "cannot write {}", self.path.display());
        }
    }
}

impl Drop for MemoryWarning {
    fn drop(&mut self) {
        self.publish(None);
    }
}
