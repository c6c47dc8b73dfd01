// SPDX-License-Identifier: GPL-2.0-only
//! Finds the path of an inode in the kernel's cache of names, without searching the file system.
//!
//! That takes no lock of an inode that this node has cached. But it needs the root directory, and
//! perhaps the disk, so each look-up runs in a thread that its caller can abandon.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::path::PathBuf;
use std::sync::Mutex;
use std::sync::MutexGuard;
use std::sync::PoisonError;
use std::sync::mpsc;
use std::time::Instant;

use nix::libc;

use crate::Device;
use crate::files::field;
use crate::files::text;
use crate::generation;
use crate::handle;
use crate::mounts::Mount;

/// The most look-ups that run or hang at one time.
const THREADS_MAX: usize = 64;

/// The types of the handles without a parent, in the file systems' `export.c`.
const GFS2_HANDLE: i32 = 4;
const OCFS2_HANDLE: i32 = 1;

static RUNNING: Mutex<BTreeSet<(Device, u64)>> = Mutex::new(BTreeSet::new());

/// An inode of a cluster file system.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Inode {
    /// Its number, which is that of its block.
    pub number: u64,
    /// Tells it from earlier inodes in that block.
    pub generation: u64,
}

/// The paths that are found before the deadline, by inode number. A directory's ends with a slash.
///
/// Pass only GFS2 inodes that are cached, and not about to be deleted. If the block of an uncached
/// one is just being reused, GFS2 loads the old inode, and the file's creator then spins forever.
#[must_use]
pub fn find(mount: &Mount, inodes: &[Inode], deadline: Instant) -> BTreeMap<u64, String> {
    let jobs = inodes.iter().map(|inode| (inode.number, *inode));
    in_threads(mount, jobs, look_up, deadline)
}

/// The generations that the disk has for these inodes, which may have been deleted since.
#[must_use]
pub fn generations(mount: &Mount, numbers: &[u64], deadline: Instant) -> BTreeMap<u64, u64> {
    let jobs = numbers.iter().map(|number| (*number, *number));
    in_threads(mount, jobs, generation::read, deadline)
}

/// Runs a job for each inode number, unless an earlier one for it still hangs.
fn in_threads<J: Send + 'static, T: Send + 'static>(
    mount: &Mount,
    jobs: impl Iterator<Item = (u64, J)>,
    work: fn(&Mount, J) -> Option<T>,
    deadline: Instant,
) -> BTreeMap<u64, T> {
    let (sender, results) = mpsc::channel();
    for (number, job) in jobs {
        let key = (mount.device, number);
        let mut all = running();
        if all.len() == THREADS_MAX || all.contains(&key) {
            continue;
        }
        let (mount, sender) = (mount.clone(), sender.clone());
        let run = move || {
            let result = work(&mount, job);
            running().remove(&key);
            // The caller may have given up.
            let _ = result.map(|result| sender.send((number, result)));
        };
        let thread = std::thread::Builder::new().name("path".to_owned());
        all.extend(thread.spawn(run).map(|_| key));
    }
    drop(sender);
    let left = || deadline.saturating_duration_since(Instant::now());
    std::iter::from_fn(|| results.recv_timeout(left()).ok()).collect()
}

fn running() -> MutexGuard<'static, BTreeSet<(Device, u64)>> {
    RUNNING.lock().unwrap_or_else(PoisonError::into_inner)
}

fn look_up(mount: &Mount, inode: Inode) -> Option<String> {
    let top = descriptor_info(&open_path(&mount.point).ok()?);
    if field(&top, "ino:")?.parse() == Ok(inode.number) {
        return Some(format!("{}/", mount.point.display()));
    }
    let generation = inode.generation;
    let (kind, bytes) = if mount.kind == "gfs2" {
        let numbers = [generation, inode.number];
        (GFS2_HANDLE, numbers.map(u64::to_be_bytes).concat())
    } else {
        let words = [inode.number >> 32, inode.number, generation];
        let words = words.map(|word| (word as u32).to_le_bytes());
        (OCFS2_HANDLE, words.concat())
    };
    let top = File::open(&mount.point).ok()?;
    let (file, suffix) = match handle::open(&top, kind, &bytes, libc::O_DIRECTORY) {
        Ok(directory) => (directory, "/"),
        Err(_) => (handle::open(&top, kind, &bytes, 0).ok()?, ""),
    };
    // A file whose name is not cached has the path "/".
    let path = std::fs::read_link(own_descriptor("fd", &file)).ok()?;
    let is_named = path.starts_with(&mount.point);
    is_named.then(|| format!("{}{suffix}", path.display()))
}

/// Refers to a file without asking its file system for permission or attributes.
pub(crate) fn open_path(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    options.read(true).custom_flags(libc::O_PATH).open(path)
}

/// The `fdinfo` of an open file.
pub(crate) fn descriptor_info(file: &File) -> String {
    text(&own_descriptor("fdinfo", file))
}

fn own_descriptor(directory: &str, file: &File) -> PathBuf {
    format!("/proc/self/{directory}/{}", file.as_raw_fd()).into()
}
