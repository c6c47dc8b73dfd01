// SPDX-License-Identifier: MIT OR Apache-2.0
//! Where the daemons' sockets are.

use std::os::fd::AsRawFd;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::path::PathBuf;

use nix::sys::socket;
use nix::sys::socket::SockFlag;
use nix::sys::socket::SockType;

/// The directory of the stand-in that `conclave-local` runs, if the program was told to use it.
pub(crate) fn stand_in_dir() -> Option<PathBuf> {
    let dir = std::env::var_os("CONCLAVE_LOCAL");
    dir.filter(|dir| !dir.is_empty()).map(PathBuf::from)
}

/// The stand-in's directory, `$CONCLAVE_RUNTIME_DIR`, or else `/run/cluster`.
pub(crate) fn runtime_dir() -> PathBuf {
    let dir = stand_in_dir().or_else(|| std::env::var_os("CONCLAVE_RUNTIME_DIR").map(Into::into));
    dir.unwrap_or_else(|| "/run/cluster".into())
}

/// Connects without blocking. Root gets the socket's twin, whose queue other users cannot fill, if
/// the daemon has one.
pub(crate) fn connect(path: &Path, kind: SockType) -> nix::Result<OwnedFd> {
    let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
    let fd = socket::socket(socket::AddressFamily::Unix, kind, flags, None)?;
    let connect = |path: &Path| socket::connect(fd.as_raw_fd(), &socket::UnixAddr::new(path)?);
    connect(&path.with_added_extension("root")).or_else(|_| connect(path))?;
    Ok(fd)
}
