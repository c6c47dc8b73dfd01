// SPDX-License-Identifier: GPL-2.0-only
//! A UDP socket that responds from the address at which it was asked. On a host with several
//! addresses the kernel could choose another one, and the node would drop the response.

use std::io::IoSlice;
use std::io::IoSliceMut;
use std::net::Ipv4Addr;
use std::net::Ipv6Addr;
use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::os::fd::OwnedFd;

use anyhow::Context;
use cluster_rt::config::WITNESS_PORT;
use nix::errno::Errno;
use nix::sys::socket;
use nix::sys::socket::AddressFamily;
use nix::sys::socket::ControlMessage;
use nix::sys::socket::ControlMessageOwned;
use nix::sys::socket::MsgFlags;
use nix::sys::socket::SockFlag;
use nix::sys::socket::SockType;
use nix::sys::socket::SockaddrStorage;
use nix::sys::socket::setsockopt;
use nix::sys::socket::sockopt;

pub(crate) struct Socket(OwnedFd);

pub(crate) struct Sender {
    pub(crate) address: SockaddrStorage,
    destination: Option<ControlMessageOwned>,
}

fn open(address: SocketAddr) -> nix::Result<OwnedFd> {
    let new = |family| socket::socket(family, SockType::Datagram, SockFlag::SOCK_CLOEXEC, None);
    let fd;
    if address.is_ipv4() {
        fd = new(AddressFamily::Inet)?;
        setsockopt(&fd, sockopt::Ipv4PacketInfo, &true)?;
    } else {
        fd = new(AddressFamily::Inet6)?;
        setsockopt(&fd, sockopt::Ipv6V6Only, &false)?;
        setsockopt(&fd, sockopt::Ipv6RecvPacketInfo, &true)?;
    }
    socket::bind(fd.as_raw_fd(), &SockaddrStorage::from(address))?;
    Ok(fd)
}

impl Socket {
    pub(crate) fn bind(listen: Option<SocketAddr>) -> anyhow::Result<Self> {
        let address = listen.unwrap_or((Ipv6Addr::UNSPECIFIED, WITNESS_PORT).into());
        let fd = match open(address) {
            Err(Errno::EAFNOSUPPORT) if listen.is_none() => {
                open((Ipv4Addr::UNSPECIFIED, WITNESS_PORT).into())
            }
            other => other,
        };
        let fd = fd.with_context(|| format!("cannot listen on {address}"))?;
        let address: SockaddrStorage = socket::getsockname(fd.as_raw_fd())?;
        tracing::info!(%address, "listening");
        Ok(Self(fd))
    }

    /// Waits for a datagram. `None` after a signal or a transient error.
    pub(crate) fn receive(&self, buffer: &mut [u8]) -> Option<(usize, Sender)> {
        let mut control = nix::cmsg_space!(nix::libc::in6_pktinfo);
        let (fd, parts) = (self.0.as_raw_fd(), &mut [IoSliceMut::new(buffer)]);
        let message = socket::recvmsg(fd, parts, Some(&mut control), MsgFlags::empty()).ok()?;
        let sender = Sender {
            address: message.address?,
            destination: message.cmsgs().ok()?.next(),
        };
        Some((message.bytes, sender))
    }

    pub(crate) fn respond(&self, to: &Sender, datagram: &[u8]) {
        let mut destination = to.destination.clone();
        // Without an interface index, the routing table chooses the way back.
        let source = match &mut destination {
            Some(ControlMessageOwned::Ipv4PacketInfo(info)) => {
                info.ipi_ifindex = 0;
                Some(ControlMessage::Ipv4PacketInfo(info))
            }
            Some(ControlMessageOwned::Ipv6PacketInfo(info)) => {
                info.ipi6_ifindex = 0;
                Some(ControlMessage::Ipv6PacketInfo(info))
            }
            _ => None,
        };
        let (fd, parts) = (self.0.as_raw_fd(), &[IoSlice::new(datagram)]);
        // An error is a lost datagram: the node retransmits.
        let flags = MsgFlags::MSG_DONTWAIT;
        let _ = socket::sendmsg(fd, parts, source.as_slice(), flags, Some(&to.address));
    }
}
