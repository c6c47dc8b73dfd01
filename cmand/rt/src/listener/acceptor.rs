// SPDX-License-Identifier: GPL-2.0-only
//! The thread that accepts the connections of one listening socket.

use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixListener;
use std::sync::Arc;
use std::time::Duration;

use nix::sys::socket::Shutdown;
use nix::sys::socket::shutdown;

use super::Socket;
use super::closer;
use crate::log;

/// The pause after a failed `accept`, for example for lack of descriptors.
const PAUSE: Duration = Duration::from_millis(100);

/// Accepts connections as fast as they come, until it is dropped.
#[derive(Debug)]
pub struct Acceptor(Option<Arc<UnixListener>>);

impl Acceptor {
    /// Calls `handle` on a new thread for each connection. It must not wait for an unprivileged
    /// client.
    ///
    /// # Errors
    /// The system's.
    pub fn start(
        listener: UnixListener,
        handle: impl FnMut(Socket) + Send + 'static,
    ) -> io::Result<Self> {
        listener.set_nonblocking(false)?;
        let listener = Arc::new(listener);
        let own = Arc::clone(&listener);
        super::spawn("acceptor", move || run(&own, handle))?;
        Ok(Self(Some(listener)))
    }

    /// Keeps accepting until the process exits.
    pub fn detach(mut self) {
        self.0 = None;
    }
}

impl Drop for Acceptor {
    /// Refuses new connections. Closing the listener would release what was passed on those in its
    /// queue, so the thread keeps it open until it has accepted them.
    fn drop(&mut self) {
        if let Some(listener) = &self.0 {
            // This cannot fail on a Unix socket.
            let _ = shutdown(listener.as_raw_fd(), Shutdown::Both);
        }
    }
}

fn run(listener: &UnixListener, mut handle: impl FnMut(Socket)) {
    loop {
        closer::wait_for_room();
        match Socket::accept(listener) {
            Ok(socket) => handle(socket),
            // The listener is shut down, and its queue is empty.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => return,
            Err(error) => {
                if log::is_due("accepting a client", "") {
                    tracing::warn!(%error, "cannot accept a client");
                }
                std::thread::sleep(PAUSE);
            }
        }
    }
}
