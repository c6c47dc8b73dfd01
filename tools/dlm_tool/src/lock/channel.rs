// SPDX-License-Identifier: GPL-2.0-only
//! The socket between the wrapper and the watcher.

use std::io;
use std::io::IoSlice;
use std::io::IoSliceMut;
use std::os::fd::AsRawFd;
use std::os::fd::BorrowedFd;
use std::os::fd::RawFd;

use nix::errno::Errno;
use nix::sys::socket;
use nix::sys::socket::ControlMessage;
use nix::sys::socket::MsgFlags;

/// The number of the descriptor that the watcher and the starter inherit.
pub(super) const VARIABLE: &str = "CONCLAVE_WATCHER_FD";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Message {
    /// From the watcher, with the lock's file. The wrapper's copy lasts until it exits.
    Locked,
    /// From the wrapper: it is ready to forward SIGTERM.
    Start,
    /// From the wrapper: it has received SIGTERM.
    Terminate,
    /// From the watcher: the exit status. With `is_last`, the watcher is exiting too.
    Exit { status: u8, is_last: bool },
    /// The other side has exited.
    Closed,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Channel(pub(super) RawFd);

impl Channel {
    pub(super) fn inherited() -> io::Result<Self> {
        let fd = std::env::var(VARIABLE).unwrap_or_default();
        fd.parse().map(Self).map_err(io::Error::other)
    }

    /// A failure shows when the answer is read.
    pub(super) fn send(self, message: Message, file: Option<BorrowedFd<'_>>) {
        let bytes = match message {
            Message::Closed => return,
            Message::Locked => [1, 0],
            Message::Start => [2, 0],
            Message::Terminate => [3, 0],
            Message::Exit { status, is_last } => [4 + u8::from(is_last), status],
        };
        let fds = file.map(|file| [file.as_raw_fd()]);
        let rights = fds.as_ref().map(|fds| ControlMessage::ScmRights(fds));
        let (parts, flags) = ([IoSlice::new(&bytes)], MsgFlags::MSG_NOSIGNAL);
        let _ = socket::sendmsg::<()>(self.0, &parts, rights.as_slice(), flags, None);
    }

    pub(super) fn receive(self) -> Message {
        loop {
            if let Some(message) = self.receive_with(MsgFlags::empty()) {
                return message;
            }
        }
    }

    pub(super) fn try_receive(self) -> Option<Message> {
        self.receive_with(MsgFlags::MSG_DONTWAIT)
    }

    fn receive_with(self, flags: MsgFlags) -> Option<Message> {
        let (mut bytes, mut rights) = ([0; 2], nix::cmsg_space!(RawFd));
        let mut parts = [IoSliceMut::new(&mut bytes)];
        let received = socket::recvmsg::<()>(self.0, &mut parts, Some(&mut rights), flags);
        // A reset is reported once, ahead of the last messages.
        if let Err(Errno::EAGAIN | Errno::EINTR | Errno::ECONNRESET) = received {
            return None;
        }
        Some(match bytes {
            [1, _] => Message::Locked,
            [2, _] => Message::Start,
            [3, _] => Message::Terminate,
            [kind @ (4 | 5), status] => Message::Exit {
                status,
                is_last: kind == 5,
            },
            _ => Message::Closed,
        })
    }
}
