// SPDX-License-Identifier: GPL-2.0-only
//! Refuses clients. Every user can connect to an abstract socket, so the acceptors' threads do this
//! for the event loop, with a copy of the core's access list.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::Mutex;
use std::sync::MutexGuard;
use std::sync::PoisonError;

use cluster_rt::listener;
use cluster_rt::listener::Socket;
use cluster_rt::log;
use groupd_core::Access;
use nix::libc;

use super::connection;
use super::peer::Peer;

/// Refused connections that stay open. libqb reports the reason only while the socket is open.
const REFUSED_LIMIT: usize = 16;

#[derive(Debug, Default)]
pub(super) struct Door {
    /// Shared by all doors. Until the core has started, everybody may wait.
    access: Arc<Mutex<Option<Access>>>,
    /// The list that this door has last published.
    published: Option<Access>,
    refused: VecDeque<Socket>,
}

impl Door {
    /// A door for another thread.
    pub(super) fn another(&self) -> Self {
        Self {
            access: Arc::clone(&self.access),
            ..Self::default()
        }
    }

    fn access(&self) -> MutexGuard<'_, Option<Access>> {
        self.access.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets the access list of all doors.
    pub(super) fn publish(&mut self, access: Access) {
        if self.published.as_ref() != Some(&access) {
            *self.access() = Some(access.clone());
            self.published = Some(access);
        }
    }

    fn refuse(&mut self, socket: Socket, errno: i32, reason: &str) {
        let peer = Peer::of(&socket);
        if log::is_due("client refused", peer.uid) {
            tracing::warn!("refusing a client because {reason}: {peer}");
        }
        connection::refuse(&socket, errno);
        self.refused.push_front(socket);
        self.refused.truncate(REFUSED_LIMIT);
    }
}

impl listener::Door for Door {
    fn screen(&mut self, socket: Socket) -> Option<Socket> {
        let admits = |access: &Access| access.admits(socket.peer().uid, socket.gid());
        if socket.peer().is_privileged() || self.access().as_ref().is_none_or(admits) {
            return Some(socket);
        }
        let reason = "/etc/corosync/uidgid.d does not list its user";
        self.refuse(socket, libc::EACCES, reason);
        None
    }

    fn turn_away(&mut self, socket: Socket) {
        self.refuse(socket, libc::EAGAIN, "there are too many connections");
    }
}
