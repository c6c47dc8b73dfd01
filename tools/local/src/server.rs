// SPDX-License-Identifier: GPL-2.0-only
//! Serves the library's connections. The library's `stand_in` module describes the protocol.

use std::collections::BTreeMap;
use std::collections::VecDeque;
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixListener;
use std::os::unix::net::UnixStream;
use std::process::Child;
use std::process::ExitStatus;
use std::time::Instant;

use anyhow::Context;
use anyhow::Result;
use conclave::QuorumWatch;
use nix::errno::Errno;
use nix::sys::epoll::Epoll;
use nix::sys::epoll::EpollCreateFlags;
use nix::sys::epoll::EpollEvent;
use nix::sys::epoll::EpollFlags;
use nix::sys::resource;
use nix::sys::signal::SigSet;
use nix::sys::signal::Signal;
use nix::sys::signalfd::SfdFlags;
use nix::sys::signalfd::SignalFd;
use nix::sys::socket;
use nix::sys::socket::MsgFlags;
use nix::unistd::Pid;

use crate::control;
use crate::control::Control;
use crate::daemons::Daemons;
use crate::lockspace::File;
use crate::lockspace::Lockspace;

/// The longest time between two checks of quorum and of the timers.
const TICK_MS: u8 = 50;

/// The epoll token of the listener and the signals. A connection's token is its id.
const OTHER: u64 = 0;

struct Connection {
    socket: UnixStream,
    pid: i32,
    /// `None` until the first packet.
    lockspace: Option<Vec<u8>>,
    unsent: VecDeque<Vec<u8>>,
}

pub(crate) struct Server<'a> {
    daemons: &'a Daemons,
    deadlock_wait_ms: Option<u32>,
    listener: UnixListener,
    epoll: Epoll,
    connections: BTreeMap<u64, Connection>,
    last_id: u64,
    lockspaces: BTreeMap<Vec<u8>, Lockspace>,
    quorum: Option<QuorumWatch>,
    start: Instant,
}

impl<'a> Server<'a> {
    pub(crate) fn bind(daemons: &'a Daemons, deadlock_wait_ms: Option<u32>) -> Result<Self> {
        let path = daemons.dir().join(control::SOCKET);
        let listener = control::new_socket(socket::SockFlag::SOCK_NONBLOCK)?;
        socket::UnixAddr::new(&path)
            .and_then(|address| socket::bind(listener.as_raw_fd(), &address))
            .and_then(|()| socket::listen(&listener, socket::Backlog::MAXCONN))
            .with_context(|| format!("cannot listen on {}", path.display()))?;
        let epoll = Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC)?;
        epoll.add(&listener, EpollEvent::new(EpollFlags::EPOLLIN, OTHER))?;
        Ok(Self {
            daemons,
            deadlock_wait_ms,
            listener: listener.into(),
            epoll,
            connections: BTreeMap::new(),
            last_id: OTHER,
            lockspaces: BTreeMap::new(),
            quorum: None,
            start: Instant::now(),
        })
    }

    /// Serves until the command exits. Only SIGTERM is forwarded: a terminal signals both.
    pub(crate) fn serve(mut self, mut command: Child) -> Result<ExitStatus> {
        let (_, most) = resource::getrlimit(resource::Resource::RLIMIT_NOFILE)?;
        resource::setrlimit(resource::Resource::RLIMIT_NOFILE, most, most)?;
        let mask: SigSet = Signal::SIGCHLD | Signal::SIGINT | Signal::SIGQUIT | Signal::SIGTERM;
        mask.thread_block()?;
        let mut signals = SignalFd::with_flags(&mask, SfdFlags::SFD_NONBLOCK)?;
        self.epoll
            .add(&signals, EpollEvent::new(EpollFlags::EPOLLIN, OTHER))?;
        let mut events = Vec::new();
        loop {
            if let Some(status) = command.try_wait()? {
                return Ok(status);
            }
            events.resize(self.connections.len() + 2, EpollEvent::empty());
            let count = match self.epoll.wait(&mut events, TICK_MS) {
                Err(Errno::EINTR) => 0,
                result => result?,
            };
            self.handle(&mut events[..count]);
            for _ in (&mut signals).filter(|it| it.ssi_signo == Signal::SIGTERM as u32) {
                nix::sys::signal::kill(Pid::from_raw(command.id().cast_signed()), Signal::SIGTERM)?;
            }
        }
    }

    fn handle(&mut self, events: &mut [EpollEvent]) {
        self.advance();
        // A request must not meet the lock of a process that had already exited.
        events.sort_by_key(|event| !event.events().contains(EpollFlags::EPOLLHUP));
        for event in events {
            match event.data() {
                OTHER => self.accept(),
                id if event.events().contains(EpollFlags::EPOLLHUP) => self.close(id),
                id => self.receive(id),
            }
        }
        self.deliver();
    }

    fn advance(&mut self) {
        if self.quorum.as_ref().is_none_or(QuorumWatch::is_lost) {
            self.quorum = QuorumWatch::open_in(self.daemons.dir()).ok();
        }
        let now_ms = self.start.elapsed().as_millis() as u64;
        for lockspace in self.lockspaces.values_mut() {
            lockspace.advance(now_ms, self.quorum.is_some(), self.deadlock_wait_ms);
        }
    }

    fn accept(&mut self) {
        while let Ok((socket, _)) = self.listener.accept() {
            self.last_id += 1;
            let peer = socket::getsockopt(&socket, socket::sockopt::PeerCredentials);
            if (self
                .epoll
                .add(&socket, EpollEvent::new(EpollFlags::EPOLLIN, self.last_id)))
            .is_ok()
            {
                let connection = Connection {
                    socket,
                    pid: peer.map_or(0, |peer| peer.pid()),
                    lockspace: None,
                    unsent: VecDeque::new(),
                };
                self.connections.insert(self.last_id, connection);
            }
        }
    }

    fn close(&mut self, id: u64) {
        let name = self.connections.remove(&id).and_then(|it| it.lockspace);
        if let Some(lockspace) = name.and_then(|name| self.lockspaces.get_mut(&name)) {
            lockspace.close(id);
        }
    }

    /// Handles at most one packet, and writes what is unsent.
    fn receive(&mut self, id: u64) {
        let Some(connection) = self.connections.get(&id) else {
            return;
        };
        let mut buffer = [0; 256];
        let fd = connection.socket.as_raw_fd();
        let packet = match socket::recv(fd, &mut buffer, MsgFlags::MSG_DONTWAIT) {
            Err(Errno::EAGAIN) => return self.send(id, None),
            Ok(0) | Err(_) => return self.close(id),
            Ok(length) => &buffer[..length],
        };
        let answer = match (&connection.lockspace, Control::decode(packet)) {
            (Some(_), _) => self.write(packet),
            (None, Some(control)) => Some(self.control(control)),
            (None, None) => self.open(id, packet),
        };
        // As on the device, the results of a write can be read when it returns.
        self.deliver();
        let answer = answer.unwrap_or(-(Errno::ENODEV as i64));
        self.send(id, Some(answer.to_ne_bytes().into()));
    }

    fn open(&mut self, id: u64, name: &[u8]) -> Option<i64> {
        if !self.lockspaces.contains_key(name) {
            self.lockspaces.insert(name.into(), Lockspace::new()?);
        }
        self.connections.get_mut(&id)?.lockspace = Some(name.into());
        Some(id.cast_signed())
    }

    fn write(&mut self, packet: &[u8]) -> Option<i64> {
        let (id, record) = packet.split_first_chunk()?;
        let id = u64::from_ne_bytes(*id);
        let connection = self.connections.get(&id)?;
        let pid = connection.pid.cast_unsigned();
        let lockspace = self.lockspaces.get_mut(connection.lockspace.as_ref()?)?;
        let written = lockspace.write(File { id, pid }, record);
        Some(written.map_or_else(|refusal| refusal.errno().into(), i64::from))
    }

    fn control(&mut self, control: Control) -> i64 {
        match control {
            Control::Quorum(is_wanted) => {
                self.daemons.set_quorum(is_wanted);
                0
            }
            Control::Fail(pid) => {
                let mut ids = self.files(|owner| lineage(owner).any(|it| it == pid));
                // The lock of a command under `dlm_tool lock` belongs to one of its ancestors.
                let reach = if ids.is_empty() { usize::MAX } else { 1 };
                let watchers = lineage(pid).skip(1).take(reach).filter(is_lock_watcher);
                let watchers = Vec::from_iter(watchers);
                ids.extend(self.files(|owner| watchers.contains(&owner)));
                // Every check of the process fails before the first of its locks is passed on.
                for id in &ids {
                    let _ = self.connections[id]
                        .socket
                        .shutdown(std::net::Shutdown::Both);
                }
                ids.iter().for_each(|id| self.close(*id));
                ids.len() as i64
            }
        }
    }

    /// The open files of the processes that `is_wanted` selects.
    fn files(&self, is_wanted: impl Fn(i32) -> bool) -> Vec<u64> {
        let all = self.connections.iter();
        let wanted = all.filter(|(_, it)| it.lockspace.is_some() && is_wanted(it.pid));
        wanted.map(|(id, _)| *id).collect()
    }

    fn deliver(&mut self) {
        let results = self
            .lockspaces
            .values_mut()
            .flat_map(Lockspace::take_results);
        for (id, result) in Vec::from_iter(results) {
            self.send(id, Some(result));
        }
    }

    /// Queues a packet, and writes as many as the socket takes.
    fn send(&mut self, id: u64, packet: Option<Vec<u8>>) {
        let Some(Connection { socket, unsent, .. }) = self.connections.get_mut(&id) else {
            return;
        };
        let was_stuck = !unsent.is_empty();
        unsent.extend(packet);
        let flags = MsgFlags::MSG_DONTWAIT | MsgFlags::MSG_NOSIGNAL;
        let is_taken = |packet: &mut Vec<u8>| {
            socket::send(socket.as_raw_fd(), packet, flags) != Err(Errno::EAGAIN)
        };
        while unsent.pop_front_if(is_taken).is_some() {}
        if was_stuck || !unsent.is_empty() {
            let mut wanted = EpollFlags::EPOLLIN;
            wanted.set(EpollFlags::EPOLLOUT, !unsent.is_empty());
            // The socket is registered, so this cannot fail.
            let _ = self
                .epoll
                .modify(&*socket, &mut EpollEvent::new(wanted, id));
        }
    }
}

fn is_lock_watcher(pid: &i32) -> bool {
    std::fs::read(format!("/proc/{pid}/comm")).is_ok_and(|name| name == b"dlm-lock-watch\n")
}

/// A process and its ancestors.
fn lineage(pid: i32) -> impl Iterator<Item = i32> {
    let parent = |pid: &i32| {
        let status = std::fs::read(format!("/proc/{pid}/status")).ok()?;
        let status = String::from_utf8_lossy(&status);
        status
            .lines()
            .find_map(|line| line.strip_prefix("PPid:")?.trim().parse().ok())
    };
    std::iter::successors(Some(pid), parent)
}
