// SPDX-License-Identifier: GPL-2.0-only
//! Gets rid of sockets whose last close may block, because a peer has passed descriptors on them.
//!
//! No thread of the daemon may do that close. One that is stuck in the kernel keeps all of the
//! daemon's descriptors open after its exit: the instance lock, and in cmand the quorum FIFO and
//! the pipe that triggers the death notice.
//!
//! So a thread packs the sockets into a *parcel*, a socket in whose queue they are in flight. It
//! gives the parcel to a new process, the *closer*, and kills that process. The kernel ignores
//! `SO_LINGER` at an exit, so closers normally end at once. If too many are stuck in other ways,
//! the parcel stays here and is packed into the next one, which costs one descriptor in all.

use std::io;
use std::io::IoSlice;
use std::os::fd::AsRawFd;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::Child;
use std::process::Command;
use std::process::Stdio;
use std::sync::Condvar;
use std::sync::Mutex;
use std::sync::MutexGuard;
use std::sync::PoisonError;
use std::time::Duration;

use nix::sys::socket::ControlMessage;
use nix::sys::socket::MsgFlags;
use nix::sys::socket::sendmsg;

use crate::log;

/// The most closers that have not exited.
const CLOSER_LIMIT: usize = 16;

/// Sockets wait up to `PAUSE` for a batch to fill.
const BATCH: usize = 64;
const PAUSE: Duration = Duration::from_millis(20);

/// While this many sockets are open here, acceptors wait.
pub(super) const OPEN_LIMIT: usize = 2 * BATCH;

/// The most descriptors in one message: the kernel's `SCM_MAX_FD`.
const PARCEL_LIMIT: usize = 253;

/// A program that waits for its input, and until then does not touch its output.
const PROGRAM: &str = "/bin/cat";

struct Inbox {
    sockets: Vec<OwnedFd>,
    /// The sockets that the thread has taken and not closed.
    taken: usize,
    has_thread: bool,
}

static INBOX: Mutex<Inbox> = Mutex::new(Inbox {
    sockets: Vec::new(),
    taken: 0,
    has_thread: false,
});
static ARRIVED: Condvar = Condvar::new();
static LEFT: Condvar = Condvar::new();

fn inbox() -> MutexGuard<'static, Inbox> {
    INBOX.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Inbox {
    fn wake_thread(&mut self) {
        self.has_thread = self.has_thread || super::spawn("closer", run).is_ok();
        ARRIVED.notify_one();
    }
}

/// Has a socket closed elsewhere. Does not block.
pub(super) fn release(socket: OwnedFd) {
    let mut inbox = inbox();
    inbox.sockets.push(socket);
    inbox.wake_thread();
}

/// Waits until few sockets are left to close, which bounds the daemon's descriptors.
pub(super) fn wait_for_room() {
    let mut inbox = inbox();
    while inbox.sockets.len() + inbox.taken >= OPEN_LIMIT {
        inbox.wake_thread();
        let woken = LEFT.wait_timeout(inbox, PAUSE);
        inbox = woken.unwrap_or_else(PoisonError::into_inner).0;
    }
}

fn run() {
    let (mut sockets, mut closers) = (Vec::new(), Vec::<Child>::new());
    loop {
        collect(&mut sockets, closers.is_empty());
        closers.retain_mut(|closer| matches!(closer.try_wait(), Ok(None)));
        if let Err(error) = dispose(&mut sockets, &mut closers) {
            if log::is_due("closing sockets", "") {
                tracing::warn!(%error, "cannot release the descriptors that a client passed");
            }
            std::thread::sleep(PAUSE);
        }
    }
}

/// Waits for the next round, and takes the new sockets.
fn collect(sockets: &mut Vec<OwnedFd>, may_sleep: bool) {
    let mut inbox = inbox();
    inbox.taken = sockets.len();
    LEFT.notify_all();
    if may_sleep {
        let woken = ARRIVED.wait_while(inbox, |it| it.sockets.len() + it.taken == 0);
        inbox = woken.unwrap_or_else(PoisonError::into_inner);
    }
    let woken = ARRIVED.wait_timeout_while(inbox, PAUSE, |it| it.sockets.len() + it.taken < BATCH);
    inbox = woken.unwrap_or_else(PoisonError::into_inner).0;
    sockets.append(&mut inbox.sockets);
    inbox.taken = sockets.len();
}

fn dispose(sockets: &mut Vec<OwnedFd>, closers: &mut Vec<Child>) -> io::Result<()> {
    if sockets.is_empty() {
        return Ok(());
    }
    if closers.len() == CLOSER_LIMIT {
        if log::is_due("closers stuck", "") {
            tracing::warn!("descriptors that a local user has passed block when they are closed");
        }
        return if sockets.len() < BATCH {
            Ok(())
        } else {
            pack(sockets)
        };
    }
    // The kernel limits the descriptors in flight. Releasing the first parcel then makes room.
    let packed = pack(sockets);
    let mut closer = Command::new(PROGRAM)
        .stdin(Stdio::piped())
        .stdout(sockets[0].try_clone()?)
        .stderr(Stdio::null())
        .spawn()
        .map_err(|error| io::Error::other(format!("cannot run {PROGRAM}: {error}")))?;
    // In this order, the closer has the last reference.
    sockets.remove(0);
    let killed = closer.kill();
    closers.push(closer);
    packed.and(killed)
}

/// Replaces the first sockets by a parcel that holds them.
fn pack(sockets: &mut Vec<OwnedFd>) -> io::Result<()> {
    let content = sockets.iter().take(PARCEL_LIMIT).map(AsRawFd::as_raw_fd);
    let content: Vec<_> = content.collect();
    let (sender, parcel) = UnixStream::pair()?;
    let (data, control) = ([IoSlice::new(&[0])], [ControlMessage::ScmRights(&content)]);
    sendmsg::<()>(sender.as_raw_fd(), &data, &control, MsgFlags::empty(), None)?;
    sockets.splice(..content.len(), [parcel.into()]);
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    #[test]
    fn descriptors_stay_bounded_while_all_closers_are_stuck() {
        let stuck = |_| Command::new(PROGRAM).stdin(Stdio::piped()).spawn().unwrap();
        let mut closers: Vec<_> = (0..CLOSER_LIMIT).map(stuck).collect();
        let (first, mut peer) = UnixStream::pair().unwrap();
        let mut sockets = vec![OwnedFd::from(first)];
        for _ in 0..3 * BATCH {
            sockets.push(UnixStream::pair().unwrap().0.into());
            dispose(&mut sockets, &mut closers).unwrap();
            assert!(sockets.len() < BATCH && closers.len() == CLOSER_LIMIT);
        }
        peer.set_nonblocking(true).unwrap();
        let still_open = peer.read(&mut [0]).unwrap_err();
        assert_eq!(still_open.kind(), io::ErrorKind::WouldBlock);

        closers.pop().unwrap().wait().unwrap();
        dispose(&mut sockets, &mut closers).unwrap();
        for mut closer in closers {
            closer.wait().unwrap();
        }
        peer.set_nonblocking(false).unwrap();
        assert_eq!((sockets.len(), peer.read(&mut [0]).unwrap()), (0, 0));
    }
}
