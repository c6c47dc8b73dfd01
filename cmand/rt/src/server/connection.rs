// SPDX-License-Identifier: GPL-2.0-only
//! One task that accepts, and per client one that reads and one that writes.

use std::io;
use std::io::IoSlice;
use std::io::Write;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Duration;

use nix::poll::PollFd;
use nix::poll::PollFlags;
use nix::poll::PollTimeout;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::sync::Semaphore;
use tokio::sync::mpsc;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::BinaryDecoder;
use super::ClientId;
use super::Clients;
use super::FRAME_TIMEOUT;
use super::Framing;
use super::Input;
use super::OTHERS_REQUEST_LIMIT;
use super::Peer;
use super::Posted;
use super::admission::Admission;
use super::budget::NoRoom;
use super::budget::Parcel;
use super::budget::Place;
use super::locked;
use crate::client::Envelope;
use crate::client::Refusal;
use crate::client::RefusalKind;
use crate::client::ServerFrame;
use crate::events;
use crate::frame;
use crate::frame::Decoder;
use crate::listener::Socket;
use crate::log;
use crate::stream;
use crate::stream::Incoming;
use crate::stream::Outgoing;

/// How long a client that was disconnected may take to read what is left for it.
const LINGER: Duration = Duration::from_secs(1);

/// Frames that are written at once, if so many wait.
const TOGETHER: usize = 32;

/// Bytes in one read. A privileged client that fills the small buffer gets the large one, which
/// holds several of the largest group messages.
const READ_SMALL: usize = 16 * 1024;
const READ_LARGE: usize = 128 * 1024;

/// After each reply a client that is not privileged waits so long for its next request to be read,
/// and its place is taken for as long after it has gone: however many connect and ask, a daemon
/// with real-time threads leaves the processor to others.
const OTHERS_PAUSE: Duration = Duration::from_millis(20);

/// Such a client also waits between two parts of a request, or it could wake the daemon for each
/// byte.
const PART_PAUSE: Duration = Duration::from_millis(5);

/// The queue of frames to be written to one client. Dropping it disconnects the client once the
/// queue is written.
#[derive(Debug)]
pub(super) struct Outbox {
    pub(super) framing: Framing,
    queue: mpsc::UnboundedSender<Parcel>,
    writing: JoinHandle<()>,
    socket: Arc<Socket>,
    peer: Peer,
    place: Arc<Place>,
    /// Dropped with the outbox, which ends the reader, and soon the writer.
    _open: watch::Sender<()>,
}

impl Outbox {
    pub(super) fn peer(&self) -> Peer {
        self.peer
    }

    pub(super) fn push(&self, bytes: Vec<u8>) -> Result<(), NoRoom> {
        let parcel = self
            .place
            .wrap(bytes)
            .inspect_err(|_| self.writing.abort())?;
        // A closed queue: the connection broke, and the reader tells.
        let _ = self.queue.send(parcel);
        Ok(())
    }

    /// Whether the client has closed its end, even if the reader has not come to that yet.
    pub(super) fn has_hung_up(&self) -> bool {
        let mut socket = [PollFd::new(self.socket.as_fd(), PollFlags::empty())];
        nix::poll::poll(&mut socket, PollTimeout::ZERO).is_ok_and(|ready| ready > 0)
    }

    /// Whether a write past the queue is allowed, and would overtake nothing.
    pub(super) fn may_bypass(&self) -> bool {
        self.place.is_privileged() && self.place.is_written()
    }

    /// Writes past the queue; returns how many bytes the socket took.
    pub(super) fn write_now(&self, bytes: &[u8]) -> usize {
        // The writer meets the same error, and the reader reports it.
        (&*self.socket).write(bytes).unwrap_or(0)
    }

    pub(super) async fn drain(self) {
        let Self { queue, writing, .. } = self;
        drop(queue);
        let _ = writing.await;
    }
}

/// Writes what is queued, and for [`LINGER`] after the client was disconnected.
struct Writer {
    stream: Outgoing,
    queue: mpsc::UnboundedReceiver<Parcel>,
    /// Gets a permit for each frame that is written.
    written: Arc<Semaphore>,
    /// For as long as anything may wait here.
    place: Arc<Place>,
}

impl Writer {
    async fn run(mut self, mut closed: watch::Receiver<()>) {
        let end = async {
            // The sender is never used, only dropped.
            let _ = closed.changed().await;
            tokio::time::sleep(LINGER).await;
        };
        let write = async {
            let mut parcels = Vec::new();
            while self.queue.recv_many(&mut parcels, TOGETHER).await > 0 {
                let parts = parcels.iter().map(Parcel::bytes).map(IoSlice::new);
                let mut parts: Vec<_> = parts.collect();
                if self.stream.write_parts(&mut parts).await.is_err() {
                    return;
                }
                if !self.place.is_privileged() {
                    tokio::time::sleep(OTHERS_PAUSE).await;
                }
                self.written.add_permits(parcels.len());
                parcels.clear();
            }
        };
        tokio::select! {
            () = write => {}
            () = end => {}
        }
    }
}

pub(super) async fn accept<Q: DeserializeOwned + Send + 'static>(
    mut admission: Admission,
    clients: Clients,
    inputs: mpsc::Sender<Posted<Q>>,
    binary: BinaryDecoder<Q>,
) {
    for client in (1..).map(ClientId) {
        let (socket, place) = admission.next().await;
        if let Err(error) = start(client, socket, place, &clients, &inputs, binary)
            && log::is_due("accepting a client", "")
        {
            tracing::warn!(%error, "cannot accept a client");
        }
    }
}

/// Starts a client's reader and writer.
fn start<Q: DeserializeOwned + Send + 'static>(
    client: ClientId,
    socket: Socket,
    place: Arc<Place>,
    clients: &Clients,
    inputs: &mpsc::Sender<Posted<Q>>,
    binary: BinaryDecoder<Q>,
) -> io::Result<()> {
    let peer = socket.peer();
    let (read_half, write_half) = stream::split(socket)?;
    let (queue, queued) = mpsc::unbounded_channel();
    let (open, closed) = watch::channel(());
    // The initial permit is for the first request; each frame that is written makes room for
    // another.
    let written = Arc::new(Semaphore::new(1));
    let socket = write_half.socket();
    let writer = Writer {
        stream: write_half,
        queue: queued,
        written: Arc::clone(&written),
        place: Arc::clone(&place),
    };
    let outbox = Outbox {
        framing: Framing::Json,
        queue,
        writing: tokio::spawn(writer.run(closed.clone())),
        socket,
        peer,
        place: Arc::clone(&place),
        _open: open,
    };
    locked(clients).insert(client, outbox);
    let reader = Reader {
        client,
        peer,
        stream: read_half,
        clients: clients.clone(),
        inputs: inputs.clone(),
        binary,
        written: (!place.is_privileged()).then_some(written),
        place,
    };
    tokio::spawn(reader.run(closed));
    Ok(())
}

fn refuse(outbox: &Outbox, id: u64, refusal: Refusal) {
    let reply = Err(refusal);
    let frame = ServerFrame::<(), ()>::Reply { id, reply };
    if let Ok(bytes) = frame::encode(&frame, frame::REPLY_LIMIT) {
        // A full queue ends the connection, which is what comes next anyway.
        let _ = outbox.push(bytes);
    }
}

/// The content of a client's frame.
enum Asked<Q> {
    Daemon(Q),
    /// Answered here, without the daemon's loop.
    Events(events::Query),
    Invalid(serde_json::Error),
}

/// A request with its id, which is there also when the request is not understood.
fn read<Q: DeserializeOwned>(
    body: &[u8],
    binary: BinaryDecoder<Q>,
) -> serde_json::Result<Envelope<Asked<Q>>> {
    let envelope = |id, request, awaited| Envelope {
        id,
        request,
        awaited,
    };
    if let Some(request) = binary(body) {
        return Ok(envelope(0, Asked::Daemon(request), false));
    }
    if let Ok(known) = serde_json::from_slice::<Envelope<Q>>(body) {
        return Ok(envelope(
            known.id,
            Asked::Daemon(known.request),
            known.awaited,
        ));
    }
    let other = serde_json::from_slice::<Envelope<serde_json::Value>>(body)?;
    let request = match events::Query::deserialize(&other.request) {
        Ok(query) => Asked::Events(query),
        Err(_) => serde_json::from_value(other.request).map_or_else(Asked::Invalid, Asked::Daemon),
    };
    Ok(envelope(other.id, request, other.awaited))
}

/// Reads one client until it is gone or has to go.
struct Reader<Q> {
    client: ClientId,
    peer: Peer,
    stream: Incoming,
    clients: Clients,
    inputs: mpsc::Sender<Posted<Q>>,
    binary: BinaryDecoder<Q>,
    /// One permit for each request that may be taken; none for a privileged client,
    /// whose requests are taken as they come.
    written: Option<Arc<Semaphore>>,
    /// For as long as anything may wait here.
    place: Arc<Place>,
}

impl<Q: DeserializeOwned> Reader<Q> {
    async fn run(mut self, mut closed: watch::Receiver<()>) {
        let client = self.client;
        tokio::select! {
            // The sender is never used, only dropped.
            _ = closed.changed() => {}
            end = self.read() => if let Err(reason) = end {
                let Peer { uid, pid } = self.peer;
                if log::is_due("client disconnected", uid) {
                    tracing::warn!(%client, uid, pid, reason, "disconnecting a client");
                }
                self.refuse(0, RefusalKind::Invalid, reason);
            }
        }
        locked(&self.clients).remove(&client);
        let (input, awaited) = (Input::Gone { client }, false);
        // Fails only when the daemon is ending.
        let _ = self.inputs.send(Posted { input, awaited }).await;
        if !self.place.is_privileged() {
            tokio::time::sleep(OTHERS_PAUSE).await;
        }
    }

    fn refuse(&self, id: u64, kind: RefusalKind, message: String) {
        if let Some(outbox) = locked(&self.clients).get(&self.client) {
            refuse(outbox, id, Refusal::new(kind, message));
        }
    }

    /// `Ok` when the client closed the connection between two frames.
    async fn read(&mut self) -> Result<(), String> {
        let limit = match self.written {
            None => frame::REQUEST_LIMIT,
            Some(_) => OTHERS_REQUEST_LIMIT,
        };
        let mut decoder = Decoder::new(limit);
        let mut buffer = vec![0; READ_SMALL];
        let binary = self.binary;
        let parse = |body: &[u8]| read(body, binary);
        let mut begun = None;
        loop {
            while let Some(asked) = decoder.take_by(parse).map_err(|error| error.to_string())? {
                begun = None;
                if !self.pass_on(asked).await {
                    return Ok(());
                }
            }
            if decoder.is_partial() && !self.place.is_privileged() {
                tokio::time::sleep(PART_PAUSE).await;
            }
            let deadline = decoder
                .is_partial()
                .then(|| *begun.get_or_insert_with(|| tokio::time::Instant::now() + FRAME_TIMEOUT));
            let read = self.stream.read(&mut buffer);
            let read = match deadline {
                None => read.await,
                Some(deadline) => tokio::time::timeout_at(deadline, read)
                    .await
                    .map_err(|_| "timed out in the middle of a frame".to_owned())?,
            };
            match read.map_err(|error| error.to_string())? {
                0 if decoder.is_partial() => {
                    return Err("connection closed in the middle of a frame".to_owned());
                }
                0 => return Ok(()),
                length => {
                    decoder.feed(&buffer[..length]);
                    if length == buffer.len() && self.place.is_privileged() {
                        buffer.resize(READ_LARGE, 0);
                    }
                }
            }
        }
    }

    /// A request this daemon does not know is refused and the client stays. `false` when
    /// the daemon is ending.
    async fn pass_on(&self, asked: Envelope<Asked<Q>>) -> bool {
        let Envelope {
            id,
            request,
            awaited,
        } = asked;
        if let Some(written) = &self.written {
            match written.acquire().await {
                Ok(permit) => permit.forget(),
                // Never closed; without permits nobody waits for replies.
                Err(_) => return false,
            }
        }
        match request {
            Asked::Events(query) => {
                let reply = Ok(events::page(query.events));
                let reply = ServerFrame::<_, ()>::Reply { id, reply };
                let bytes = frame::encode(&reply, frame::REPLY_LIMIT).expect("a page is small");
                super::queue(&mut locked(&self.clients), self.client, bytes);
                true
            }
            Asked::Daemon(request) => {
                let (client, peer) = (self.client, self.peer);
                let input = Input::Request {
                    client,
                    peer,
                    id,
                    request,
                };
                self.inputs.send(Posted { input, awaited }).await.is_ok()
            }
            Asked::Invalid(error) => {
                let message = format!("invalid request: {error}");
                self.refuse(id, RefusalKind::Invalid, message);
                true
            }
        }
    }
}
