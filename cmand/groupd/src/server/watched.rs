// SPDX-License-Identifier: GPL-2.0-only
//! A client's socket in the event loop.

use std::io;
use std::io::Read;
use std::io::Write;
use std::sync::Arc;

use cluster_rt::listener::Socket;
use groupd_core::ClientId;
use nix::sys::epoll::Epoll;
use nix::sys::epoll::EpollEvent;
use nix::sys::epoll::EpollFlags;

/// A dropped [`Socket`] can stay open elsewhere. It would then keep the loop spinning, so it is
/// removed from the epoll set first.
#[derive(Debug)]
pub(super) struct Watched {
    socket: Socket,
    epoll: Arc<Epoll>,
}

impl Watched {
    pub(super) fn new(socket: Socket, epoll: &Arc<Epoll>, client: ClientId) -> io::Result<Self> {
        epoll.add(&socket, EpollEvent::new(EpollFlags::EPOLLIN, client.0))?;
        let epoll = Arc::clone(epoll);
        Ok(Self { socket, epoll })
    }
}

impl Drop for Watched {
    fn drop(&mut self) {
        // This cannot fail for a registered descriptor.
        let _ = self.epoll.delete(&self.socket);
    }
}

impl Read for Watched {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        (&self.socket).read(buffer)
    }
}

impl Write for Watched {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        (&self.socket).write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
