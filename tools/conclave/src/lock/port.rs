// SPDX-License-Identifier: MIT OR Apache-2.0
//! An open file of a lockspace, and the process's record of all of them.

use std::fs::File;
use std::os::fd::AsFd;
use std::os::fd::AsRawFd;
use std::os::fd::BorrowedFd;
use std::os::fd::RawFd;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering;

use nix::errno::Errno;
use nix::fcntl::FcntlArg;

use super::record::RESULT_LEN;
use super::stand_in::Session;
use crate::Error;
use crate::Result;

/// One bit for each descriptor up to Linux's default `nr_open`. A mutex could be locked forever in
/// a forked child.
static OPEN: [AtomicU64; 1 << 14] = [const { AtomicU64::new(0) }; _];

#[derive(Debug)]
pub(super) struct Port {
    file: File,
    /// The stand-in, and this file's id there.
    stand_in: Option<(Arc<Session>, u64)>,
}

impl Port {
    pub(super) fn new(file: File, stand_in: Option<(Arc<Session>, u64)>) -> Self {
        if let Some((word, bit)) = position(&file) {
            word.fetch_or(bit, Ordering::SeqCst);
        }
        Self { file, stand_in }
    }

    #[inline]
    pub(super) fn write(&self, record: &[u8]) -> nix::Result<usize> {
        match &self.stand_in {
            None => nix::unistd::write(&self.file, record),
            Some((session, id)) => session.write(*id, record),
        }
    }

    /// The next result, if there is one.
    #[inline]
    pub(super) fn read(&self) -> nix::Result<Option<[u8; RESULT_LEN]>> {
        let mut bytes = [0; RESULT_LEN];
        match nix::unistd::read(&self.file, &mut bytes) {
            Ok(0) | Err(Errno::ECONNRESET) => Err(Errno::ENODEV),
            Ok(_) => Ok(Some(bytes)),
            Err(Errno::EAGAIN) => Ok(None),
            Err(errno) => Err(errno),
        }
    }
}

impl AsFd for Port {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.file.as_fd()
    }
}

impl Drop for Port {
    fn drop(&mut self) {
        if let Some((word, bit)) = position(&self.file) {
            word.fetch_and(!bit, Ordering::SeqCst);
        }
    }
}

fn position(file: &File) -> Option<(&'static AtomicU64, u64)> {
    let fd = file.as_raw_fd() as usize;
    Some((OPEN.get(fd / 64)?, 1 << (fd % 64)))
}

/// Closes this process's copies of the files that keep locks alive, and unlocks nothing.
///
/// Call it first in a child that was forked without `exec`. The parent's locks then end when the
/// parent dies, even if the child runs on. No other thread may open a file meanwhile, and the
/// existing lockspaces and guards cannot lock or unlock afterwards.
///
/// # Errors
/// [`Error::System`] if the process has no free descriptor.
pub fn disown_locks() -> Result<()> {
    let failed = Error::system("close the files of locks");
    let mut placeholder = None;
    let is_used = |(_, word): &(_, &AtomicU64)| word.load(Ordering::SeqCst) != 0;
    for (index, word) in OPEN.iter().enumerate().filter(is_used) {
        let word = word.swap(0, Ordering::SeqCst);
        for bit in (0..u64::BITS - word.leading_zeros()).filter(|bit| word >> bit & 1 != 0) {
            let empty = match &placeholder {
                Some(empty) => empty,
                None => placeholder.insert(std::io::pipe().map_err(&failed)?.0),
            };
            // The number stays in use, because its `File` will close it.
            let fd = index as RawFd * 64 + bit.cast_signed();
            let _ = nix::unistd::close(fd);
            let reserved = nix::fcntl::fcntl(empty, FcntlArg::F_DUPFD_CLOEXEC(fd));
            reserved.map_err(|errno| failed(errno.into()))?;
        }
    }
    Ok(())
}
