// SPDX-License-Identifier: GPL-2.0-only
//! A connection on which an unprivileged peer cannot make this process block.
//!
//! A peer can attach descriptors to any data (`SCM_RIGHTS`). The kernel releases them in the thread
//! that reads the data or closes the socket, and that can take for ever: a TCP socket with
//! `SO_LINGER` waits for its unsent data, for example. A peek releases nothing, and reports
//! attached descriptors as truncated control data. So every read and the close are preceded by one.

use std::io;
use std::io::IoSlice;
use std::io::IoSliceMut;
use std::io::Read;
use std::io::Write;
use std::net::Shutdown;
use std::os::fd::AsFd;
use std::os::fd::AsRawFd;
use std::os::fd::BorrowedFd;
use std::os::fd::RawFd;
use std::os::unix::net::UnixListener;
use std::os::unix::net::UnixStream;

use nix::sys::socket::MsgFlags;
use nix::sys::socket::SockType;
use nix::sys::socket::getsockopt;
use nix::sys::socket::recvmsg;
use nix::sys::socket::setsockopt;
use nix::sys::socket::sockopt;

use super::closer;
use crate::server::Peer;

/// The reads with which a drop tries to empty a socket. Anything beyond is left to the closer.
const DRAIN_READS: usize = 8;

/// A connected stream or packet socket that does not block. If an unprivileged peer passes a
/// descriptor, reads fail.
#[derive(Debug)]
pub struct Socket {
    /// `None` only while the socket is taken apart.
    stream: Option<UnixStream>,
    peer: Peer,
    gid: u32,
    is_privileged: bool,
}

impl Socket {
    /// Takes over a connected socket.
    ///
    /// # Errors
    /// The system's.
    pub fn new(stream: UnixStream) -> io::Result<Self> {
        let prepare = || {
            stream.set_nonblocking(true)?;
            // Otherwise a peek skips out-of-band data, and a read discards it with its descriptors.
            setsockopt(&stream, sockopt::OobInline, &true)?;
            io::Result::Ok(getsockopt(&stream, sockopt::PeerCredentials)?)
        };
        let ids = match prepare() {
            Ok(ids) => ids,
            Err(error) => {
                closer::release(stream.into());
                return Err(error);
            }
        };
        let (uid, pid) = (ids.uid(), ids.pid());
        let peer = Peer { uid, pid };
        Ok(Self {
            stream: Some(stream),
            peer,
            gid: ids.gid(),
            is_privileged: peer.is_privileged(),
        })
    }

    /// Accepts a connection.
    ///
    /// # Errors
    /// The system's.
    pub fn accept(listener: &UnixListener) -> io::Result<Self> {
        Self::new(listener.accept()?.0)
    }

    /// The peer's user and process at the time of the connection.
    #[must_use]
    pub fn peer(&self) -> Peer {
        self.peer
    }

    /// The peer's primary group at the time of the connection.
    #[must_use]
    pub fn gid(&self) -> u32 {
        self.gid
    }

    /// The plain socket, if the peer is privileged.
    #[must_use]
    pub fn into_privileged(mut self) -> Option<UnixStream> {
        self.stream.take_if(|_| self.is_privileged)
    }

    fn stream(&self) -> &UnixStream {
        self.stream.as_ref().expect("the socket is whole")
    }

    /// The length of what a read would return, and whether control data comes with it.
    fn peek(&self, buffer: &mut [u8]) -> io::Result<(usize, bool)> {
        let mut buffers = [IoSliceMut::new(buffer)];
        let peeked = recvmsg::<()>(self.as_raw_fd(), &mut buffers, None, MsgFlags::MSG_PEEK)?;
        Ok((peeked.bytes, peeked.flags.contains(MsgFlags::MSG_CTRUNC)))
    }

    /// Ends the connection and discards unread data. Returns whether a close is safe now.
    fn drain(&self) -> io::Result<bool> {
        // From here on, the peer cannot add anything.
        self.stream().shutdown(Shutdown::Both)?;
        for _ in 0..DRAIN_READS {
            match (&*self).read(&mut [0; 4096]) {
                Ok(0) => return Ok(!self.has_empty_packet()?),
                Err(error) if error.kind() != io::ErrorKind::ConnectionReset => return Err(error),
                Ok(_) | Err(_) => {}
            }
        }
        Ok(false)
    }

    /// An empty packet reads like the end, and can hide further ones. Unlike the end, it has a
    /// sender's credentials.
    fn has_empty_packet(&self) -> io::Result<bool> {
        if getsockopt(self, sockopt::SockType)? == SockType::Stream {
            return Ok(false);
        }
        setsockopt(self, sockopt::PassCred, &true)?;
        Ok(self.peek(&mut [0])?.1)
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        if self.is_privileged || self.drain().unwrap_or(false) {
            return;
        }
        if let Some(stream) = self.stream.take() {
            closer::release(stream.into());
        }
    }
}

impl Read for &Socket {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.is_privileged {
            return self.stream().read(buffer);
        }
        match self.peek(buffer)? {
            (_, true) => Err(io::Error::other("it passed a file descriptor")),
            (0, false) => Ok(0),
            // What has arrived since the peek stays in the socket.
            (length, false) => self.stream().read(&mut buffer[..length]),
        }
    }
}

impl Write for &Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.stream().write(bytes)
    }

    fn write_vectored(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        self.stream().write_vectored(parts)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.stream().as_fd()
    }
}

impl AsRawFd for Socket {
    fn as_raw_fd(&self) -> RawFd {
        self.stream().as_raw_fd()
    }
}
