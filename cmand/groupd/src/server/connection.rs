// SPDX-License-Identifier: GPL-2.0-only
//! One client: a stream socket and three ring buffers, for requests, responses and events.
//!
//! After the handshake, the socket carries one *doorbell* byte for each request and each event.

use std::hash::BuildHasher;
use std::hash::RandomState;
use std::io;
use std::io::Read;
use std::io::Write;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use cluster_rt::listener::Socket;
use groupd_core::Instant;
use groupd_core::Service;
use groupd_core::ipc::Fields;
use groupd_core::ipc::MESSAGE_LIMIT;

use super::backlog::Backlog;
use super::backlog::Pool;
use super::peer::Peer;
use super::ring_buffer::Batch;
use super::ring_buffer::Names;
use super::ring_buffer::RingBuffer;
use super::watched::Watched;

/// The size of libqb's connection request. It holds nothing that groupd needs, so groupd answers
/// without waiting for it.
pub(super) const HANDSHAKE_BYTES: usize = 24;

/// The message limit of all services but cpg. A cmap event has two values of up to 16 KiB.
const SMALL_LIMIT: usize = 64 * 1024;

/// A client that lags and reads nothing for this long is disconnected, so that its group can
/// continue. pmxcfs gives up a send after 10 s.
const STALL_MS: u64 = 8000;

/// Nothing announces room in a ring buffer, so a full one is polled, with backoff up to this.
const POLL_MS_MAX: u64 = 100;

const PATH_MAX: usize = 4096;

/// libqb's connection response.
fn greeting(errno: i32, limit: usize, bases: [&Path; 3]) -> Vec<u8> {
    const SHARED_MEMORY: u32 = 1;
    let fields = Fields::new().slot((-errno).cast_unsigned());
    let fields = fields.u32(SHARED_MEMORY).u32(limit as u32).count(0);
    let add = |fields: Fields, base: &Path| fields.padded(base.as_os_str().as_bytes(), PATH_MAX);
    bases.into_iter().fold(fields, add).request(u32::MAX)
}

/// Refuses a connection. The caller keeps the socket open until the client has read this.
pub(super) fn refuse(mut socket: &Socket, errno: i32) {
    // The client may be gone.
    let _ = socket.write(&greeting(errno, 0, [Path::new(""); 3]));
}

/// Requests that were copied from the ring buffer, and the offset of the first unhandled one.
pub(super) type Requests = (Batch, usize);

#[derive(Debug)]
pub(super) struct Connection {
    pub(super) peer: Peer,
    pub(super) service: Service,
    pub(super) responses: Vec<Batch>,
    pub(super) events: Backlog,
    /// `None` once the client has closed it. Its last requests are still handled.
    socket: Option<Watched>,
    request_ring: RingBuffer,
    response_ring: RingBuffer,
    event_ring: RingBuffer,
    names: Names,
    /// Bytes from the socket that are not accounted for, including those of the handshake.
    received: usize,
    throttled: Option<Requests>,
    unsent_doorbells: usize,
    progress_at: Instant,
    lagging_since: Option<Instant>,
}

impl Connection {
    /// Creates the ring buffers and answers the handshake.
    pub(super) fn open(
        mut socket: Watched,
        peer: Peer,
        service: Service,
        directory: &Path,
        now: Instant,
    ) -> io::Result<Self> {
        // libcpg fragments messages by its own constant, whatever limit the server states.
        let limit = if service == Service::Cpg {
            MESSAGE_LIMIT
        } else {
            SMALL_LIMIT
        };
        let unique = RandomState::new().hash_one(peer.pid);
        let bases = ["request", "response", "event"]
            .map(|ring| directory.join(format!("qb-groupd-{}-{unique:x}-{ring}", peer.pid)));
        let bases = bases.each_ref().map(|base| base.as_path());
        let mut names = Names::default();
        let [requests, responses, events] =
            bases.map(|base| RingBuffer::create(base, limit, peer, &mut names));
        let (request_ring, response_ring, event_ring) = (requests?, responses?, events?);
        socket.write_all(&greeting(0, limit, bases))?;
        Ok(Self {
            peer,
            service,
            responses: Vec::new(),
            events: Backlog::default(),
            socket: Some(socket),
            request_ring,
            response_ring,
            event_ring,
            names,
            received: 0,
            throttled: None,
            unsent_doorbells: 0,
            progress_at: now,
            lagging_since: None,
        })
    }

    /// Counts doorbells, even while the client is throttled: libqb spins on a full socket.
    pub(super) fn read_socket(&mut self) {
        match self
            .socket
            .as_mut()
            .map(|socket| socket.read(&mut [0; 1024]))
        {
            Some(Ok(count @ 1..)) => self.received += count,
            Some(Err(error)) if error.kind() == io::ErrorKind::WouldBlock => {}
            Some(_) | None => self.socket = None,
        }
    }

    fn announced(&self) -> usize {
        self.received.saturating_sub(HANDSHAKE_BYTES)
    }

    pub(super) fn has_requests(&self) -> bool {
        self.throttled.is_some() || self.announced() > 0
    }

    pub(super) fn is_closed(&self) -> bool {
        self.socket.is_none()
    }

    /// Whether it has so many unread events that senders to its group must wait.
    pub(super) fn is_lagging(&self) -> bool {
        self.lagging_since.is_some()
    }

    pub(super) fn take_requests(&mut self) -> io::Result<Requests> {
        if self.throttled.is_some() || self.announced() == 0 {
            return Ok(self.throttled.take().unwrap_or_default());
        }
        // The client has mapped the files. Unlink them, so that no crash leaves them behind.
        self.names = Names::default();
        let batch = self.request_ring.read(self.announced())?;
        self.received -= batch.count();
        Ok((batch, 0))
    }

    /// Keeps requests for later. The ring buffer then fills, and sends fail with `TRY_AGAIN`.
    pub(super) fn throttle(&mut self, requests: Requests) {
        self.throttled = Some(requests);
    }

    /// Writes events, and then responses: a client may expect a call's events when it returns.
    pub(super) fn flush(&mut self, now: Instant, pool: &mut Pool) -> io::Result<()> {
        let Some(socket) = &mut self.socket else {
            pool.discard(&mut self.events);
            (self.responses, self.unsent_doorbells, self.lagging_since) = Default::default();
            return Ok(());
        };
        let mut progress = self.events.drain_into(&mut self.event_ring)?;
        self.unsent_doorbells += progress;
        if self.unsent_doorbells > 0 {
            // If the client is gone, the next read shows it.
            let sent = socket
                .write(&vec![0; self.unsent_doorbells.min(SMALL_LIMIT)])
                .unwrap_or(0);
            self.unsent_doorbells -= sent;
            progress += sent;
        }
        if progress > 0 {
            self.progress_at = now;
        }
        self.lagging_since = pool
            .is_lagging(&self.events, self.is_lagging())
            .then(|| self.lagging_since.unwrap_or(now));
        if let Some(since) = self.lagging_since
            && now.since(since.max(self.progress_at)) >= STALL_MS
        {
            return Err(io::Error::other("it does not read its events"));
        }
        for response in self.responses.drain(..) {
            if !self.response_ring.write(&response)? {
                return Err(io::Error::other("it does not read its responses"));
            }
        }
        Ok(())
    }

    /// When this connection needs attention, even if no socket becomes readable.
    pub(super) fn next_timeout(&self, now: Instant) -> Option<Instant> {
        if self.throttled.is_none() && self.announced() > 0 {
            return Some(now);
        }
        let pause = (now.since(self.progress_at) / 4).clamp(1, POLL_MS_MAX);
        (self.events.bytes() > 0 || self.unsent_doorbells > 0).then(|| now.after(pause))
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.request_ring.close();
    }
}
