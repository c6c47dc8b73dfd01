// SPDX-License-Identifier: GPL-2.0-only
//! Keeps the tools away from the node's cluster while they run under `conclave-local`.
//!
//! A command is not refused by its name, but where it would reach the node. [`protect`] guards a
//! path that the user can choose, and [`refuse`] guards what has no such path: ssh, systemd and the
//! module. `client::call` protects every control socket.

use std::path::Path;
use std::path::PathBuf;

/// Names the directory of the stand-in.
pub const VARIABLE: &str = "CONCLAVE_LOCAL";

/// The directory of the node's control sockets.
const SOCKETS: &str = "/run/cluster";

/// The directories that belong to the node's cluster.
const NODE_DIRECTORIES: [&str; 5] = [
    SOCKETS,
    "/etc/cluster",
    "/etc/corosync",
    "/var/lib/cluster",
    "/sys/kernel/debug/dlm",
];

/// A command would use the node's own daemons, module or files. It has changed nothing.
#[derive(Debug, thiserror::Error)]
#[error("cannot use {what} under conclave-local; to use this node's cluster, unset {VARIABLE}")]
pub struct Refused {
    what: String,
}

/// The stand-in's directory, if this process runs under one.
#[must_use]
pub fn directory() -> Option<PathBuf> {
    let directory = std::env::var_os(VARIABLE)?;
    (!directory.is_empty()).then(|| directory.into())
}

/// Under a stand-in, replaces a socket of the node with that of the stand-in.
#[must_use]
pub fn socket(path: PathBuf) -> PathBuf {
    let Some(directory) = directory() else {
        return path;
    };
    match below(&path, SOCKETS.as_ref()) {
        Some(name) => directory.join(name),
        None => path,
    }
}

/// Fails under a stand-in if a file or socket belongs to the node's cluster.
///
/// # Errors
/// [`Refused`].
pub fn protect(path: &Path) -> Result<(), Refused> {
    let contains_path = |directory: &str| below(path, directory.as_ref()).is_some();
    if directory().is_some() && NODE_DIRECTORIES.into_iter().any(contains_path) {
        return refuse(&path.display().to_string());
    }
    Ok(())
}

/// Fails under a stand-in. `what` names the part of the real cluster that the caller would use.
///
/// # Errors
/// [`Refused`].
pub fn refuse(what: &str) -> Result<(), Refused> {
    if directory().is_none() {
        return Ok(());
    }
    let what = what.to_owned();
    Err(Refused { what })
}

/// The rest of a path that leads into `directory`, also by a link such as `/var/run`.
fn below(path: &Path, directory: &Path) -> Option<PathBuf> {
    let path = resolve(path);
    let rest = path.strip_prefix(resolve(directory)).ok()?;
    Some(rest.to_owned())
}

/// The absolute form of a path, without the symbolic links in the part of it that exists.
fn resolve(path: &Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    for ancestor in path.ancestors() {
        if let Ok(existing) = ancestor.canonicalize()
            && let Ok(rest) = path.strip_prefix(ancestor)
        {
            return existing.join(rest);
        }
    }
    path
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_judged_by_where_it_leads() {
        let root = std::env::temp_dir().join(format!("stand-in-{}", std::process::id()));
        std::fs::create_dir_all(root.join("run")).unwrap();
        std::os::unix::fs::symlink("run", root.join("link")).unwrap();
        let rest = |path: &str| below(&root.join(path), &root.join("run/cluster"));
        for path in ["run/cluster/a", "link/cluster/a", "run/../run/cluster/a"] {
            assert_eq!(rest(path), Some("a".into()), "{path}");
        }
        assert_eq!(rest("run/cluster2/a"), None);
        std::fs::remove_dir_all(&root).unwrap();
    }
}
