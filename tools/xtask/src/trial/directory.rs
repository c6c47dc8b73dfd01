// SPDX-License-Identifier: GPL-2.0-only
//! The private temporary directory of one run.
//!
//! A shell process removes the directory at end-of-file on a pipe. This process and every daemon
//! hold the pipe open, so the directory goes after its last user, even if this process is killed.

use std::fs;
use std::io::Write;
use std::os::fd::AsFd;
use std::os::fd::OwnedFd;
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::path::PathBuf;
use std::process::Child;
use std::process::Command;
use std::process::Stdio;

use anyhow::Context;
use anyhow::Result;
use anyhow::anyhow;
use nix::sys::statvfs::FsFlags;
use nix::sys::statvfs::statvfs;

/// Removes the directory `$1` at the end of its input.
const REMOVER: &str = r#"trap '' HUP INT TERM; while read -r _; do :; done; rm -rf -- "$1""#;

/// Free space that a run needs, with a wide margin for logs.
const SPACE_BYTES_MIN: u64 = 1 << 20;

/// A directory that is removed once this value is dropped and all daemons have exited.
#[derive(Debug)]
pub(super) struct Directory {
    path: PathBuf,
    remover: Child,
}

impl Directory {
    /// Creates the directory in the first temporary directory that can hold the fence agent.
    pub(super) fn create() -> Result<Directory> {
        let usual = std::env::temp_dir();
        let runtime = std::env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from);
        let parent = [Some(usual.clone()), runtime, Some("/var/tmp".into())]
            .into_iter()
            .flatten()
            .find(|dir| !is_noexec(dir))
            .ok_or_else(|| unusable(&usual, "the file system is mounted noexec"))?;
        let template = std::path::absolute(&parent)?.join("conclave-XXXXXX");
        let path = nix::unistd::mkdtemp(&template).map_err(|why| unusable(&parent, why.desc()))?;
        let remover = Command::new("/bin/sh")
            .args(["-c", REMOVER, "sh"])
            .arg(&path)
            .stdin(Stdio::piped())
            .process_group(0)
            .spawn()
            .context("starting /bin/sh")?;
        let directory = Directory { path, remover };
        directory.check_space()?;
        Ok(directory)
    }

    /// The absolute path.
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Fails if the disk is full. The daemons would lose their logs and state without exiting.
    pub(super) fn check_space(&self) -> Result<()> {
        let disk = statvfs(&self.path).map_err(|why| unusable(&self.path, why.desc()))?;
        // A file system without a size limit reports no blocks at all.
        let free = u128::from(disk.blocks_available()) * u128::from(disk.fragment_size());
        if disk.blocks() > 0 && free < SPACE_BYTES_MIN.into() {
            return Err(unusable(&self.path, "the disk has less than 1 MiB free"));
        }
        Ok(())
    }

    /// Creates the file `name` and its parent directory.
    pub(super) fn write(&self, name: &str, mode: u32, bytes: &[u8]) -> Result<()> {
        let path = self.path.join(name);
        let mut options = fs::File::options();
        options.write(true).create(true).truncate(true).mode(mode);
        fs::create_dir_all(path.parent().unwrap_or(&self.path))
            .and_then(|()| options.open(&path)?.write_all(bytes))
            .map_err(|why| unusable(&path, why))
    }

    /// A descriptor that keeps the directory in place for as long as a process has it open.
    pub(super) fn lease(&self) -> Result<OwnedFd> {
        let pipe = self
            .remover
            .stdin
            .as_ref()
            .context("a pipe was requested")?;
        Ok(pipe.as_fd().try_clone_to_owned()?)
    }

    /// Cancels the removal, so that the logs can be read.
    pub(super) fn keep(&mut self) {
        let _ = self.remover.kill();
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        // Waiting closes the pipe first.
        let _ = self.remover.wait();
    }
}

fn is_noexec(dir: &Path) -> bool {
    statvfs(dir).is_ok_and(|disk| disk.flags().contains(FsFlags::ST_NOEXEC))
}

fn unusable(path: &Path, why: impl std::fmt::Display) -> anyhow::Error {
    let path = path.display();
    anyhow!("cannot use {path}: {why}; set TMPDIR to a writable directory with free space")
}
