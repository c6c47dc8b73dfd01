// SPDX-License-Identifier: GPL-2.0-only
//! Reads the kernel's small files, which can vanish at any time.

use std::path::Path;
use std::path::PathBuf;

/// The paths in a directory; none if it cannot be read.
#[must_use]
pub fn entries(directory: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(directory).into_iter().flatten();
    entries.map_while(Result::ok).map(|it| it.path()).collect()
}

/// The content of a file without its final newline; empty if it cannot be read.
#[must_use]
pub fn text(path: &Path) -> String {
    let bytes = std::fs::read(path).unwrap_or_default();
    String::from_utf8_lossy(bytes.strip_suffix(b"\n").unwrap_or(&bytes)).into_owned()
}

/// The last component of a path.
#[must_use]
pub fn name(path: &Path) -> String {
    path.file_name().unwrap_or_default().display().to_string()
}

/// The first word after `key` at the start of a line.
#[must_use]
pub fn field<'a>(text: &'a str, key: &str) -> Option<&'a str> {
    text.lines()
        .find_map(|line| line.strip_prefix(key)?.split_whitespace().next())
}
