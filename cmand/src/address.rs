// SPDX-License-Identifier: GPL-2.0-only
//! The UDP sockets of this node, one for each link, and the wait for the addresses they are bound
//! to.
//!
//! At boot an address may come seconds after cmand: from DHCP, on an interface that waits for its
//! switch, or as an IPv6 address that is still tentative. All of these refuse the same way, so the
//! membership thread tries again. With one address the core begins, and the other links are down
//! until theirs are there; without any no core runs: a node that nobody can hear must not found a
//! view, not even one of itself. Meanwhile the service's commands are held for the core, except
//! those that can be answered without a core. Not here: an address that goes away later, which
//! counts as a silent network.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::net::UdpSocket;
use std::os::fd::AsFd;

use cluster_rt::config::Node;
use cmand_core::Config;
use cmand_core::Core;
use cmand_core::Endpoint;
use cmand_core::Instant;
use cmand_core::LinkId;
use cmand_core::RequestError;
use nix::errno::Errno;
use nix::poll::PollFd;
use nix::poll::PollFlags;
use nix::poll::PollTimeout;
use nix::poll::poll;
use nix::sys::socket::setsockopt;
use nix::sys::socket::sockopt;
use rustix::net::sockopt::Ipv4PathMtuDiscovery;
use rustix::net::sockopt::Ipv6PathMtuDiscovery;
use rustix::net::sockopt::set_ip_mtu_discover;
use rustix::net::sockopt::set_ipv6_mtu_discover;

use crate::Error;
use crate::convert;
use crate::engine::Command;
use crate::engine::Notice;
use crate::engine::clock;
use crate::mailbox;
use crate::notices::Notices;

/// Room for what comes while the thread is not scheduled: seconds of heartbeats
/// and some bursts of messages of a full cluster.
const RECEIVE_BUFFER: usize = 4 * 1024 * 1024;

/// Between two attempts. A failed one costs a system call or two, and a detection time is longer.
const PAUSE_MS: u16 = 500;

/// Commands held for the core at most: more than all clients of a node ask before the first view.
const HELD_LIMIT: usize = 1024;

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
        };
        sockets.open_missing()?;
        Ok(sockets)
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
    fn open_missing(&mut self) -> Result<(), Error> {
        let mut result = Ok(());
        for endpoint in std::mem::take(&mut self.missing) {
            match bind(endpoint.address) {
                Ok(Some(socket)) => self.open.push((endpoint, socket)),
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

/// Waits in the membership thread until one of the addresses is there; gives what was commanded
/// meanwhile, in order. None: the daemon ends.
pub(crate) fn wait(
    sockets: &mut Sockets,
    config: &Config,
    commands: &mailbox::Receiver<Command>,
    notices: &mut Notices,
) -> Option<Vec<Command>> {
    let missing = sockets.missing().unwrap_or_default();
    tracing::warn!("{missing}");
    notices.send(Notice::Waiting {
        reason: missing.clone(),
    });
    let mut waiting = Waiting {
        idle: Core::new(config.clone(), clock()),
        missing,
        held: Vec::new(),
    };
    loop {
        let mut files = [PollFd::new(commands.as_fd(), PollFlags::POLLIN)];
        match poll(&mut files, PollTimeout::from(PAUSE_MS)) {
            Ok(_) | Err(Errno::EINTR) => {}
            Err(errno) => panic!("cannot poll the command queue: {errno}"),
        }
        for command in commands.take()? {
            waiting
                .take(command)
                .into_iter()
                .for_each(|notice| notices.send(notice));
        }
        if let Err(error) = sockets.open_missing() {
            notices.send(Notice::Failed(error));
            return None;
        }
        if let Some(socket) = sockets.iter().next() {
            let address = socket.local_addr().map(|address| address.ip().to_string());
            tracing::info!(
                address = address.unwrap_or_default(),
                "local address is available"
            );
            return Some(waiting.held);
        }
    }
}

/// Takes commands while there is no core that runs.
struct Waiting {
    /// Tells what a core that has not begun would.
    idle: Core,
    missing: String,
    held: Vec<Command>,
}

impl Waiting {
    /// The answer to a command, if it is not held.
    fn take(&mut self, command: Command) -> Vec<Notice> {
        match command {
            Command::Turn => vec![Notice::Turned],
            Command::Status { caller, nodes } => {
                let mut status = Box::new(self.idle.status(clock()));
                status.reason.clone_from(&self.missing);
                vec![Notice::Status {
                    caller,
                    nodes,
                    status,
                }]
            }
            // They are asked again when there is a core.
            Command::ClientAsked { .. }
            | Command::ClientAnswered { .. }
            | Command::ClientGone { .. }
            | Command::Stored(_)
            | Command::Wires(_) => Vec::new(),
            // Nobody knows of this node: there is nobody to tell.
            Command::Leave { caller, .. } => {
                let result = Ok(());
                let answer = caller.map(|caller| Notice::Answer { caller, result });
                answer.into_iter().chain([Notice::Left]).collect()
            }
            Command::FailGroup { group } => {
                self.held.retain(|held| held.group() != Some(&group));
                Vec::new()
            }
            // Only a core tells of ties, and of members.
            Command::TieBroken { .. }
            | Command::Tell { .. }
            | Command::ExpectConfig { .. }
            | Command::ForgetConfig
            | Command::OfferConfig { .. }
            | Command::AdoptConfig(_)
            | Command::AwaitConfig(_)
            | Command::TakeConfig { .. }
            | Command::ExpectKey { .. }
            | Command::ForgetKey
            | Command::TakeKey(_) => Vec::new(),
            Command::WatchEnded { .. }
            | Command::KeepOut { .. }
            | Command::KeepListed { .. }
            | Command::DoubtKey(_)
            | Command::Module { .. }
            | Command::Unblock => {
                // The last one of a kind says all.
                let kind = std::mem::discriminant(&command);
                self.held
                    .retain(|held| std::mem::discriminant(held) != kind);
                self.held.push(command);
                Vec::new()
            }
            Command::Join { caller, .. }
            | Command::Send { caller, .. }
            | Command::LeaveGroup { caller, .. }
            | Command::AcceptConfig { caller }
                if self.held.len() >= HELD_LIMIT =>
            {
                let result = Err(RequestError::Full);
                vec![Notice::Answer { caller, result }]
            }
            Command::Probe { token, .. } if self.held.len() >= HELD_LIMIT => {
                let error = RequestError::Full;
                vec![Notice::NotProbed { token, error }]
            }
            Command::Join { .. }
            | Command::Send { .. }
            | Command::LeaveGroup { .. }
            | Command::AcceptConfig { .. }
            | Command::Probe { .. } => {
                self.held.push(command);
                Vec::new()
            }
        }
    }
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
