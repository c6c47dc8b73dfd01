// SPDX-License-Identifier: MIT OR Apache-2.0
//! The notice of lost quorum: a FIFO whose write end cmand holds while the node is quorate.

use std::fs::File;
use std::io::ErrorKind;
use std::io::Read;
use std::os::fd::AsFd;
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::time::SystemTime;

use nix::errno::Errno;
use nix::fcntl::AT_FDCWD;
use nix::fcntl::OFlag;
use nix::sys::stat::Mode;

use crate::Error;
use crate::Result;
use crate::paths::runtime_dir;
use crate::token::TokenRequest;

pub(crate) const FIFO: &str = "cmand.quorate";

/// How a period of quorum has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ending {
    Exit,
    Loss(SystemTime),
    /// cmand has not recorded it, or the record cannot be read.
    Unknown,
}

/// Reports the next loss of quorum on this node. Its descriptor then polls as hung up.
///
/// An exit of cmand counts as a loss. A watch stays lost; open another when quorum is back.
#[derive(Debug)]
pub struct QuorumWatch(File);

impl QuorumWatch {
    /// Starts to watch. This does not block and needs no privilege.
    ///
    /// # Errors
    /// [`Error::NoQuorum`] or [`Error::NoDaemon`].
    pub fn open() -> Result<Self> {
        Self::open_in(&runtime_dir())
    }

    /// Like [`Self::open`], for a cmand whose sockets are in `directory`.
    ///
    /// # Errors
    /// As for [`Self::open`].
    pub fn open_in(directory: &Path) -> Result<Self> {
        match Self::open_at(AT_FDCWD, &directory.join(FIFO))? {
            Some(watch) if !watch.is_lost() => Ok(watch),
            // Only a running cmand accepts a connection.
            Some(_) | None => TokenRequest::send_in(directory).and(Err(Error::NoQuorum)),
        }
    }

    /// The FIFO of the latest period of quorum, which may have ended.
    pub(crate) fn open_at(directory: BorrowedFd<'_>, path: &Path) -> Result<Option<Self>> {
        let flags = OFlag::O_RDONLY | OFlag::O_NONBLOCK | OFlag::O_CLOEXEC;
        match nix::fcntl::openat(directory, path, flags, Mode::empty()) {
            Ok(fd) => Ok(Some(Self(fd.into()))),
            Err(Errno::ENOENT) => Ok(None),
            Err(errno) => Err(Error::system("open cmand.quorate")(errno)),
        }
    }

    /// Why a lost watch was lost, from the FIFO's timestamps as cmand(8) describes them.
    pub(crate) fn ending(&self) -> Ending {
        let times = (self.0.metadata()).and_then(|it| Ok((it.accessed()?, it.modified()?)));
        match times {
            Ok((SystemTime::UNIX_EPOCH, SystemTime::UNIX_EPOCH)) => Ending::Exit,
            Ok((SystemTime::UNIX_EPOCH, at)) => Ending::Loss(at),
            Ok(_) | Err(_) => Ending::Unknown,
        }
    }

    /// Whether quorum has been lost at any time since the watch was opened.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        let read = (&self.0).read(&mut [0]);
        !read.is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
    }
}

impl AsFd for QuorumWatch {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}
