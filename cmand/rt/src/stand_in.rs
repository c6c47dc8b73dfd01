// SPDX-License-Identifier: GPL-2.0-only
//! Keeps the tools away from the node's cluster while they run under `conclave-local`.

use std::path::PathBuf;

/// Names the directory of the stand-in.
pub const VARIABLE: &str = "CONCLAVE_LOCAL";

/// A command that would use the node's own daemons, module or files.
#[derive(Debug, thiserror::Error)]
#[error(
    "this command does not work on the stand-in of conclave-local; to use this node's cluster, \
     unset {VARIABLE}"
)]
pub struct Refused;

/// The stand-in's directory, if this process runs under one.
#[must_use]
pub fn directory() -> Option<PathBuf> {
    let directory = std::env::var_os(VARIABLE);
    directory.filter(|it| !it.is_empty()).map(PathBuf::from)
}

/// Under a stand-in, replaces a socket of the node with that of the stand-in.
#[must_use]
pub fn socket(path: PathBuf) -> PathBuf {
    let name = path.strip_prefix("/run/cluster").ok();
    let replaced = directory().zip(name).map(|(own, name)| own.join(name));
    replaced.unwrap_or(path)
}

/// Fails under a stand-in.
///
/// # Errors
/// [`Refused`].
pub fn refuse() -> Result<(), Refused> {
    directory().map_or(Ok(()), |_| Err(Refused))
}
