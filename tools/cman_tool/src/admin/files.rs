// SPDX-License-Identifier: GPL-2.0-only
//! Reads and creates a node's files, and prepares its pill disks.

use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::path::PathBuf;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;
use cluster_rt::files;
use cmand_client::NewKey;

use super::request::File;

/// A configuration, a key or a hook is far smaller.
const SIZE_MAX: u64 = 16 << 20;

/// Enough for `/etc/cluster/hooks.d`, and it ends a loop of links.
const DEPTH_MAX: u32 = 3;

pub(super) fn fetch(paths: &[PathBuf]) -> Result<Vec<File>> {
    let mut all = Vec::new();
    for path in paths {
        collect(path, 0, &mut all).with_context(|| format!("reading {}", path.display()))?;
    }
    all.sort_by(|one, other| one.path.cmp(&other.path));
    all.dedup();
    Ok(all)
}

fn collect(path: &Path, depth: u32, all: &mut Vec<File>) -> Result<()> {
    let metadata = match path.metadata() {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        metadata => metadata?,
    };
    if metadata.is_dir() && depth < DEPTH_MAX {
        for entry in std::fs::read_dir(path)? {
            collect(&entry?.path(), depth + 1, all)?;
        }
    } else if metadata.is_file() {
        ensure!(
            metadata.len() <= SIZE_MAX,
            "{} has more than 16 MiB",
            path.display()
        );
        all.push(File {
            path: path.to_owned(),
            mode: metadata.mode() & 0o777,
            content: NewKey(std::fs::read(path)?),
        });
    }
    Ok(())
}

/// Writes in the given order, and nothing if any file is in the way.
pub(super) fn install(files: &[File], may_replace: bool) -> Result<()> {
    let is_new = |file: &&File| std::fs::read(&file.path).ok().as_ref() != Some(&file.content.0);
    let new = Vec::from_iter(files.iter().filter(is_new));
    for File { path, .. } in &new {
        let is_free = may_replace || path.symlink_metadata().is_err();
        ensure!(
            is_free,
            "{} exists with other content, and is not replaced",
            path.display()
        );
    }
    for File {
        path,
        mode,
        content,
    } in new
    {
        files::make_directory(path.parent().unwrap_or(path), files::PUBLIC_DIRECTORY)
            .and_then(|()| preserve(path))
            .and_then(|()| files::replace(path, &content.0, *mode))
            .with_context(|| format!("writing {}", path.display()))?;
    }
    Ok(())
}

/// Keeps a file that is about to be replaced as `NAME.old.N`.
fn preserve(path: &Path) -> std::io::Result<()> {
    for number in 1..u16::MAX {
        match std::fs::hard_link(path, format!("{}.old.{number}", path.display())) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            result => return result,
        }
    }
    Err(ErrorKind::AlreadyExists.into())
}

pub(super) fn prepare_disk(path: &Path, nodes: &[String], create_s: Option<u32>) -> Result<String> {
    let table = match (create_s, pill_disk::read(path)) {
        (None, _) => pill_disk::add(path, nodes)?,
        (Some(msgwait_s), Err(_)) => pill_disk::create(path, msgwait_s, nodes)?,
        // An interrupted `init` has left it, or it is another cluster's.
        (Some(_), Ok(table)) => {
            let is_unused = table.slots.iter().all(|it| it.trace.is_none());
            let is_ours = table.slots.iter().map(|it| &it.node).eq(nodes);
            ensure!(
                is_unused && is_ours,
                "{} is the pill disk of another cluster",
                path.display()
            );
            table
        }
    };
    Ok(table.header.uuid.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_in_the_way_keeps_all_from_being_written() {
        let directory = std::env::temp_dir().join(format!("cman-install-{}", std::process::id()));
        let file = |name: &str, text: &str| File::private(directory.join(name), text);
        install(&[file("key", "old")], false).unwrap();
        install(&[file("key", "old")], false).unwrap();
        let new = [file("hooks.d/mail", "x"), file("key", "new")];
        let error = install(&new, false).unwrap_err().to_string();
        assert!(error.contains("key exists with other content"), "{error}");
        let paths = std::slice::from_ref(&directory);
        assert_eq!(fetch(paths).unwrap(), [file("key", "old")]);
        install(&new, true).unwrap();
        let all = [&new[..], &[file("key.old.1", "old")]].concat();
        assert_eq!(fetch(paths).unwrap(), all);
        std::fs::remove_dir_all(directory).unwrap();
    }
}
