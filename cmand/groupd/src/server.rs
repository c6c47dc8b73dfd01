// SPDX-License-Identifier: GPL-2.0-only
//! The server side of libqb's shared-memory IPC: waits for sockets, and admits clients.

mod backlog;
mod clients;
mod connection;
mod door;
mod limits;
mod listener;
mod peer;
mod ring_buffer;
mod segment;
#[cfg(test)]
mod tests;
mod watched;
mod zero_copy;

use std::io;
use std::os::fd::AsFd;
use std::path::Path;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Result;
use anyhow::ensure;
use cluster_rt::listener::Door as _;
use cluster_rt::listener::Listener;
use cluster_rt::log;
use groupd_core::ClientId;
use groupd_core::Groupd;
use groupd_core::Instant;
use groupd_core::Service;
use nix::errno::Errno;
use nix::sys::epoll::Epoll;
use nix::sys::epoll::EpollCreateFlags;
use nix::sys::epoll::EpollEvent;
use nix::sys::epoll::EpollFlags;

pub(crate) use clients::Clients;
use connection::Connection;
use door::Door;
pub(crate) use limits::Limits;
pub(crate) use listener::InUse;
pub(crate) use peer::Peer;
use watched::Watched;

/// Descriptors of the event loop. Listeners have the lowest epoll tokens, and clients the next.
#[derive(Debug, Clone, Copy)]
#[repr(u64)]
pub(crate) enum Source {
    Cmand = u64::MAX - 1,
    Signals,
}

#[derive(Debug)]
pub(crate) struct Server {
    pub(crate) clients: Clients,
    epoll: Arc<Epoll>,
    ready: Vec<EpollEvent>,
    listeners: Vec<Listener>,
    door: Door,
    directory: PathBuf,
    last_token: u64,
}

impl Server {
    /// Binds the services' sockets, unless `prefix` is `None`. It is empty except in tests.
    pub(crate) fn bind(prefix: Option<&str>, directory: &Path, limits: Limits) -> Result<Self> {
        ensure!(
            cfg!(all(
                target_endian = "little",
                target_pointer_width = "64",
                target_env = "gnu"
            )),
            "only 64-bit little-endian systems with glibc are supported"
        );
        ensure!(
            directory.is_dir(),
            "{} is not a directory; see --buffers",
            directory.display()
        );
        let epoll = Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC)?;
        let (mut listeners, door) = (Vec::new(), Door::default());
        let names = Service::ALL.map(|service| Some(format!("{}{}", prefix?, service.name())));
        for (token, name) in (0..).zip(names.into_iter().flatten()) {
            let listener = listener::bind(name)?;
            let listener = Listener::start(listener, door.another())?;
            epoll.add(&listener, EpollEvent::new(EpollFlags::EPOLLIN, token))?;
            listeners.push(listener);
        }
        Ok(Self {
            clients: Clients::new(limits),
            epoll: Arc::new(epoll),
            ready: Vec::new(),
            last_token: listeners.len() as u64,
            listeners,
            door,
            directory: std::path::absolute(directory)?,
        })
    }

    /// Makes [`Self::wait`] return when a descriptor is readable, until the descriptor is closed.
    pub(crate) fn watch(&self, descriptor: impl AsFd, source: Source) -> nix::Result<()> {
        self.epoll.add(
            descriptor,
            EpollEvent::new(EpollFlags::EPOLLIN, source as u64),
        )
    }

    pub(crate) fn wait(&mut self, timeout_ms: u64) -> nix::Result<()> {
        self.ready.resize(64, EpollEvent::empty());
        let timeout_ms = u16::try_from(timeout_ms).unwrap_or(u16::MAX);
        let count = match self.epoll.wait(&mut self.ready, timeout_ms) {
            // The process was stopped and continued.
            Err(Errno::EINTR) => self.epoll.wait(&mut self.ready, 0_u16)?,
            result => result?,
        };
        self.ready.truncate(count);
        Ok(())
    }

    pub(crate) fn is_ready(&self, source: Source) -> bool {
        self.ready.iter().any(|event| event.data() == source as u64)
    }

    /// Accepts clients and handles requests, after [`Self::wait`].
    pub(crate) fn serve(&mut self, now: Instant, core: &mut Groupd) {
        for index in 0..self.ready.len() {
            let token = self.ready[index].data();
            if let Some(connection) = self.clients.touch(ClientId(token)) {
                connection.read_socket();
            } else if token < self.listeners.len() as u64
                && let Err(error) = self.accept(token as usize, now, core)
                && log::is_due("accepting a client", "")
            {
                tracing::warn!(%error, buffers = ?self.directory, "cannot accept a client");
            }
        }
        self.clients.serve(core);
        // Before the client that has changed the list gets its response.
        self.door.publish(core.access());
    }

    fn accept(&mut self, index: usize, now: Instant, core: &mut Groupd) -> io::Result<()> {
        let service = Service::ALL[index];
        // The list may have changed while the connection was waiting.
        self.door.publish(core.access());
        let waiting = self.listeners[index].accept();
        let Some(socket) = waiting.and_then(|socket| self.door.screen(socket)) else {
            return Ok(());
        };
        let peer = Peer::of(&socket);
        if !self.clients.has_room(peer) {
            self.door.turn_away(socket);
        } else {
            self.last_token += 1;
            let client = ClientId(self.last_token);
            let socket = Watched::new(socket, &self.epoll, client)?;
            self.clients.insert(
                client,
                Connection::open(socket, peer, service, &self.directory, now)?,
            );
            core.connect(client, service);
            tracing::debug!(service = service.name(), pid = peer.pid, "client connected");
        }
        Ok(())
    }
}
