// SPDX-License-Identifier: GPL-2.0-only
//! The token socket and its privileged twin. Each connection is a request for one fencing token.

use std::io;
use std::io::Write;
use std::path::Path;
use std::time::Duration;

use cluster_rt::listener;
use cluster_rt::listener::Door;
use cluster_rt::listener::Listener;
use cluster_rt::listener::Socket;
use cluster_rt::watch::watch;
use nix::sys::resource;
use nix::sys::resource::Resource::RLIMIT_NOFILE;
use nix::sys::socket::SockType;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::time::Instant;

/// The thread has real-time priority, so it takes at most `BURST` connections from each socket in
/// each `PERIOD`.
const BURST: u32 = 50;
const PERIOD: Duration = Duration::from_millis(10);

pub(super) struct TokenSocket {
    privileged: Option<Paced>,
    public: Paced,
}

impl TokenSocket {
    pub(super) fn bind(path: &Path) -> io::Result<Self> {
        // Each waiting request takes a descriptor. With the old limit, fewer can wait.
        let (_, most) = resource::getrlimit(RLIMIT_NOFILE)?;
        let _ = resource::setrlimit(RLIMIT_NOFILE, most, most);
        let privileged = listener::bind_privileged(path, SockType::Stream);
        Ok(Self {
            privileged: privileged.map(Paced::new).transpose()?,
            public: Paced::new(listener::bind(path, SockType::Stream, listener::PUBLIC)?)?,
        })
    }

    /// Safe to cancel.
    pub(super) async fn accept(&mut self) -> Socket {
        let privileged = async { self.privileged.as_mut()?.accept().await };
        tokio::select! {
            Some(socket) = privileged => socket,
            Some(socket) = self.public.accept() => socket,
            else => std::future::pending().await,
        }
    }
}

/// One socket, and its rate limit.
struct Paced {
    listener: AsyncFd<Listener>,
    period_end: Instant,
    /// The connections that may be taken before the period has ended.
    allowance: u32,
}

impl Paced {
    fn new(socket: std::os::unix::net::UnixListener) -> io::Result<Self> {
        Ok(Self {
            listener: watch(Listener::start(socket, Busy)?, Interest::READABLE)?,
            period_end: Instant::now(),
            allowance: BURST,
        })
    }

    /// `None` if the runtime is shutting down.
    async fn accept(&mut self) -> Option<Socket> {
        if self.allowance == 0 {
            tokio::time::sleep_until(self.period_end).await;
            (self.period_end, self.allowance) = (Instant::now() + PERIOD, BURST);
        }
        loop {
            let mut ready = self.listener.readable().await.ok()?;
            if let Some(socket) = self.listener.get_ref().accept() {
                self.allowance -= 1;
                return Some(socket);
            }
            ready.clear_ready();
        }
    }
}

struct Busy;

impl Door for Busy {
    fn turn_away(&mut self, socket: Socket) {
        // The caller may be gone.
        let _ = (&socket).write(b"cmand has too many requests; try again later\n");
    }
}
