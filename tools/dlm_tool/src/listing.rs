// SPDX-License-Identifier: GPL-2.0-only
//! `dlm_tool lockdump|lockdebug`: what the kernel shows of locks in debugfs, and a count of our
//! module. No daemon is asked.

use std::io::ErrorKind;
use std::io::Write;
use std::path::PathBuf;

use anyhow::Context;
use anyhow::bail;
use cluster_rt::stand_in;
use dlm_waits::debugfs;

use crate::Common;
use crate::json;
use crate::locks;
use crate::no_lockspace;
use crate::render;
use crate::render::Detail;

/// `dlm_tool lockdump`: a line for each lock.
pub(crate) fn lockdump(
    out: &mut impl Write,
    common: &Common,
    name: &str,
    master_copies: bool,
) -> anyhow::Result<()> {
    let locks = match listing(common, name, "_locks") {
        Ok((path, bytes)) => {
            locks::parse(&bytes).with_context(|| format!("reading {}", path.display()))?
        }
        Err(error) if is_locked_down(&error) => {
            locks::of_resources(parsed(listing(common, name, "_all")?, debugfs::resources)?)
        }
        Err(error) => return Err(error),
    };
    let shown: Vec<_> = locks
        .into_iter()
        .filter(|lock| master_copies || !lock.is_master_copy())
        .collect();
    if common.json {
        json(out, &shown)?;
    } else {
        render::lockdump(out, &shown)?;
    }
    Ok(())
}

/// `dlm_tool lockdebug`: all that the kernel shows.
pub(crate) fn lockdebug(
    out: &mut impl Write,
    common: &Common,
    name: &str,
    detail: Detail,
) -> anyhow::Result<()> {
    let all = debugfs::Lockspace {
        resources: parsed(listing(common, name, "_all")?, debugfs::resources)?,
        idle: parsed(listing(common, name, "_toss")?, debugfs::idle)?,
        waiters: match listing(common, name, "_waiters") {
            Err(error) if is_locked_down(&error) => Vec::new(),
            file => parsed(file?, debugfs::waiters)?,
        },
        waits: waits(name),
    };
    if common.json {
        return json(out, &all);
    }
    Ok(render::lockdebug(out, &all, detail)?)
}

fn parsed<T>(
    (path, bytes): (PathBuf, Vec<u8>),
    parse: fn(&str) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    parse(&String::from_utf8_lossy(&bytes)).with_context(|| path.display().to_string())
}

/// Under Secure Boot, the kernel refuses to open a debugfs file that is writable. The in-tree
/// module's `_locks` and `_waiters` are, and `_all` has the same locks.
fn is_locked_down(error: &anyhow::Error) -> bool {
    let error = error.downcast_ref::<std::io::Error>();
    error.and_then(std::io::Error::raw_os_error) == Some(nix::libc::EPERM)
}

/// The count of waits that our module keeps for a lockspace.
fn waits(name: &str) -> Option<u64> {
    let lockspace = dlm_client::Client::open().and_then(|mut client| client.lockspace(name));
    lockspace.ok().map(|lockspace| lockspace.waits)
}

/// The path and contents of a lockspace's debugfs file.
fn listing(common: &Common, name: &str, kind: &str) -> anyhow::Result<(PathBuf, Vec<u8>)> {
    if name.contains('/') {
        // No lockspace has such a name, and files elsewhere are not meant.
        return no_lockspace(name);
    }
    stand_in::protect(&common.debugfs)?;
    let path = common.debugfs.join(format!("{name}{kind}"));
    match std::fs::read(&path) {
        Ok(bytes) => Ok((path, bytes)),
        Err(error) if error.kind() == ErrorKind::NotFound && common.debugfs.is_dir() => {
            no_lockspace(name)
        }
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            Err(error).with_context(|| format!("reading {}", path.display()))
        }
        Err(error) => bail!(
            "reading {}: {error}; check that the dlm module is loaded and debugfs is mounted",
            path.display()
        ),
    }
}
