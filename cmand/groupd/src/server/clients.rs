// SPDX-License-Identifier: GPL-2.0-only
//! The table of connections: passes their requests to the core, and queues the core's output.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io;

use cluster_rt::log;
use cmand_client::binary;
use groupd_core::ClientId;
use groupd_core::Effect;
use groupd_core::GROUP;
use groupd_core::Groupd;
use groupd_core::Host;
use groupd_core::Instant;
use groupd_core::Rejected;

use super::connection::Connection;
use super::peer::Peer;

/// Connections in all, of users other than root, and of one process.
const CONNECTION_LIMIT: usize = 512;
const UNPRIVILEGED_LIMIT: usize = 256;
pub(super) const PROCESS_LIMIT: usize = 128;

/// Unread events of all clients. Beyond this, the client with the most is disconnected.
const BACKLOG_LIMIT: usize = 128 << 20;

#[derive(Debug, Default)]
pub(crate) struct Clients {
    connections: BTreeMap<ClientId, Connection>,
    /// Connections with input or output, in the order of their first event.
    busy: Vec<ClientId>,
    backlog_bytes: usize,
    /// Closed connections that the core does not know of yet.
    gone: Vec<ClientId>,
    /// Frames for cmand.
    pub(crate) frames: Vec<u8>,
    /// Actions for the event loop.
    pub(crate) effects: Vec<Effect>,
}

impl Clients {
    pub(super) fn has_room(&self, peer: Peer) -> bool {
        let peers = || self.connections.values().map(|connection| connection.peer);
        peers().len() < CONNECTION_LIMIT
            && peers().filter(|other| other.pid == peer.pid).count() < PROCESS_LIMIT
            && (peer.uid == 0
                || peers().filter(|other| other.uid != 0).count() < UNPRIVILEGED_LIMIT)
    }

    pub(super) fn insert(&mut self, client: ClientId, connection: Connection) {
        self.connections.insert(client, connection);
    }

    /// Marks a connection as busy, and returns it.
    pub(super) fn touch(&mut self, client: ClientId) -> Option<&mut Connection> {
        let connection = self.connections.get_mut(&client)?;
        if !self.busy.contains(&client) {
            self.busy.push(client);
        }
        Some(connection)
    }

    fn close(&mut self, client: ClientId) -> Option<Peer> {
        let connection = self.connections.remove(&client)?;
        self.backlog_bytes -= connection.events.bytes();
        self.gone.push(client);
        Some(connection.peer)
    }

    fn evict(&mut self, client: ClientId, reason: impl Display) {
        if let Some(peer) = self.close(client)
            && log::is_due("client disconnected", peer.uid)
        {
            tracing::warn!("disconnecting a client because {reason}: {peer}");
        }
    }

    /// Handles one batch of requests from each client, so that none can starve the others.
    pub(super) fn serve(&mut self, core: &mut Groupd) {
        for client in self.busy.clone() {
            if let Err(error) = self.serve_one(client, core) {
                self.evict(client, error);
            }
            let is_done =
                |connection: &Connection| connection.is_closed() && !connection.has_requests();
            if self.connections.get(&client).is_some_and(is_done) {
                self.close(client);
            }
            self.report_gone(core);
        }
    }

    fn serve_one(&mut self, client: ClientId, core: &mut Groupd) -> io::Result<()> {
        let Some(connection) = self.connections.get_mut(&client) else {
            return Ok(());
        };
        let (service, (batch, mut at)) = (connection.service, connection.take_requests()?);
        while let Some((request, next)) = batch.get(at) {
            match core.handle_request(client, service, request, self) {
                Ok(()) => at = next,
                Err(Rejected::Invalid(reason)) => return Err(io::Error::other(reason)),
                Err(Rejected::Throttled) => {
                    if let Some(connection) = self.connections.get_mut(&client) {
                        connection.throttle((batch, at));
                    }
                    break;
                }
            }
        }
        Ok(())
    }

    fn report_gone(&mut self, core: &mut Groupd) {
        self.gone
            .drain(..)
            .for_each(|client| core.disconnect(client));
    }

    /// Writes queued output, and returns when the event loop must run again.
    pub(crate) fn flush(&mut self, now: Instant, core: &mut Groupd) -> Option<Instant> {
        let mut deadlines = Vec::new();
        for client in std::mem::take(&mut self.busy) {
            let Some(connection) = self.connections.get_mut(&client) else {
                continue;
            };
            let (bytes, was_lagging) = (connection.events.bytes(), connection.events.is_lagging());
            let result = connection.flush(now);
            self.backlog_bytes -= bytes - connection.events.bytes();
            if connection.events.is_lagging() != was_lagging {
                core.set_lagging(client, !was_lagging);
                deadlines.push(now);
            }
            let deadline = connection.next_timeout(now);
            deadlines.extend(deadline);
            match result {
                Err(error) => self.evict(client, error),
                Ok(()) if deadline.is_some() || connection.has_requests() => self.busy.push(client),
                Ok(()) => {}
            }
        }
        deadlines.extend((!self.gone.is_empty()).then_some(now));
        self.report_gone(core);
        deadlines.into_iter().min()
    }
}

impl Host for Clients {
    fn respond(&mut self, client: ClientId, response: &[u8]) {
        if let Some(connection) = self.touch(client) {
            connection.responses.push(response, &[]);
        }
    }

    fn notify(&mut self, client: ClientId, head: &[u8], payload: &[u8]) {
        let Some(connection) = self.touch(client) else {
            return;
        };
        let before = connection.events.bytes();
        connection.events.push(head, payload);
        self.backlog_bytes += connection.events.bytes() - before;
        if self.backlog_bytes > BACKLOG_LIMIT
            && let Some((slowest, _)) = self
                .connections
                .iter()
                .max_by_key(|(_, own)| own.events.bytes())
        {
            self.evict(*slowest, "its unread events need too much memory");
        }
    }

    fn multicast(&mut self, message: &[u8]) {
        binary::encode_send(&mut self.frames, GROUP, message);
    }

    fn disconnect(&mut self, client: ClientId, reason: &str) {
        self.evict(client, reason);
    }

    fn push(&mut self, effect: Effect) {
        self.effects.push(effect);
    }

    fn is_own_pid(&self, client: ClientId, pid: u32) -> bool {
        self.connections
            .get(&client)
            .is_some_and(|connection| connection.peer.may_claim(pid))
    }

    fn open_buffer(&mut self, client: ClientId, path: &[u8]) -> Option<()> {
        let connection = self.connections.get_mut(&client)?;
        connection.buffers.open(path, connection.peer.uid)
    }

    fn read_buffer(&mut self, client: ClientId, token: u64) -> Option<Vec<u8>> {
        self.connections.get(&client)?.buffers.read(token)
    }

    fn close_buffer(&mut self, client: ClientId, token: u64) {
        if let Some(connection) = self.connections.get_mut(&client) {
            connection.buffers.close(token);
        }
    }
}
