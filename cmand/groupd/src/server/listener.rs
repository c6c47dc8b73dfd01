// SPDX-License-Identifier: GPL-2.0-only
//! The abstract sockets on which libqb looks for corosync.

use std::fmt;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::SocketAddr;
use std::os::unix::net::UnixListener;

use anyhow::Context;
use anyhow::Result;
use cluster_rt::listener::Socket;
use rustix::net;

use super::peer::Peer;

/// Another process has bound a name. Abstract names have no permissions, so any user can.
#[derive(Debug)]
pub(crate) struct InUse {
    name: String,
    holder: Option<Peer>,
}

impl fmt::Display for InUse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = &self.name;
        write!(f, "another process holds the socket @{name}")?;
        match self.holder {
            Some(peer) if peer.uid == 0 => write!(f, " ({peer}); stop it first"),
            Some(peer) => write!(
                f,
                " ({peer}); it is not root and may be impersonating corosync"
            ),
            None => write!(
                f,
                " and accepts no connection; find it with `ss -xap | grep @{name}`"
            ),
        }
    }
}

impl std::error::Error for InUse {}

/// libqb's address fills the whole `sun_path`.
pub(super) fn address(name: &str) -> Vec<u8> {
    name.bytes().chain(std::iter::repeat(0)).take(107).collect()
}

pub(super) fn bind(name: String) -> Result<UnixListener> {
    match UnixListener::bind_addr(&SocketAddr::from_abstract_name(address(&name))?) {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
            let holder = holder(&name).ok();
            Err(InUse { name, holder }.into())
        }
        other => other.with_context(|| format!("cannot listen on the socket @{name}")),
    }
}

fn holder(name: &str) -> io::Result<Peer> {
    let (family, flags) = (net::AddressFamily::UNIX, net::SocketFlags::NONBLOCK);
    let socket = net::socket_with(family, net::SocketType::STREAM, flags, None)?;
    net::connect(
        &socket,
        &net::SocketAddrUnix::new_abstract_name(&address(name))?,
    )?;
    Ok(Peer::of(&Socket::new(socket.into())?))
}
