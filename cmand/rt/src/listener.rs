// SPDX-License-Identifier: GPL-2.0-only
//! Unix sockets that unprivileged users can reach. Nothing that such a user does may delay a
//! daemon's loop or a privileged client.
//!
//! - Against a full listen queue, an [`Acceptor`] thread drains it. A socket with a path also has a
//!   [privileged twin](bind_privileged), which our clients prefer.
//! - So that no user crowds out another, a [`Listener`] hands over each user's connections in turn.
//! - The last close of a passed descriptor can block, so a [`Socket`] never receives or releases
//!   one. That is left to a short-lived process (`closer`).

mod acceptor;
mod closer;
mod queue;
mod socket;

pub use acceptor::Acceptor;
pub use queue::Door;
pub use queue::Listener;
pub use socket::Socket;

use std::fs;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixListener;
use std::path::Path;

use nix::sys::signal::SigSet;
use nix::sys::signal::SigmaskHow;
use nix::sys::socket as sys;
use nix::sys::socket::SockType;

use crate::client::privileged_path;
use crate::files;
use crate::realtime;

/// Mode of a socket to which every user may connect.
pub const PUBLIC: u32 = 0o666;

/// The threads need little stack, and some daemons lock their memory.
const STACK_BYTES: usize = 512 * 1024;

/// Listens on a path, without blocking, and replaces any old socket there. No client can connect
/// before the socket has its mode.
///
/// # Errors
/// The system's.
pub fn bind(path: &Path, kind: SockType, mode: u32) -> io::Result<UnixListener> {
    let flags = sys::SockFlag::SOCK_CLOEXEC | sys::SockFlag::SOCK_NONBLOCK;
    let socket = sys::socket(sys::AddressFamily::Unix, kind, flags, None)?;
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Ok(()) | Err(_) => {}
    }
    sys::bind(socket.as_raw_fd(), &sys::UnixAddr::new(path)?)?;
    fs::set_permissions(path, fs::Permissions::from_mode(mode))?;
    sys::listen(&socket, sys::Backlog::MAXALLOWABLE)?;
    Ok(socket.into())
}

/// Listens on the [`privileged_path`] of a public socket. A failure, for example of a path that
/// has become too long, is only logged: clients then use the public socket.
#[must_use]
pub fn bind_privileged(public: &Path, kind: SockType) -> Option<UnixListener> {
    let path = privileged_path(public);
    let warn = |error: &io::Error| {
        tracing::warn!(?path, %error, "cannot listen; other users can delay root's connections");
    };
    bind(&path, kind, files::PRIVATE_FILE)
        .inspect_err(warn)
        .ok()
}

/// Starts a thread that takes no signals and has no real-time priority, whatever the caller has.
fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let thread = std::thread::Builder::new().name(name.to_owned());
    let mask = SigSet::all().thread_swap_mask(SigmaskHow::SIG_BLOCK)?;
    let spawned = thread.stack_size(STACK_BYTES).spawn(|| {
        realtime::prefer();
        work();
    });
    mask.thread_set_mask()?;
    spawned.map(drop)
}

#[cfg(test)]
mod tests;
