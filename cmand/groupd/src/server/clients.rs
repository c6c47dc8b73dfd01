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

use super::backlog::Pool;
use super::connection::Connection;
use super::limits::Limits;
use super::peer::Peer;
use super::ring_buffer::Batch;
use super::zero_copy::Buffers;

/// Connections in all, of users other than root, and of one process. With systemd's default of 1024
/// descriptors, corosync accepts fewer than each of these.
const CONNECTION_LIMIT: usize = 2048;
const UNPRIVILEGED_LIMIT: usize = 1024;
const PROCESS_LIMIT: usize = 1024;

#[derive(Debug)]
pub(crate) struct Clients {
    connections: BTreeMap<ClientId, Connection>,
    /// Connections with input or output, in the order of their first event.
    busy: Vec<ClientId>,
    pub(super) pool: Pool,
    buffers: Buffers,
    /// Closed connections that the core does not know of yet.
    gone: Vec<ClientId>,
    /// Frames for cmand.
    pub(crate) frames: Vec<u8>,
    /// Actions for the event loop.
    pub(crate) effects: Vec<Effect>,
}

impl Clients {
    pub(super) fn new(limits: Limits) -> Self {
        Self {
            connections: BTreeMap::new(),
            busy: Vec::new(),
            pool: Pool::new(limits.queue_bytes),
            buffers: Buffers::new(limits.buffers),
            gone: Vec::new(),
            frames: Vec::new(),
            effects: Vec::new(),
        }
    }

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
        let mut connection = self.connections.remove(&client)?;
        self.pool.discard(&mut connection.events);
        self.buffers.disconnect(client);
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

    /// The last resort, for events that back-pressure does not stop, such as those of cmap.
    fn enforce_queue_limit(&mut self) {
        while self.pool.used() > self.pool.limit() {
            if self.pool.release() {
                continue;
            }
            let connections = self.connections.iter();
            let Some((slowest, _)) = connections.max_by_key(|(_, own)| own.events.bytes()) else {
                return;
            };
            self.evict(*slowest, "its unread events exceed --queue-limit");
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
            let was_lagging = connection.is_lagging();
            let result = connection.flush(now, &mut self.pool);
            if connection.is_lagging() != was_lagging {
                core.set_lagging(client, !was_lagging);
                deadlines.push(now);
                if !was_lagging && log::is_due("client lags", connection.peer.uid) {
                    let (mib, peer) = (connection.events.bytes() >> 20, connection.peer);
                    tracing::warn!("a client lags, with {mib} MiB of unread events: {peer}");
                }
            }
            let deadline = connection.next_timeout(now);
            deadlines.extend(deadline);
            match result {
                Err(error) => self.evict(client, error),
                Ok(()) if deadline.is_some() || connection.has_requests() => self.busy.push(client),
                Ok(()) => {}
            }
        }
        deadlines.extend((self.pool.release() || !self.gone.is_empty()).then_some(now));
        self.report_gone(core);
        deadlines.into_iter().min()
    }
}

impl Host for Clients {
    fn respond(&mut self, client: ClientId, response: &[u8]) {
        if let Some(connection) = self.touch(client) {
            let mut batch = Batch::default();
            batch.push(response, &[]);
            connection.responses.push(batch);
        }
    }

    fn notify_all(&mut self, clients: &[ClientId], head: &[u8], payload: &[u8]) {
        let connections = clients.iter().filter_map(|id| self.connections.get(id));
        let segment = self.pool.segment_for(connections.map(|own| &own.events));
        for client in clients {
            if let Some(connection) = self.touch(*client) {
                connection.events.follow(&segment);
            }
        }
        segment.borrow_mut().push(head, payload);
        drop(segment);
        self.enforce_queue_limit();
    }

    fn has_lockspaces(&self) -> bool {
        std::fs::read_dir("/sys/kernel/dlm").is_ok_and(|mut all| all.next().is_some())
    }

    fn message_limit(&self) -> usize {
        self.pool.limit() / 2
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

    fn open_buffer(&mut self, client: ClientId, path: &[u8]) {
        if let Some(&Connection { peer, .. }) = self.connections.get(&client)
            && let Err(error) = self.buffers.open(client, peer, path)
            && log::is_due("buffer refused", peer.uid)
        {
            tracing::warn!("refusing a zero-copy buffer ({error}), so its sends will fail: {peer}");
        }
    }

    fn read_buffer(&mut self, client: ClientId, token: u64) -> Option<Vec<u8>> {
        self.buffers
            .read(self.connections.get(&client)?.peer, token)
    }

    fn close_buffer(&mut self, client: ClientId, token: u64) {
        if let Some(connection) = self.connections.get(&client) {
            self.buffers.close(connection.peer, token);
        }
    }
}
