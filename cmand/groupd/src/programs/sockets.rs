// SPDX-License-Identifier: GPL-2.0-only
//! The listening sockets for programs, and their connections. All are edge-triggered.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::io::Read;
use std::io::Write;
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::path::PathBuf;

use anyhow::Context;
use anyhow::Result;
use cluster_rt::files::PRIVATE_FILE;
use cluster_rt::listener;
use cluster_rt::listener::Door;
use cluster_rt::listener::Listener;
use cluster_rt::listener::Socket;
use cluster_rt::log;
use conclave_services::GroupError;
use conclave_services::protocol::PACKET_LIMIT;
use conclave_services::protocol::ToProgram;
use conclave_services::protocol::encode;
use groupd_core::ClientId;
use groupd_core::programs::Programs;
use nix::sys::epoll::Epoll;
use nix::sys::epoll::EpollEvent;
use nix::sys::epoll::EpollFlags;
use nix::sys::socket::SockType;
use nix::unistd::Group;
use rustix::io::Errno;
use rustix::process;

use crate::server::Peer;

/// The listeners' epoll token. A connection's token is its client id, which is never zero.
const LISTENER: u64 = 0;

/// Added to a connection's token for the exit of its process.
const EXITED: u64 = 1 << 62;

/// Connections accepted from each listener in one turn of the event loop.
const ACCEPT_LIMIT: usize = 64;

/// Reads for one event: a pending error, a request, and a leave. A further packet is invalid.
const READ_LIMIT: usize = 3;

struct Connection {
    socket: Socket,
    /// A forked child can keep the socket open after the member has died.
    _process: Option<OwnedFd>,
}

pub(super) struct Sockets {
    path: PathBuf,
    /// The Unix group that owns the socket. A lookup can block, so it is not repeated.
    group: Option<String>,
    /// The privileged twin, and the socket at `path`.
    listeners: Vec<Listener>,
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
        let privileged = listener::bind_privileged(path, SockType::SeqPacket);
        let public = listener::bind(path, SockType::SeqPacket, PRIVATE_FILE)?;
        let mut listeners = Vec::new();
        for socket in privileged.into_iter().chain([public]) {
            let listener = Listener::start(socket, Busy)?;
            epoll.add(&listener, edge(EpollFlags::EPOLLIN, LISTENER))?;
            listeners.push(listener);
        }
        Ok(Self {
            path: path.to_owned(),
            group: None,
            listeners,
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
        if !self.has_callers {
            return true;
        }
        let batch = |listener| std::iter::from_fn(move || Listener::accept(listener));
        let callers = self
            .listeners
            .iter()
            .flat_map(|it| batch(it).take(ACCEPT_LIMIT));
        let callers: Vec<_> = callers.collect();
        self.has_callers = callers.len() >= ACCEPT_LIMIT;
        for socket in callers {
            if let Err(error) = self.open(socket, core, epoll)
                && log::is_due("accepting a program", "")
            {
                tracing::warn!(%error, "cannot accept a program");
            }
        }
        !self.has_callers
    }

    fn open(&mut self, socket: Socket, core: &mut Programs, epoll: &Epoll) -> Result<()> {
        let peer = Peer::of(&socket);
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
            match (&*socket).read(&mut self.buffer) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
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

struct Busy;

impl Door for Busy {
    fn turn_away(&mut self, socket: Socket) {
        let reason = "groupd has too many new connections; try again later".to_owned();
        write(
            &socket,
            &encode(&ToProgram::Closed(GroupError::Full(reason))),
        );
    }
}

fn write(mut socket: &Socket, packet: &[u8]) -> bool {
    socket.write(packet).is_ok()
}
