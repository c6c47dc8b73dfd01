// SPDX-License-Identifier: GPL-2.0-only
//! Reads and creates a node's files, and prepares its pill disks.

use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::path::PathBuf;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;
use cluster_admin::request::Content;
use cluster_admin::request::File;
use cluster_admin::request::Owner;
use cluster_rt::files;
use nix::unistd::Group;
use nix::unistd::User;

/// A configuration, a key or a hook is far smaller.
const SIZE_MAX: u64 = 16 << 20;

/// Enough for `/etc/cluster/hooks.d`, and it ends a loop of links.
const DEPTH_MAX: u32 = 3;

pub(crate) fn fetch(paths: &[PathBuf]) -> Result<Vec<File>> {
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
            mode: effective_mode(path, metadata.mode())?,
            owner: owner(&metadata),
            directory_modes: directory_modes(path)?,
            replaces: None,
            content: Content::new(std::fs::read(path)?),
        });
    }
    Ok(())
}

fn directory_modes(path: &Path) -> std::io::Result<Vec<u32>> {
    path.ancestors()
        .skip(1)
        .map(|directory| Ok(directory.metadata()?.mode() & 0o7777))
        .collect()
}

/// A file's permissions without those that its directories deny. The copy's directories may be more
/// open, and a link becomes a file.
fn effective_mode(path: &Path, mode: u32) -> std::io::Result<u32> {
    let mut directories = directory_modes(path)?;
    directories.extend(directory_modes(&path.canonicalize()?)?);
    let mut effective = mode;
    for directory_mode in directories {
        // The search bits of the group and of others decide who can reach the file.
        effective &= match directory_mode & 0o011 {
            0 => 0o700,
            0o010 => 0o770,
            _ => 0o777,
        };
    }
    Ok(effective)
}

fn owner(metadata: &std::fs::Metadata) -> Option<Owner> {
    if metadata.uid() == 0 && metadata.gid() == 0 {
        return None;
    }
    let user = User::from_uid(metadata.uid().into()).ok()??;
    let group = Group::from_gid(metadata.gid().into()).ok()??;
    Some(Owner {
        user: user.name,
        group: group.name,
    })
}

/// Writes in the given order, and nothing if any file is in the way.
pub(crate) fn install(files: &[File]) -> Result<()> {
    let mut new = Vec::new();
    for file in files {
        let present = super::facts::read(&file.path)?;
        let may_write = present.as_ref().is_none_or(|content| file.admits(content));
        ensure!(
            may_write,
            "{} exists with other content, and is not replaced",
            file.path.display()
        );
        if present.as_deref() != Some(file.content.bytes()) {
            new.push(file);
        }
    }
    for file in new {
        write(file).with_context(|| format!("writing {}", file.path.display()))?;
    }
    Ok(())
}

fn write(
    File {
        path,
        mode,
        content,
        owner,
        directory_modes,
        ..
    }: &File,
) -> Result<()> {
    let parents = path.ancestors().skip(1);
    let directories = Vec::from_iter(parents.filter(|parent| *parent != Path::new("")));
    for (place, directory) in directories.into_iter().enumerate().rev() {
        let directory_mode = directory_modes
            .get(place)
            .unwrap_or(&files::PUBLIC_DIRECTORY);
        files::make_directory(directory, *directory_mode)?;
    }
    preserve(path)?;
    files::replace(path, content.bytes(), *mode)?;
    if let Some(Owner { user, group }) = owner {
        // Without such an account, the file stays root's.
        nix::unistd::chown(
            path,
            User::from_name(user)?.map(|user| user.uid),
            Group::from_name(group)?.map(|group| group.gid),
        )?;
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
            let is_unused = table.slots.iter().all(|slot| slot.trace.is_none());
            let is_ours = table.slots.iter().map(|slot| &slot.node).eq(nodes);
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
        install(&[file("key", "old")]).unwrap();
        install(&[file("key", "old")]).unwrap();
        let new = [file("hooks.d/mail", "x"), file("key", "new")];
        let error = install(&new).unwrap_err().to_string();
        assert!(error.contains("key exists with other content"), "{error}");
        let paths = std::slice::from_ref(&directory);
        let fetch = |paths| {
            fetch(paths).map(|all| {
                Vec::from_iter(
                    all.into_iter()
                        .map(|file| File::private(file.path, file.content.bytes())),
                )
            })
        };
        assert_eq!(fetch(paths).unwrap(), [file("key", "old")]);
        let stale = File {
            replaces: Some(Content::new("older")),
            ..file("key", "new")
        };
        install(&[stale]).unwrap_err();
        let mut seen = new.clone();
        seen[1].replaces = Some(Content::new("old"));
        install(&seen).unwrap();
        let all = [&new[..], &[file("key.old.1", "old")]].concat();
        assert_eq!(fetch(paths).unwrap(), all);
        std::fs::remove_dir_all(directory).unwrap();
    }

    #[test]
    fn a_copy_is_as_private_as_its_original() {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path().join("private");
        let script = root.path().join("private/password");
        files::make_directory(&directory, 0o700).unwrap();
        files::replace(&script, b"secret", 0o755).unwrap();
        std::os::unix::fs::symlink(&script, root.path().join("link")).unwrap();
        let copies = fetch(&[root.path().into()]).unwrap();
        std::fs::remove_dir_all(root.path()).unwrap();
        install(&copies).unwrap();
        for path in [directory, script, root.path().join("link")] {
            assert_eq!(path.metadata().unwrap().mode() & 0o777, 0o700, "{path:?}");
        }
    }
}
