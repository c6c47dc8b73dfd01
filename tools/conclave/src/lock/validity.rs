// SPDX-License-Identifier: MIT OR Apache-2.0
//! Decides whether the locks of a lockspace can still be trusted.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::Mutex;
use std::time::Duration;
use std::time::Instant;

use super::anchor::Anchor;
use super::source::Source;
use crate::Error;
use crate::QuorumWatch;
use crate::Result;
use crate::quorum;
use crate::quorum::Ending;
use crate::token::TokenRequest;
use crate::wait::Wake;
use crate::wait::locked;

pub(super) const LEFT: Error = Error::LockLost {
    reason: "this node has left the lockspace",
};
const CMAND_EXITED: Error = Error::LockLost {
    reason: "cmand has exited, or this node was evicted",
};

/// When to look again whether quorum is back.
pub(super) const IN_GRACE: Wake = Wake::After(Duration::from_millis(50));

#[derive(Debug)]
pub(super) struct Validity {
    pub(super) pid: u32,
    pub(super) source: Source,
    /// How long a loss of quorum is not an error.
    pub(super) grace: Duration,
    /// `None` under another cluster manager.
    cmand: Option<Cmand>,
}

impl Validity {
    pub(super) fn new(source: Source, runtime_dir: PathBuf, grace: Duration) -> Result<Self> {
        let cmand = match QuorumWatch::open_in(&runtime_dir) {
            // The socket of a cmand that has died still exists.
            Err(Error::NoDaemon { path, .. }) if !path.exists() => None,
            Err(error @ (Error::NoDaemon { .. } | Error::System { .. })) => return Err(error),
            watch => Some(Cmand {
                socket: Anchor::new(&runtime_dir.join("cmand.tokens"))
                    .map_err(Error::system("open cmand.tokens"))?,
                seen: Mutex::new(Seen {
                    watch: watch.ok().map(Arc::new),
                    loss: None,
                }),
                runtime_dir,
            }),
        };
        Ok(Self {
            pid: std::process::id(),
            source,
            grace,
            cmand,
        })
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
        if self.source.exists() {
            Ok(())
        } else {
            Err(LEFT)
        }
    }

    /// The check for a release, which continues without quorum, and while a leave that can still
    /// be refused has renamed the device.
    pub(super) fn check_presence(&self) -> Result<()> {
        self.check_process()?;
        self.source.is_present().then_some(()).ok_or(LEFT)
    }

    /// Checks everything, and returns when to check again.
    pub(super) fn check(&self) -> Result<Wake> {
        Ok(self.quorum()?.unwrap_or(IN_GRACE))
    }

    /// Checks everything. Returns false during the grace.
    pub(super) fn is_quorate(&self) -> Result<bool> {
        Ok(self.quorum()?.is_some())
    }

    fn quorum(&self) -> Result<Option<Wake>> {
        self.check_device()?;
        match self.cmand.as_ref().map(Cmand::check).transpose()? {
            None => Ok(Some(Wake::LATER)),
            Some(Quorum::Held(watch)) => Ok(Some(Wake::Readable(watch))),
            Some(Quorum::LostFor(time)) if time < self.grace => Ok(None),
            Some(Quorum::LostFor(_)) => Err(Error::NoQuorum),
        }
    }
}

enum Quorum {
    Held(Arc<QuorumWatch>),
    LostFor(Duration),
}

#[derive(Debug)]
struct Cmand {
    runtime_dir: PathBuf,
    /// A restarted cmand replaces its socket. It may be quorate, but the cluster has by then
    /// reassigned this node's locks.
    socket: Anchor,
    seen: Mutex<Seen>,
}

#[derive(Debug)]
struct Seen {
    watch: Option<Arc<QuorumWatch>>,
    /// The current loss, and when this process first saw it.
    loss: Option<(Ending, Instant)>,
}

impl Cmand {
    fn check(&self) -> Result<Quorum> {
        let mut seen = locked(&self.seen);
        match &seen.watch {
            Some(watch) if !watch.is_lost() => return Ok(Quorum::Held(watch.clone())),
            // The sockets of a dying cmand can outlast the FIFO.
            Some(watch) if watch.ending() == Ending::Exit => return Err(CMAND_EXITED),
            Some(_) | None => {}
        }
        let latest = QuorumWatch::open_at(self.socket.directory(), quorum::FIFO.as_ref())?;
        if !self.socket.exists() {
            return Err(CMAND_EXITED);
        }
        match latest {
            Some(watch) if !watch.is_lost() => {
                seen.loss = None;
                Ok(Quorum::Held(seen.watch.insert(Arc::new(watch)).clone()))
            }
            _ if self.has_exited() => Err(CMAND_EXITED),
            latest => {
                let ending = latest.map_or(Ending::Unknown, |it| it.ending());
                seen.loss.take_if(|(known, _)| *known != ending);
                let (_, noticed) = seen.loss.get_or_insert_with(|| (ending, Instant::now()));
                // The program may have looked late, and the wall clock may have been set back.
                let recorded = match ending {
                    Ending::Loss(at) => at.elapsed().unwrap_or_default(),
                    Ending::Exit | Ending::Unknown => Duration::ZERO,
                };
                Ok(Quorum::LostFor(recorded.max(noticed.elapsed())))
            }
        }
    }

    /// Only a running cmand accepts a connection. After a `chroot` the path leads nowhere.
    fn has_exited(&self) -> bool {
        let request = TokenRequest::send_in(&self.runtime_dir);
        matches!(request, Err(Error::NoDaemon { path, .. }) if path.exists())
    }
}
