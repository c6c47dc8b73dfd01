// SPDX-License-Identifier: GPL-2.0-only
//! Datagrams in and out of the sockets, many by one system call.
//!
//! Not here: what is in them, and where nodes are.

use std::io;
use std::io::IoSlice;
use std::io::IoSliceMut;
use std::net::SocketAddr;
use std::net::SocketAddrV4;
use std::net::SocketAddrV6;
use std::net::UdpSocket;
use std::os::fd::AsRawFd;

use nix::errno::Errno;
use nix::sys::socket::ControlMessage;
use nix::sys::socket::MsgFlags;
use nix::sys::socket::MultiHeaders;
use nix::sys::socket::SockaddrStorage;
use nix::sys::socket::recvmmsg;
use nix::sys::socket::sendmmsg;

/// Datagrams of one system call.
pub(crate) const MANY: usize = 32;

/// Longer than any packet; what is cut here is dropped by its length.
const DATAGRAM: usize = 2048;

/// Where it goes, and its bytes.
pub(crate) type Datagram = (SocketAddr, Vec<u8>);

/// Room for what is taken at once.
pub(crate) struct Inbox {
    buffers: Box<[[u8; DATAGRAM]; MANY]>,
    /// The sender and length of each received datagram.
    taken: Vec<(SocketAddr, usize)>,
    /// Headers for IPv4 and for IPv6: the kernel leaves the lengths of addresses in them.
    headers: [MultiHeaders<SockaddrStorage>; 2],
}

impl Inbox {
    pub(crate) fn new() -> Self {
        Self {
            buffers: Box::new([[0; DATAGRAM]; MANY]),
            taken: Vec::with_capacity(MANY),
            headers: [(); 2].map(|()| MultiHeaders::preallocate(MANY, None)),
        }
    }

    /// Takes up to [`MANY`] datagrams without waiting; [`Self::iter`] gives them.
    ///
    /// # Errors
    /// Answers of the network to what was sent: more may be there.
    pub(crate) fn fill(&mut self, socket: &UdpSocket, is_ipv6: bool) -> io::Result<()> {
        self.taken.clear();
        let headers = &mut self.headers[usize::from(is_ipv6)];
        let mut slices = self
            .buffers
            .each_mut()
            .map(|buffer| [IoSliceMut::new(buffer)]);
        let flags = MsgFlags::MSG_DONTWAIT;
        let (fd, slices) = (socket.as_raw_fd(), slices.iter_mut());
        let results = match recvmmsg(fd, headers, slices, flags, None) {
            Ok(results) => results,
            Err(Errno::EAGAIN) => return Ok(()),
            Err(errno) => return Err(errno.into()),
        };
        // No node can have this address, so a core does not accept the datagram.
        let nobody = SocketAddr::from(([0, 0, 0, 0], 0));
        let taken = results.map(|datagram| {
            let from = datagram.address.as_ref().and_then(address);
            (from.unwrap_or(nobody), datagram.bytes)
        });
        self.taken.extend(taken);
        Ok(())
    }

    /// The received datagrams, in order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (SocketAddr, &[u8])> {
        let taken = self.taken.iter().zip(self.buffers.iter());
        taken.map(|((from, length), buffer)| (*from, &buffer[..*length]))
    }

    /// Whether all there was is taken.
    pub(crate) fn is_last(&self) -> bool {
        self.taken.len() < MANY
    }
}

/// The same address in the form of the standard library; none if it is not of IP.
pub(crate) fn address(from: &SockaddrStorage) -> Option<SocketAddr> {
    let v4 = from.as_sockaddr_in();
    let v4 = v4.map(|from| SocketAddr::V4(SocketAddrV4::from(*from)));
    v4.or_else(|| {
        let v6 = from.as_sockaddr_in6()?;
        Some(SocketAddr::V6(SocketAddrV6::from(*v6)))
    })
}

/// Sends datagrams, in order. `failed` hears of each that could not be sent, and why.
pub(crate) fn send(
    socket: &UdpSocket,
    datagrams: &[Datagram],
    mut failed: impl FnMut(SocketAddr, io::Error),
) {
    let mut rest = datagrams;
    while let Some((to, _)) = rest.first() {
        let now = &rest[..rest.len().min(MANY)];
        match send_some(socket, now) {
            Ok(sent) => rest = &rest[sent..],
            // The error belongs to the first datagram.
            Err(errno) => {
                failed(*to, errno.into());
                rest = &rest[1..];
            }
        }
    }
}

/// How many of them were sent: at least one.
fn send_some(socket: &UdpSocket, datagrams: &[Datagram]) -> nix::Result<usize> {
    let slices = datagrams.iter().map(|(_, bytes)| [IoSlice::new(bytes)]);
    let slices: Vec<[IoSlice<'_>; 1]> = slices.collect();
    let to = datagrams
        .iter()
        .map(|(to, _)| Some(SockaddrStorage::from(*to)));
    let to: Vec<Option<SockaddrStorage>> = to.collect();
    let mut headers = MultiHeaders::preallocate(datagrams.len(), None);
    let none: [ControlMessage<'_>; 0] = [];
    let flags = MsgFlags::MSG_DONTWAIT;
    let fd = socket.as_raw_fd();
    let sent = sendmmsg(fd, &mut headers, &slices, &to, none, flags)?;
    Ok(sent.count().max(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn more_datagrams_than_one_call_takes_come_in_order_with_their_sender() {
        let mut inbox = Inbox::new();
        for ip in ["127.0.0.1", "::1"] {
            let Ok(one) = UdpSocket::bind((ip, 0)) else {
                continue;
            };
            let two = UdpSocket::bind((ip, 0)).unwrap();
            let to = two.local_addr().unwrap();
            let count = MANY + 3;
            let sent: Vec<(SocketAddr, Vec<u8>)> =
                (0..count).map(|n| (to, vec![n as u8; n + 1])).collect();
            send(&one, &sent, |to, error| panic!("{to}: {error}"));
            let mut taken = Vec::new();
            for is_last in [false, true] {
                inbox.fill(&two, to.is_ipv6()).unwrap();
                assert_eq!(inbox.is_last(), is_last);
                for (from, bytes) in inbox.iter() {
                    assert_eq!(from, one.local_addr().unwrap());
                    taken.push((to, bytes.to_vec()));
                }
            }
            assert_eq!(taken, sent);
            inbox.fill(&two, to.is_ipv6()).unwrap();
            assert_eq!(inbox.iter().count(), 0);
        }
    }

    #[test]
    fn one_that_cannot_be_sent_keeps_none_after_it_from_being() {
        let one = UdpSocket::bind("127.0.0.1:0").unwrap();
        let two = UdpSocket::bind("127.0.0.1:0").unwrap();
        let to = two.local_addr().unwrap();
        let datagrams = [(to, vec![1]), (to, vec![0; 70_000]), (to, vec![3])];
        let mut errors = Vec::new();
        send(&one, &datagrams, |_, error| {
            errors.push(error.raw_os_error())
        });
        assert_eq!(errors, [Some(Errno::EMSGSIZE as i32)]);
        let mut inbox = Inbox::new();
        inbox.fill(&two, to.is_ipv6()).unwrap();
        let taken: Vec<&[u8]> = inbox.iter().map(|(_, bytes)| bytes).collect();
        assert_eq!(taken, [[1], [3]]);
    }
}
