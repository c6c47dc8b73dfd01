// SPDX-License-Identifier: MIT OR Apache-2.0
//! Decides whether the locks of a lockspace can still be trusted.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::Mutex;
use std::sync::PoisonError;

use nix::fcntl::OFlag;

use crate::Error;
use crate::QuorumWatch;
use crate::Result;
use crate::wait::Wake;

pub(super) const LEFT: Error = Error::LockLost {
    reason: "this node has left the lockspace",
};
const CMAND_EXITED: Error = Error::LockLost {
    reason: "cmand has exited, or this node was evicted",
};

/// A reference to a file that tells whether the file has been removed, renamed or replaced.
#[derive(Debug)]
pub(super) struct Anchor(File, PathBuf);

impl Anchor {
    pub(super) fn new(path: &Path) -> io::Result<Self> {
        let flags = OFlag::O_PATH.bits();
        File::options()
            .read(true)
            .custom_flags(flags)
            .open(path)
            .map(|file| Self(file, path.into()))
    }

    fn exists(&self) -> bool {
        // A bind mount keeps the path of a removed file.
        let both = self.0.metadata().ok().zip(self.1.metadata().ok());
        both.is_some_and(|(held, named)| held.nlink() > 0 && held.ino() == named.ino())
    }
}

#[derive(Debug)]
pub(super) struct Validity {
    pid: u32,
    /// Both modules remove the device before they give up the node's locks. The in-tree module
    /// gives no other sign. dlm-lockspace@.service renames it to announce a leave.
    device: Anchor,
    /// `None` under another cluster manager.
    cmand: Option<Cmand>,
}

impl Validity {
    pub(super) fn new(device: Anchor, runtime_dir: PathBuf) -> Result<Self> {
        let cmand = match QuorumWatch::open_in(&runtime_dir) {
            // The socket of a cmand that has died still exists.
            Err(Error::NoDaemon { path, .. }) if !path.exists() => None,
            Err(error @ (Error::NoDaemon { .. } | Error::System { .. })) => return Err(error),
            watch => Some(Cmand {
                socket: Anchor::new(&runtime_dir.join("cmand.tokens"))
                    .map_err(Error::system("open cmand.tokens"))?,
                watch: Mutex::new(watch.ok().map(Arc::new)),
                runtime_dir,
            }),
        };
        let pid = std::process::id();
        Ok(Self { pid, device, cmand })
    }

    pub(super) fn check_process(&self) -> Result<()> {
        if self.pid == std::process::id() {
            Ok(())
        } else {
            Err(Error::Forked)
        }
    }

    pub(super) fn check_device(&self) -> Result<()> {
        self.check_process()?;
        if self.device.exists() {
            Ok(())
        } else {
            Err(LEFT)
        }
    }

    /// Checks everything, and returns when to check again.
    pub(super) fn check(&self) -> Result<Wake> {
        self.check_device()?;
        match &self.cmand {
            Some(cmand) => Ok(Wake::Readable(cmand.check()?)),
            None => Ok(Wake::LATER),
        }
    }
}

#[derive(Debug)]
struct Cmand {
    runtime_dir: PathBuf,
    /// A restarted cmand replaces its socket. It may be quorate, but the cluster has by then
    /// reassigned this node's locks.
    socket: Anchor,
    watch: Mutex<Option<Arc<QuorumWatch>>>,
}

impl Cmand {
    fn check(&self) -> Result<Arc<QuorumWatch>> {
        let mut watch = self.watch.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(current) = watch.as_ref().filter(|watch| !watch.is_lost()) {
            return Ok(current.clone());
        }
        match QuorumWatch::open_in(&self.runtime_dir) {
            _ if !self.socket.exists() => Err(CMAND_EXITED),
            Ok(new) => Ok(watch.insert(Arc::new(new)).clone()),
            Err(Error::NoDaemon { .. }) => Err(CMAND_EXITED),
            Err(error @ Error::System { .. }) => Err(error),
            Err(_) => Err(Error::NoQuorum),
        }
    }
}
