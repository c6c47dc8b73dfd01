// SPDX-License-Identifier: GPL-2.0-only
//! The process at the other end of a socket.

use std::fmt;

use cluster_rt::listener::Socket;

/// A process's ids at the time of the connection, as the kernel reports them.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Peer {
    pub(crate) pid: u32,
    pub(crate) uid: u32,
}

impl Peer {
    pub(crate) fn of(socket: &Socket) -> Self {
        Self {
            pid: socket.peer().pid.cast_unsigned(),
            uid: socket.peer().uid,
        }
    }

    /// Whether `getpid` can have returned `pid` to the connection's user: the process itself in any
    /// pid namespace, its child, or any heir once it has exited, as when a program daemonizes.
    pub(super) fn may_claim(self, pid: u32) -> bool {
        pid == self.pid
            || status_has(self.pid, "NSpid:", pid).unwrap_or(true)
            || status_has(pid, "PPid:", self.pid).unwrap_or(false)
    }
}

/// Whether a line of a process's status lists a number; `None` if the process is not visible.
fn status_has(pid: u32, field: &str, number: u32) -> Option<bool> {
    let status = std::fs::read(format!("/proc/{pid}/status")).ok()?;
    let status = String::from_utf8_lossy(&status);
    let line = status.lines().find_map(|line| line.strip_prefix(field))?;
    Some(
        line.split_whitespace()
            .any(|word| word.parse() == Ok(number)),
    )
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = std::fs::read_to_string(format!("/proc/{}/comm", self.pid)).unwrap_or_default();
        write!(
            f,
            "program={:?} pid={} uid={}",
            name.trim_end(),
            self.pid,
            self.uid
        )
    }
}
