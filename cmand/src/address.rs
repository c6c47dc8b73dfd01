// SPDX-License-Identifier: GPL-2.0-only
//! The UDP sockets of this node, one for each link.
//!
//! At boot an address may come seconds after cmand: from DHCP, on an interface that waits for its
//! switch, or as an IPv6 address that is still tentative. All of these refuse the same way, so the
//! membership thread tries again. With one address the core begins, and the other links are down
//! until theirs are there. An address that disappears later counts as a failed network.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::net::UdpSocket;

use cluster_rt::config::Config;
use cluster_rt::config::Node;
use cmand_core::Endpoint;
use cmand_core::Instant;
use cmand_core::LinkId;
use nix::errno::Errno;
use nix::sys::socket::setsockopt;
use nix::sys::socket::sockopt;
use rustix::net::sockopt::Ipv4PathMtuDiscovery;
use rustix::net::sockopt::Ipv6PathMtuDiscovery;
use rustix::net::sockopt::set_ip_mtu_discover;
use rustix::net::sockopt::set_ip_tos;
use rustix::net::sockopt::set_ipv6_mtu_discover;
use rustix::net::sockopt::set_ipv6_tclass;

use crate::convert;
use crate::dscp::Dscp;
use crate::error::Error;

/// Room for what comes while the thread is not scheduled: seconds of heartbeats
/// and some bursts of messages of a full cluster.
const RECEIVE_BUFFER: usize = 4 * 1024 * 1024;

/// Between two attempts. A failed one costs a system call or two, and a detection time is longer.
pub(crate) const PAUSE_MS: u16 = 500;

/// Where this node sends from and receives at, on all links whose addresses are there.
#[derive(Debug)]
pub(crate) struct Sockets {
    open: Vec<(Endpoint, UdpSocket)>,
    /// Addresses that are on no interface yet, or could not be opened.
    missing: Vec<Endpoint>,
    /// When these are tried again.
    retry_at: Instant,
    /// The reason why the last attempt failed, to log each reason once.
    complaint: String,
    dscp: Option<Dscp>,
    /// The code point that all open sockets have; `None` if one is new.
    applied_dscp: Option<u8>,
}

impl Sockets {
    /// Opens a socket for each link whose address is there.
    ///
    /// # Errors
    /// Somebody has the port on one of them, or the system fails.
    pub(crate) fn new(node: &Node, port: u16) -> Result<Self, Error> {
        let mut sockets = Self {
            open: Vec::new(),
            missing: convert::endpoints(node, port),
            retry_at: Instant::default(),
            complaint: String::new(),
            dscp: None,
            applied_dscp: None,
        };
        sockets.open_missing()?;
        Ok(sockets)
    }

    pub(crate) fn marked_by(mut self, dscp: Dscp) -> Self {
        self.dscp = Some(dscp);
        self
    }

    pub(crate) fn reconfigure_dscp(&self, config: &Config) {
        if let Some(dscp) = &self.dscp {
            dscp.reconfigure(config);
        }
    }

    /// Gives all sockets the current code point.
    pub(crate) fn mark(&mut self) {
        let dscp = self.dscp.as_ref().map_or(0, Dscp::get);
        if self.applied_dscp.replace(dscp) == Some(dscp) {
            return;
        }
        // The two low bits of the field are those of ECN.
        let field = dscp << 2;
        for (endpoint, socket) in &self.open {
            let result = if endpoint.address.is_ipv4() {
                set_ip_tos(socket, field)
            } else {
                set_ipv6_tclass(socket, field.into())
            };
            if let Err(error) = result {
                tracing::warn!(%error, link = %endpoint.link, "cannot set the DSCP");
            }
        }
    }

    /// This node has these addresses now. New ones are opened with the next look.
    pub(crate) fn change(&mut self, endpoints: Vec<Endpoint>) {
        self.open.retain(|(at, _)| endpoints.contains(at));
        let known = self.links();
        let missing = endpoints.into_iter().filter(|at| !known.contains(&at.link));
        self.missing = missing.collect();
        self.retry_at = Instant::default();
    }

    /// Tries all addresses that were not there.
    ///
    /// # Errors
    /// The first of those that failed for another reason; the others are open or missing.
    pub(crate) fn open_missing(&mut self) -> Result<(), Error> {
        let mut result = Ok(());
        for endpoint in std::mem::take(&mut self.missing) {
            match bind(endpoint.address) {
                Ok(Some(socket)) => {
                    self.open.push((endpoint, socket));
                    self.applied_dscp = None;
                }
                Ok(None) => self.missing.push(endpoint),
                Err(error) => {
                    self.missing.push(endpoint);
                    result = result.and(Err(error));
                }
            }
        }
        result
    }

    /// Opens sockets for addresses that have appeared since the last look. A failure now only means
    /// that a link is down: this node is heard on another link. Returns whether there is a new
    /// socket.
    pub(crate) fn look(&mut self, now: Instant) -> bool {
        if self.missing.is_empty() || now < self.retry_at {
            return false;
        }
        self.retry_at = now.after(u64::from(PAUSE_MS));
        let count = self.open.len();
        if let Err(error) = self.open_missing() {
            let text = error.to_string();
            if text != self.complaint {
                tracing::warn!(error = text, "a link is down");
                self.complaint = text;
            }
        }
        for (Endpoint { link, address }, _) in &self.open[count..] {
            let address = address.ip().to_string();
            tracing::info!(%link, address, "local address is available");
        }
        self.open.len() > count
    }

    /// One sentence that names the addresses this node waits for; `None` if it has them all.
    pub(crate) fn missing(&self) -> Option<String> {
        let addresses = self.missing.iter().map(|at| at.address.ip().to_string());
        let addresses: Vec<String> = addresses.collect();
        let (last, first) = addresses.split_last()?;
        let which = if first.is_empty() {
            format!("address {last} is")
        } else {
            format!("addresses {} and {last} are", first.join(", "))
        };
        Some(format!(
            "{which} not on any interface yet; waiting. Check the network setup and the [[node]] \
             section"
        ))
    }

    /// Drops the datagrams that have queued up. A core would take old heartbeats for current ones.
    pub(crate) fn discard_received(&self) {
        for socket in self.iter() {
            // Each datagram takes more than 256 bytes of the buffer. The limit ends a flood.
            let queued = (0..RECEIVE_BUFFER / 128).map_while(|_| socket.recv(&mut [0]).ok());
            queued.for_each(drop);
        }
    }

    /// The sockets of all links that are open.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &UdpSocket> {
        self.open.iter().map(|(_, socket)| socket)
    }

    /// The address and the socket of a link, if its address is there.
    pub(crate) fn of(&self, link: LinkId) -> Option<&(Endpoint, UdpSocket)> {
        self.open.iter().find(|(at, _)| at.link == link)
    }

    /// Links with a socket.
    pub(crate) fn links(&self) -> Vec<LinkId> {
        self.open.iter().map(|(at, _)| at.link).collect()
    }
}

/// Whether this node can have these addresses.
///
/// # Errors
/// What is wrong with the first that it cannot, to follow its name. The present ones are not looked
/// at: it has their ports itself, and one that went away is a link that is down.
pub(crate) fn check(new: &[Endpoint], present: &[Endpoint]) -> Result<(), String> {
    let is_new = |at: &&Endpoint| present.iter().all(|own| own.address != at.address);
    for Endpoint { link, address } in new.iter().filter(is_new) {
        if is_broadcast(*address) {
            return Err(Error::Broadcast(address.ip()).to_string());
        }
        let Err(error) = UdpSocket::bind(*address) else {
            continue;
        };
        let (ip, port) = (address.ip(), address.port());
        let what = format!("its address {ip} on link {link}");
        if error.kind() == ErrorKind::AddrNotAvailable {
            return Err(format!("{what} is not on any interface"));
        }
        if error.kind() == ErrorKind::AddrInUse {
            return Err(format!(
                "{what}: UDP port {port} is in use by another program"
            ));
        }
        return Err(format!("{what} cannot be used: {error}"));
    }
    Ok(())
}

/// Opens a UDP socket. None: the address is not there yet.
fn bind(address: SocketAddr) -> Result<Option<UdpSocket>, Error> {
    if is_broadcast(address) {
        return Err(Error::Broadcast(address.ip()));
    }
    let socket = match UdpSocket::bind(address) {
        Ok(socket) => socket,
        Err(source) if source.kind() == ErrorKind::AddrNotAvailable => {
            return Ok(None);
        }
        Err(source) if source.kind() == ErrorKind::AddrInUse => {
            return Err(Error::PortInUse { address });
        }
        Err(source) => {
            let what = "cannot open the UDP socket";
            return Err(Error::System { what, source });
        }
    };
    prepare(&socket).map_err(|source| Error::System {
        what: "cannot configure the UDP socket",
        source,
    })?;
    Ok(Some(socket))
}

/// Whether it is the broadcast address of a network of this machine. A socket can be bound to one,
/// but the kernel lets none connect there without SO_BROADCAST.
fn is_broadcast(address: SocketAddr) -> bool {
    let connected = UdpSocket::bind((address.ip(), 0)).map(|socket| socket.connect(address));
    matches!(connected, Ok(Err(error)) if error.raw_os_error() == Some(Errno::EACCES as i32))
}

fn prepare(socket: &UdpSocket) -> std::io::Result<()> {
    socket.set_nonblocking(true)?;
    // Packets are sent whole or not at all, whatever the system has heard of the way: the core
    // finds out by itself how long they may be.
    if socket.local_addr()?.is_ipv4() {
        set_ip_mtu_discover(socket, Ipv4PathMtuDiscovery::PROBE)?;
    } else {
        set_ipv6_mtu_discover(socket, Ipv6PathMtuDiscovery::PROBE)?;
    }
    let forced = setsockopt(socket, sockopt::RcvBufForce, &RECEIVE_BUFFER);
    if forced.is_err() {
        // Without the privilege: as much as the system allows.
        setsockopt(socket, sockopt::RcvBuf, &RECEIVE_BUFFER)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    /// Addresses of this machine alone, all with one port that is free on them.
    fn endpoints() -> [Endpoint; 3] {
        let free = UdpSocket::bind((Ipv4Addr::new(127, 91, 0, 1), 0)).unwrap();
        let port = free.local_addr().unwrap().port();
        [1, 2, 3].map(|host| Endpoint {
            link: LinkId(host - 1),
            address: SocketAddr::from(([127, 91, 0, host], port)),
        })
    }

    #[test]
    fn a_link_that_cannot_be_opened_keeps_none_after_it_from_being() {
        let _alone = crate::alone_with_descriptors();
        let endpoints = endpoints();
        let taken = UdpSocket::bind(endpoints[1].address).unwrap();
        let mut sockets = Sockets {
            open: Vec::new(),
            missing: endpoints.to_vec(),
            retry_at: Instant::default(),
            complaint: String::new(),
            dscp: None,
            applied_dscp: None,
        };
        sockets.look(Instant(1));
        assert_eq!(sockets.links(), [LinkId(0), LinkId(2)]);
        assert!(sockets.complaint.contains("127.91.0.2"));
        drop(taken);
        sockets.look(Instant(1).after(u64::from(PAUSE_MS)));
        assert_eq!(sockets.links(), [0, 2, 1].map(LinkId));
    }

    #[test]
    fn an_address_is_refused_that_another_program_has_and_not_one_that_this_node_has() {
        let _alone = crate::alone_with_descriptors();
        let endpoints = endpoints();
        let own = UdpSocket::bind(endpoints[0].address).unwrap();
        check(&endpoints, &endpoints[..1]).unwrap();
        let reason = check(&endpoints, &[]).unwrap_err();
        assert!(reason.contains("link 0: UDP port"), "{reason}");
        drop(own);
        check(&endpoints, &[]).unwrap();
        let away = Endpoint {
            address: SocketAddr::from(([192, 0, 2, 1], 1)),
            ..endpoints[0]
        };
        assert!(
            check(&[away], &[])
                .unwrap_err()
                .contains("not on any interface")
        );
    }
}
