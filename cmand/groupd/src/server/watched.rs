// SPDX-License-Identifier: GPL-2.0-only
//! A client's socket in the event loop.

use std::io;
use std::io::Read;
use std::io::Write;
use std::os::fd::AsRawFd;
use std::sync::Arc;

use cluster_rt::listener::Socket;
use groupd_core::ClientId;
use nix::sys::epoll::Epoll;
use nix::sys::epoll::EpollEvent;
use nix::sys::epoll::EpollFlags;
use nix::sys::socket::Shutdown;
use nix::sys::socket::shutdown;

/// A dropped [`Socket`] can stay open elsewhere. It would then keep the loop spinning and the
/// client waiting, so it is first removed from the epoll set and shut down.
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
        // Neither can fail for a registered socket.
        let _ = self.epoll.delete(&self.socket);
        let _ = shutdown(self.socket.as_raw_fd(), Shutdown::Both);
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

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixStream;

    use nix::sys::epoll::EpollCreateFlags;

    use super::*;

    #[test]
    fn a_drop_disconnects_although_the_descriptor_has_a_copy() {
        let (own, mut client) = UnixStream::pair().unwrap();
        let _copy = own.try_clone().unwrap();
        let epoll = Arc::new(Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC).unwrap());
        drop(Watched::new(Socket::new(own).unwrap(), &epoll, ClientId(1)).unwrap());
        client.write_all(b"x").unwrap_err();
    }
}
