// SPDX-License-Identifier: GPL-2.0-only
//! The faults that a test can ask of a running stand-in.
//!
//! A request takes the place of the lockspace name that starts a connection. It begins with a NUL,
//! which no name has.

use std::os::fd::AsRawFd;
use std::os::fd::OwnedFd;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;
use conclave::QuorumWatch;
use nix::sys::socket;

use crate::daemons::wait_until;

/// The socket in the stand-in's directory. The library's `stand_in` module has the protocol.
pub(crate) const SOCKET: &str = "dlm.sock";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Control {
    /// Closes the files of this process and its descendants. The answer is their number.
    Fail(i32),
    Quorum(bool),
}

impl Control {
    fn encode(self) -> String {
        match self {
            Self::Fail(pid) => format!("\0fail {pid}"),
            Self::Quorum(is_wanted) => format!("\0quorum {is_wanted}"),
        }
    }

    pub(crate) fn decode(packet: &[u8]) -> Option<Self> {
        match str::from_utf8(packet).ok()?.split_once(' ')? {
            ("\0fail", pid) => pid.parse().ok().map(Self::Fail),
            ("\0quorum", is_wanted) => is_wanted.parse().ok().map(Self::Quorum),
            _ => None,
        }
    }

    /// Sends the request, and waits for its effect.
    pub(crate) fn request(self) -> Result<u8> {
        let dir = cluster_rt::stand_in::directory();
        let dir = dir.context("CONCLAVE_LOCAL is not set; use this under `conclave-local run`")?;
        let mut answer = [0; 8];
        let called = new_socket(socket::SockFlag::empty()).and_then(|fd| {
            socket::connect(fd.as_raw_fd(), &socket::UnixAddr::new(&dir.join(SOCKET))?)?;
            nix::unistd::write(&fd, self.encode().as_bytes())?;
            nix::unistd::read(&fd, &mut answer)
        });
        called.with_context(|| format!("no stand-in runs in {}", dir.display()))?;
        match self {
            Self::Fail(pid) => ensure!(
                i64::from_ne_bytes(answer) > 0,
                "neither process {pid} nor a descendant has a lockspace open"
            ),
            Self::Quorum(is_wanted) => wait_until("quorum has not changed", || {
                Ok(QuorumWatch::open_in(&dir).is_ok() == is_wanted)
            })?,
        }
        Ok(0)
    }
}

pub(crate) fn new_socket(flags: socket::SockFlag) -> nix::Result<OwnedFd> {
    let (family, flags) = (
        socket::AddressFamily::Unix,
        flags | socket::SockFlag::SOCK_CLOEXEC,
    );
    socket::socket(family, socket::SockType::SeqPacket, flags, None)
}
