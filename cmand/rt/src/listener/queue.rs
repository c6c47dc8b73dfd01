// SPDX-License-Identifier: GPL-2.0-only
//! A listen queue that is fair to users, between an [`Acceptor`] and a daemon's loop.

use std::collections::BTreeMap;
use std::collections::VecDeque;
use std::io;
use std::os::fd::AsFd;
use std::os::fd::AsRawFd;
use std::os::fd::BorrowedFd;
use std::os::fd::RawFd;
use std::os::unix::net::UnixListener;
use std::sync::Arc;
use std::sync::Condvar;
use std::sync::Mutex;
use std::sync::MutexGuard;
use std::sync::PoisonError;

use nix::sys::eventfd::EfdFlags;
use nix::sys::eventfd::EventFd;
use nix::sys::resource::Resource;
use nix::sys::resource::getrlimit;

use super::Acceptor;
use super::Socket;

/// The most waiting connections of one user: as many as the kernel's own queue holds by default.
const USER_LIMIT: u64 = 4096;

/// A daemon's decisions on the acceptor's thread.
pub trait Door: Send + 'static {
    /// Returns the connection if it may wait for the daemon.
    fn screen(&mut self, socket: Socket) -> Option<Socket> {
        Some(socket)
    }

    /// Tells an unprivileged client that too many connections are waiting.
    fn turn_away(&mut self, socket: Socket);
}

#[derive(Debug, Default)]
struct Waiting {
    by_user: BTreeMap<u32, VecDeque<Socket>>,
    count: usize,
    /// The user who was served last.
    last: u32,
    is_closed: bool,
}

impl Waiting {
    fn of(&self, uid: u32) -> usize {
        self.by_user.get(&uid).map_or(0, VecDeque::len)
    }

    fn pop(&mut self) -> Option<Socket> {
        let later = self.by_user.range(self.last.wrapping_add(1)..).next();
        self.last = *later.or(self.by_user.first_key_value())?.0;
        let own = self.by_user.get_mut(&self.last)?;
        let socket = own.pop_front();
        if own.is_empty() {
            self.by_user.remove(&self.last);
        }
        self.count -= 1;
        socket
    }
}

#[derive(Debug)]
struct Queue {
    waiting: Mutex<Waiting>,
    has_room: Condvar,
    /// Counts the waiting connections.
    semaphore: EventFd,
    /// For each user. All unprivileged users together get twice as much.
    limit: usize,
}

impl Queue {
    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns an unprivileged connection for which there is no room. A privileged one waits.
    fn push(&self, socket: Socket) -> Option<Socket> {
        let (uid, is_privileged) = (socket.peer().uid, socket.peer().is_privileged());
        let mut waiting = self.waiting();
        if is_privileged {
            let is_full = |it: &mut Waiting| it.of(uid) >= self.limit && !it.is_closed;
            let woken = self.has_room.wait_while(waiting, is_full);
            waiting = woken.unwrap_or_else(PoisonError::into_inner);
        } else if waiting.of(uid) >= self.limit || waiting.count >= 2 * self.limit {
            return Some(socket);
        }
        if !waiting.is_closed {
            waiting.by_user.entry(uid).or_default().push_back(socket);
            waiting.count += 1;
            drop(waiting);
            // This fails only on an overflow.
            let _ = self.semaphore.write(1);
        }
        None
    }
}

/// Stands in for a listening socket: it is readable while a connection is waiting.
#[derive(Debug)]
pub struct Listener {
    queue: Arc<Queue>,
    _acceptor: Acceptor,
}

impl Listener {
    /// Starts an [`Acceptor`]. The connections of one user take at most an eighth of the
    /// descriptors that this process may open.
    ///
    /// # Errors
    /// The system's.
    pub fn start(listener: UnixListener, door: impl Door) -> io::Result<Self> {
        let (descriptors, _) = getrlimit(Resource::RLIMIT_NOFILE)?;
        Self::with_limit(listener, door, USER_LIMIT.min(descriptors / 8) as usize)
    }

    pub(super) fn with_limit(
        listener: UnixListener,
        mut door: impl Door,
        limit: usize,
    ) -> io::Result<Self> {
        let flags = EfdFlags::EFD_CLOEXEC | EfdFlags::EFD_NONBLOCK | EfdFlags::EFD_SEMAPHORE;
        let queue = Arc::new(Queue {
            waiting: Mutex::default(),
            has_room: Condvar::new(),
            semaphore: EventFd::from_flags(flags)?,
            limit,
        });
        let own = Arc::clone(&queue);
        let acceptor = Acceptor::start(listener, move |socket| {
            if let Some(socket) = door.screen(socket).and_then(|socket| own.push(socket)) {
                door.turn_away(socket);
            }
        })?;
        Ok(Self {
            queue,
            _acceptor: acceptor,
        })
    }

    /// The oldest connection of the next user, if any is waiting.
    #[must_use]
    pub fn accept(&self) -> Option<Socket> {
        self.queue.semaphore.read().ok()?;
        let socket = self.queue.waiting().pop();
        self.queue.has_room.notify_one();
        socket
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.queue.waiting().is_closed = true;
        self.queue.has_room.notify_one();
    }
}

impl AsFd for Listener {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.queue.semaphore.as_fd()
    }
}

impl AsRawFd for Listener {
    fn as_raw_fd(&self) -> RawFd {
        self.as_fd().as_raw_fd()
    }
}
