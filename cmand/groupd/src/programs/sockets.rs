// SPDX-License-Identifier: GPL-2.0-only
//! The listening socket for programs, and their connections. All are edge-triggered.

use std::collections::BTreeMap;
use std::fs;
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::path::PathBuf;

use anyhow::Context;
use anyhow::Result;
use cluster_rt::log;
use conclave_services::protocol::PACKET_LIMIT;
use conclave_services::protocol::encode;
use groupd_core::ClientId;
use groupd_core::programs::Programs;
use groupd_core::programs::SESSION_LIMIT;
use nix::sys::epoll::Epoll;
use nix::sys::epoll::EpollEvent;
use nix::sys::epoll::EpollFlags;
use nix::unistd::Group;
use rustix::io::Errno;
use rustix::net;
use rustix::process;

use crate::server::Peer;

/// The listener's epoll token. A connection's token is its client id, which is never zero.
const LISTENER: u64 = 0;

/// Added to a connection's token for the exit of its process.
const EXITED: u64 = 1 << 62;

/// Connections accepted in one turn of the event loop.
const ACCEPT_LIMIT: usize = 64;

/// Reads for one event: a pending error, a request, and a leave. A further packet is invalid.
const READ_LIMIT: usize = 3;

struct Connection {
    socket: OwnedFd,
    /// A forked child can keep the socket open after the member has died.
    _process: Option<OwnedFd>,
}

pub(super) struct Sockets {
    path: PathBuf,
    /// The Unix group that owns the socket. A lookup can block, so it is not repeated.
    group: Option<String>,
    listener: OwnedFd,
    has_callers: bool,
    connections: BTreeMap<ClientId, Connection>,
    buffer: Vec<u8>,
}

fn edge(flags: EpollFlags, token: u64) -> EpollEvent {
    EpollEvent::new(flags | EpollFlags::EPOLLET, token)
}

impl Sockets {
    /// Replaces any old socket. The abstract sockets ensure that no other groupd runs.
    pub(super) fn bind(path: &Path, epoll: &Epoll) -> Result<Self> {
        let (family, flags) = (net::AddressFamily::UNIX, net::SocketFlags::NONBLOCK);
        let listener = net::socket_with(family, net::SocketType::SEQPACKET, flags, None)?;
        // If this fails for an existing file, so does the bind.
        let _ = fs::remove_file(path);
        net::bind(&listener, &net::SocketAddrUnix::new(path)?)?;
        fs::set_permissions(path, fs::Permissions::from_mode(0o600))?;
        net::listen(&listener, SESSION_LIMIT as i32)?;
        epoll.add(&listener, edge(EpollFlags::EPOLLIN, LISTENER))?;
        Ok(Self {
            path: path.to_owned(),
            group: None,
            listener,
            has_callers: false,
            connections: BTreeMap::new(),
            // The extra byte shows that a packet is too long.
            buffer: vec![0; PACKET_LIMIT + 1],
        })
    }

    /// Lets a Unix group connect, besides groupd's own user.
    pub(super) fn admit(&mut self, group: Option<&str>) {
        let mode = match group.map(|name| self.change_group(name)) {
            Some(Ok(())) => 0o660,
            Some(Err(error)) => {
                tracing::warn!(group, "cannot apply socket_group: {error:#}");
                0o600
            }
            None => 0o600,
        };
        if let Err(error) = fs::set_permissions(&self.path, fs::Permissions::from_mode(mode)) {
            tracing::warn!(%error, "cannot set the mode of {}", self.path.display());
        }
    }

    fn change_group(&mut self, name: &str) -> Result<()> {
        if self.group.as_deref() == Some(name) {
            return Ok(());
        }
        let named = || Some(Group::from_name(name).ok()??.gid.as_raw());
        let gid = name.parse().ok().or_else(named);
        let gid = gid.context("no such group; create it before groupd next starts")?;
        std::os::unix::fs::chown(&self.path, None, Some(gid))?;
        self.group = Some(name.to_owned());
        Ok(())
    }

    /// Accepts new programs. Returns false if more may be waiting.
    pub(super) fn accept(&mut self, core: &mut Programs, epoll: &Epoll) -> bool {
        for _ in 0..ACCEPT_LIMIT {
            if self.has_callers
                && let Err(error) = self.accept_one(core, epoll)
            {
                if log::is_due("accepting a program", "") {
                    tracing::warn!(%error, "cannot accept a program");
                }
                break;
            }
        }
        !self.has_callers
    }

    fn accept_one(&mut self, core: &mut Programs, epoll: &Epoll) -> Result<()> {
        let socket = match net::accept_with(&self.listener, net::SocketFlags::NONBLOCK) {
            Err(Errno::AGAIN) => {
                self.has_callers = false;
                return Ok(());
            }
            result => result?,
        };
        let peer = Peer::of(&socket)?;
        // A process outside groupd's pid namespace has no pid, and cannot be watched.
        let pid = process::Pid::from_raw(peer.pid.cast_signed());
        let process = match pid.map(|pid| process::pidfd_open(pid, process::PidfdFlags::empty())) {
            Some(Err(Errno::SRCH)) => return Ok(()),
            opened => opened.and_then(Result::ok),
        };
        let client = match core.connect(peer.pid, peer.uid == 0) {
            Ok(client) => client,
            Err(refusal) => {
                write(&socket, &encode(&refusal));
                return Ok(());
            }
        };
        let exit = edge(EpollFlags::EPOLLIN, client.0 | EXITED);
        epoll
            .add(
                &socket,
                edge(EpollFlags::EPOLLIN | EpollFlags::EPOLLOUT, client.0),
            )
            .and_then(|()| process.iter().try_for_each(|fd| epoll.add(fd, exit)))
            .inspect_err(|_| core.disconnect(client))?;
        self.connections.insert(
            client,
            Connection {
                socket,
                _process: process,
            },
        );
        Ok(())
    }

    pub(super) fn handle(&mut self, event: &EpollEvent, core: &mut Programs) {
        self.has_callers |= event.data() == LISTENER;
        let client = ClientId(event.data() & !EXITED);
        let Some(Connection { socket, .. }) = self.connections.get(&client) else {
            return;
        };
        let mut is_gone = event.data() != client.0 || event.events().contains(EpollFlags::EPOLLHUP);
        for _ in 0..READ_LIMIT {
            match rustix::io::read(socket, &mut self.buffer[..]) {
                Err(Errno::AGAIN) => break,
                // A program that closes with unread packets causes an error ahead of its leave.
                Ok(0) | Err(_) => is_gone = true,
                Ok(length) => core.handle_packet(client, &self.buffer[..length]),
            }
        }
        if is_gone {
            self.connections.remove(&client);
            core.disconnect(client);
        }
        self.flush(client, core);
    }

    pub(super) fn flush(&self, client: ClientId, core: &mut Programs) {
        if let Some(connection) = self.connections.get(&client) {
            core.flush(client, |packet| write(&connection.socket, packet));
        }
    }
}

fn write(socket: &OwnedFd, packet: &[u8]) -> bool {
    net::send(socket, packet, net::SendFlags::NOSIGNAL).is_ok()
}
