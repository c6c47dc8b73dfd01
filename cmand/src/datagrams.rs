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
use nix::sys::socket::sendmsg;

/// Datagrams of one system call.
pub(crate) const MANY: usize = 32;

/// Longer than any packet; what is cut here is dropped by its length.
const DATAGRAM: usize = 2048;

/// The shortest datagram that uses segmentation offload. Retransmissions are shorter, so they get
/// through even if a driver drops offloaded packets.
const SEGMENT_MIN: usize = 1200;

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
    let runs = datagrams.chunk_by(|a, b| a.0 == b.0 && a.1.len() == b.1.len());
    let (mut sent, mut at) = (0, 0);
    for run in runs.flat_map(|run| run.chunks(MANY)) {
        if run.len() > 1 && run[0].1.len() >= SEGMENT_MIN {
            send_each(socket, &datagrams[sent..at], &mut failed);
            // Some routes refuse offload. The run then goes with the datagrams after it.
            sent = at + send_segments(socket, run).map_or(0, |()| run.len());
        }
        at += run.len();
    }
    send_each(socket, &datagrams[sent..], &mut failed);
}

/// Sends datagrams of one length and destination with UDP segmentation offload (GSO), so that they
/// pass the network stack as one packet.
fn send_segments(socket: &UdpSocket, run: &[Datagram]) -> nix::Result<()> {
    let (to, length) = (SockaddrStorage::from(run[0].0), run[0].1.len() as u16);
    let slices: Vec<IoSlice<'_>> = run.iter().map(|(_, bytes)| IoSlice::new(bytes)).collect();
    let control = [ControlMessage::UdpGsoSegments(&length)];
    let flags = MsgFlags::MSG_DONTWAIT;
    sendmsg(socket.as_raw_fd(), &slices, &control, flags, Some(&to)).map(drop)
}

fn send_each(
    socket: &UdpSocket,
    datagrams: &[Datagram],
    failed: &mut impl FnMut(SocketAddr, io::Error),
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

    /// Sends datagrams of these lengths, and checks that each arrives once, whole and in order.
    fn check_delivery(lengths: &[usize]) {
        let [one, two] = [(); 2].map(|()| UdpSocket::bind("127.0.0.1:0").unwrap());
        let to = two.local_addr().unwrap();
        let numbered = lengths.iter().zip(0..);
        let sent: Vec<Datagram> = numbered.map(|(length, n)| (to, vec![n; *length])).collect();
        send(&one, &sent, |to, error| panic!("{to}: {error}"));
        two.set_read_timeout(Some(std::time::Duration::from_secs(10)))
            .unwrap();
        let mut buffer = vec![0; 1 << 16];
        for (_, bytes) in sent {
            let length = two.recv(&mut buffer).unwrap();
            assert!(buffer[..length] == bytes, "datagram {}", bytes[0]);
        }
    }

    #[test]
    fn offloaded_runs_keep_their_boundaries_and_order() {
        check_delivery(&[&[9, 9][..], &[1300; MANY + 3], &[1250, 1250, 1300, 7]].concat());
    }

    #[test]
    fn a_run_that_the_kernel_refuses_to_offload_is_sent_singly() {
        check_delivery(&[9, 33_000, 33_000, 1300, 1300, 7]);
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
