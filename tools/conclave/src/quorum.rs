// SPDX-License-Identifier: MIT OR Apache-2.0
//! The notice of lost quorum: a FIFO whose write end cmand holds while the node is quorate.

use std::fs::File;
use std::io::ErrorKind;
use std::io::Read;
use std::os::fd::AsFd;
use std::os::fd::BorrowedFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use nix::fcntl::OFlag;

use crate::Error;
use crate::Result;
use crate::paths::runtime_dir;
use crate::token::TokenRequest;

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
        let mut options = File::options();
        options.read(true).custom_flags(OFlag::O_NONBLOCK.bits());
        match options.open(directory.join("cmand.quorate")).map(Self) {
            Ok(watch) if !watch.is_lost() => Ok(watch),
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(Error::system("open cmand.quorate")(error))
            }
            // Only a running cmand accepts a connection.
            Ok(_) | Err(_) => TokenRequest::send_in(directory).and(Err(Error::NoQuorum)),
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
