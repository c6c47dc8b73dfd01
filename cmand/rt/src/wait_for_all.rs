// SPDX-License-Identifier: GPL-2.0-only
//! A marker that applies `wait_for_all` to one start of cmand and groupd.
//!
//! pcs sets that option in `corosync.conf` while the cluster is stopped, but it becomes part of the
//! configuration only with a push. Without the marker, the first majority would fence the rest.

use std::io;
use std::path::Path;

use crate::files;

const NAME: &str = "wait-for-all";

/// Creates or removes the marker beside cmand's socket.
///
/// # Errors
/// The directory is not writable.
pub fn set(cmand: &Path, is_wanted: bool) -> io::Result<()> {
    let path = cmand.with_file_name(NAME);
    match (is_wanted, path.exists()) {
        (true, false) => {
            files::make_directory(path.parent().unwrap_or(&path), files::PUBLIC_DIRECTORY)?;
            std::fs::write(&path, "")
        }
        (false, true) => std::fs::remove_file(&path),
        (true, true) | (false, false) => Ok(()),
    }
}

/// Whether the marker exists.
#[must_use]
pub fn is_set(cmand: &Path) -> bool {
    cmand.with_file_name(NAME).exists()
}
