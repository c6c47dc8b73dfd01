// SPDX-License-Identifier: MIT OR Apache-2.0
//! Follows a file that may be removed, renamed or replaced. It keeps working after a `chroot`.

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::os::fd::BorrowedFd;
use std::os::fd::OwnedFd;
use std::path::Path;

use nix::fcntl::AtFlags;
use nix::fcntl::OFlag;
use nix::fcntl::openat;
use nix::sys::stat;

#[derive(Debug)]
pub(super) struct Anchor {
    file: OwnedFd,
    directory: OwnedFd,
    name: OsString,
}

impl Anchor {
    pub(super) fn new(path: &Path) -> io::Result<Self> {
        let parts = path.parent().zip(path.file_name());
        let (directory, name) = parts.ok_or(io::ErrorKind::InvalidInput)?;
        let (flags, mode) = (OFlag::O_PATH | OFlag::O_CLOEXEC, stat::Mode::empty());
        let directory = nix::fcntl::open(&directory.join("."), flags, mode)?;
        Ok(Self {
            file: openat(&directory, name, flags, mode)?,
            directory,
            name: name.into(),
        })
    }

    pub(super) fn directory(&self) -> BorrowedFd<'_> {
        self.directory.as_fd()
    }

    /// Whether the name still belongs to the file.
    pub(super) fn exists(&self) -> bool {
        let named = stat::fstatat(&self.directory, &*self.name, AtFlags::empty());
        // A bind mount keeps the path of a removed file.
        let both = stat::fstat(&self.file).ok().zip(named.ok());
        both.is_some_and(|(held, named)| held.st_nlink > 0 && held.st_ino == named.st_ino)
    }

    /// Whether the kernel still has this device. It removes only a file with the original name.
    pub(super) fn is_registered(&self) -> bool {
        let entry = stat::fstat(&self.file).ok().and_then(|held| {
            let (major, minor) = (stat::major(held.st_rdev), stat::minor(held.st_rdev));
            std::fs::read_link(format!("/sys/dev/char/{major}:{minor}")).ok()
        });
        entry.is_some_and(|entry| entry.ends_with(&self.name))
    }

    /// Opens whichever file now has the name, for reads and writes that do not block.
    pub(super) fn open(&self) -> io::Result<File> {
        let flags = OFlag::O_RDWR | OFlag::O_NONBLOCK | OFlag::O_CLOEXEC;
        Ok(openat(&self.directory, &*self.name, flags, stat::Mode::empty())?.into())
    }
}
