// SPDX-License-Identifier: MIT OR Apache-2.0
//! A lockspace's device: opens files, and chooses how a request is written.
//!
//! A standard write sleeps for as long as the lockspace is in recovery, so a caller with a timeout
//! leaves it to the worker. Conclave's module also has *direct requests*, which never sleep, refuse
//! a forked child, and report an immediate completion in the return value.

use std::io;
use std::path::Path;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::OnceLock;
use std::time::Duration;

use nix::errno::Errno;

use super::anchor::Anchor;
use super::port::Port;
use super::record::Record;
use super::source::Source;
use super::stand_in;
use super::stand_in::Session;
use super::validity;
use super::validity::Validity;
use super::worker::Worker;
use crate::Error;
use crate::Result;

/// With this many jobs in the worker's queue, further requests wait with their callers.
const BACKLOG_MAX: usize = 64;

/// The result of a write.
pub(super) type Written = nix::Result<Accepted>;

#[derive(Debug, Clone, Copy)]
pub(super) struct Accepted {
    /// The id of a new lock.
    pub(super) id: u32,
    /// The operation has succeeded, and no result follows.
    pub(super) is_complete: bool,
}

/// What a caller can afford if a write has to sleep.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Caller {
    /// It has a timeout, or is a future.
    Impatient,
    /// It may sleep, but must not overtake the worker: a request could meet a dropped lock.
    Patient,
    /// It is the worker, and writes at once.
    Worker,
}

pub(super) enum Submission {
    Written(Written),
    Queued(Arc<OnceLock<Written>>),
    Deferred,
}

#[derive(Debug)]
pub(super) struct Device {
    name: String,
    path: PathBuf,
    pub(super) is_direct: bool,
    pub(super) validity: Validity,
    pub(super) worker: Worker,
}

impl Device {
    /// Opens the device at `path`, and its first file.
    pub(super) fn open(
        name: &str,
        path: PathBuf,
        runtime_dir: PathBuf,
        grace: Duration,
    ) -> Result<(Self, Port)> {
        let anchor = Anchor::new(&path).map_err(|error| not_opened(name, &path, error))?;
        let validity = Validity::new(Source::Device(anchor), runtime_dir, grace)?;
        let (mut device, file) = Self::new(name, path, validity)?;
        // The version and a word of features. Other modules refuse a read of this size.
        let mut words = [[0; 4]; 4];
        device.is_direct = cfg!(target_pointer_width = "64")
            && nix::unistd::read(&file, words.as_flattened_mut()) == Ok(16)
            && u32::from_ne_bytes(words[3]) & 1 != 0;
        Ok((device, file))
    }

    /// Like [`Self::open`], for the stand-in in `dir`.
    pub(super) fn open_stand_in(name: &str, dir: PathBuf, grace: Duration) -> Result<(Self, Port)> {
        let (daemon, path) = ("conclave-local", dir.join(stand_in::SOCKET));
        let session = Session::open(&path, name).map_err(|error| {
            let absent = [io::ErrorKind::NotFound, io::ErrorKind::ConnectionRefused];
            let path = path.clone();
            match absent.contains(&error.kind()) {
                true => Error::NoDaemon { daemon, path },
                false => not_opened(name, &path, error),
            }
        })?;
        let source = Source::StandIn(Arc::new(session));
        Self::new(name, path, Validity::new(source, dir, grace)?)
    }

    fn new(name: &str, path: PathBuf, validity: Validity) -> Result<(Self, Port)> {
        let device = Self {
            name: name.to_owned(),
            path,
            is_direct: false,
            validity,
            worker: Worker::default(),
        };
        device.open_file().map(|file| (device, file))
    }

    pub(super) fn open_file(&self) -> Result<Port> {
        let file = self.validity.source.open();
        // The path may by now belong to a new lockspace of the same name.
        self.validity.check_device()?;
        file.map_err(|error| not_opened(&self.name, &self.path, error))
    }

    /// Writes a request, or has it written. Fails without quorum, after the grace.
    pub(super) fn submit(
        &self,
        file: &Arc<Port>,
        record: &mut Record,
        caller: Caller,
    ) -> Result<Submission> {
        if caller == Caller::Worker {
            return Ok(Submission::Written(write(file, record)));
        }
        let backlog = self.worker.backlog();
        if self.is_direct && backlog == 0 {
            match write_direct(file, record) {
                Err(Errno::EAGAIN) => {}
                written => return Ok(Submission::Written(written)),
            }
        }
        if !self.validity.is_quorate()? {
            return Ok(Submission::Deferred);
        }
        if !self.is_direct && backlog == 0 && caller == Caller::Patient {
            return Ok(Submission::Written(write(file, record)));
        }
        if backlog >= BACKLOG_MAX {
            return Ok(Submission::Deferred);
        }
        self.queue(file.clone(), record.clone())
            .map(Submission::Queued)
    }

    /// Writes an unlock on this thread, if the caller can afford that.
    pub(super) fn release(&self, file: &Port, record: &mut Record, caller: Caller) -> Written {
        if self.is_direct {
            write_direct(file, record)
        } else if caller == Caller::Patient && self.validity.is_quorate().unwrap_or(false) {
            write(file, record)
        } else {
            Err(Errno::EAGAIN)
        }
    }

    pub(super) fn queue(
        &self,
        file: Arc<Port>,
        mut record: Record,
    ) -> Result<Arc<OnceLock<Written>>> {
        let result = Arc::new(OnceLock::new());
        let shared = result.clone();
        self.worker
            .run(move || _ = shared.set(write(&file, &mut record)))?;
        Ok(result)
    }
}

impl Drop for Device {
    fn drop(&mut self) {
        // The worker may have held a mutex of its queue at the time of the fork.
        if self.validity.check_process().is_err() {
            std::mem::forget(std::mem::take(&mut self.worker));
        }
    }
}

fn write_direct(file: &Port, record: &mut Record) -> Written {
    let returned = file.write(record.bytes(true))?;
    Ok(Accepted {
        id: (returned >> 1) as u32,
        is_complete: returned & 1 != 0,
    })
}

/// A standard write.
pub(super) fn write(file: &Port, record: &mut Record) -> Written {
    loop {
        match file.write(record.bytes(false)) {
            Err(Errno::EINTR) => {}
            written => {
                return written.map(|id| Accepted {
                    id: id as u32,
                    is_complete: false,
                });
            }
        }
    }
}

/// The error for a failed read or write, or for the status of a completion.
#[expect(clippy::wildcard_enum_match_arm, reason = "errno has many values")]
pub(super) fn failure(errno: Errno) -> Error {
    match errno {
        Errno::EAGAIN => Error::WouldBlock,
        Errno::EDEADLK => Error::Deadlock,
        // `disown_locks` has replaced the file.
        Errno::ECHILD | Errno::EBADF => Error::Forked,
        Errno::ENODEV => validity::LEFT,
        _ => Error::system("complete a DLM operation")(errno),
    }
}

fn not_opened(name: &str, path: &Path, error: io::Error) -> Error {
    match error.raw_os_error().map(Errno::from_raw) {
        Some(Errno::ENOENT | Errno::ENODEV) => Error::NoLockspace { name: name.into() },
        Some(Errno::EACCES | Errno::EPERM) => Error::Permission { path: path.into() },
        Some(Errno::EMFILE) => Error::TooManyLocks,
        Some(_) | None => Error::system("open the lockspace's device")(error),
    }
}
