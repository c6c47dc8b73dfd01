// SPDX-License-Identifier: GPL-2.0-only
//! The daemon's side of a control socket.
//!
//! Everything clients do arrives as one ordered stream of [`Input`]s; replies
//! and events go out without waiting, in order, through a bounded queue per
//! client. A client that does not read is disconnected when its queue is full,
//! one that stops in the middle of a frame after [`FRAME_TIMEOUT`], one that
//! sends garbage at once: each with a reason in the log and, where it can still
//! be told, a [`Refusal`].
//!
//! The daemon decides which client may make which request; the kernel vouches for [`Peer`]. The
//! memory that a daemon keeps for clients is bounded in total and by class (`budget`). A client
//! that is not privileged has one request under way: its next one is read a little after the reply
//! to the last is written. [`crate::listener`] protects the daemon from such a client's socket.

mod admission;
mod budget;
mod connection;

pub use budget::CLIENT_LIMIT;
pub use budget::OTHERS_BYTES_LIMIT;
pub use budget::OTHERS_LIMIT;
pub use budget::OUTBOX_LIMIT;
pub use budget::PRIVILEGED_LIMIT;
pub use budget::USER_LIMIT;

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::Path;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::Mutex;
use std::sync::MutexGuard;
use std::sync::PoisonError;
use std::time::Duration;

use nix::fcntl::Flock;
use nix::fcntl::FlockArg;
use nix::sys::socket::SockType;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::client::Refusal;
use crate::client::RefusalKind;
use crate::client::ServerFrame;
use crate::client::privileged_path;
use crate::files;
use crate::frame;
use crate::listener;
use crate::listener::Acceptor;
use crate::log;

use admission::Admission;
use budget::Budget;
use connection::Outbox;

/// A frame that has begun must have ended after this time.
pub const FRAME_TIMEOUT: Duration = Duration::from_secs(5);

/// Most bytes of JSON in one frame of a client that is not privileged: what it
/// may ask is short.
pub const OTHERS_REQUEST_LIMIT: usize = 4096;

/// Inputs waiting for the daemon; readers pause when it is full.
const INBOX_LIMIT: usize = 256;

/// How long the last replies may take when the daemon ends.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// One connection; never used twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientId(pub u64);

impl std::fmt::Display for ClientId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

/// The user and process at the other end, as reported by the kernel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Peer {
    /// User id the process had when it connected.
    pub uid: u32,
    /// Process id; 0 if the kernel did not tell.
    pub pid: i32,
}

impl Peer {
    /// Whether it may change things: root, or the user the daemon runs as.
    #[must_use]
    pub fn is_privileged(&self) -> bool {
        self.uid == 0 || self.uid == nix::unistd::geteuid().as_raw()
    }

    /// Passes privileged peers and refuses others.
    ///
    /// # Errors
    /// [`RefusalKind::Permission`].
    pub fn require_privileged(&self) -> Result<(), Refusal> {
        if self.is_privileged() {
            return Ok(());
        }
        let message = format!("permission denied for user {}; run as root", self.uid);
        Err(Refusal::new(RefusalKind::Permission, message))
    }
}

/// An event from a client.
#[derive(Debug)]
pub enum Input<Q> {
    /// A request that must be answered with [`Server::reply`]; only privileged clients do without
    /// where the protocol says so.
    Request {
        /// Connection the request came on; the reply goes there.
        client: ClientId,
        /// The client's user and process.
        peer: Peer,
        /// Number the client gave the request; the reply must carry it.
        id: u64,
        /// The client's request.
        request: Q,
    },
    /// A client is gone, for whatever reason; it sent its requests before.
    Gone {
        /// Connection that has ended.
        client: ClientId,
    },
}

/// The socket could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// Another instance holds it.
    #[error("{path} is in use: another instance is running")]
    Running {
        /// Path of the control socket.
        path: PathBuf,
    },
    /// The system refused.
    #[error("cannot open the control socket {path}: {source}")]
    System {
        /// The file at fault.
        path: PathBuf,
        /// The system's reason.
        source: io::Error,
    },
}

/// The encoding that a client has chosen for those events that have two.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Framing {
    /// JSON, the default.
    Json,
    /// The daemon's binary frames.
    Binary,
}

/// Decodes the body of a binary request. `None`: the body must be JSON.
pub type BinaryDecoder<Q> = fn(&[u8]) -> Option<Q>;

type Clients = Arc<Mutex<BTreeMap<ClientId, Outbox>>>;

fn locked(clients: &Clients) -> MutexGuard<'_, BTreeMap<ClientId, Outbox>> {
    // A panic between two operations on the map leaves it whole.
    clients.lock().unwrap_or_else(PoisonError::into_inner)
}

/// An input on its way to the daemon's loop.
#[derive(Debug)]
struct Posted<Q> {
    input: Input<Q>,
    /// See [`crate::client::Envelope::awaited`].
    awaited: bool,
}

/// A listening control socket with its clients. `Q` is what they ask.
#[derive(Debug)]
pub struct Server<Q> {
    path: PathBuf,
    #[cfg(test)]
    budget: Budget,
    clients: Clients,
    inbox: mpsc::Receiver<Posted<Q>>,
    accepting: JoinHandle<()>,
    /// Serves the public socket, if there is one.
    acceptor: Option<Acceptor>,
    /// Held while this instance lives; the file stays, the lock does not.
    _instance: Flock<File>,
}

impl<Q: DeserializeOwned + Send + 'static> Server<Q> {
    /// Opens the socket, for everybody to connect to, and its twin at the [`privileged_path`].
    /// Requests are judged by [`Peer`]. A socket file left by a dead instance is replaced.
    ///
    /// # Errors
    /// [`BindError`].
    pub fn bind(path: &Path) -> Result<Self, BindError> {
        Self::bind_with(path, |_| None)
    }

    /// Like [`Self::bind`], for a daemon that also accepts binary requests. Their id is 0.
    ///
    /// # Errors
    /// [`BindError`].
    pub fn bind_with(path: &Path, binary: BinaryDecoder<Q>) -> Result<Self, BindError> {
        Self::open(path, binary, true)
    }

    /// Opens a socket to which only privileged clients can connect.
    ///
    /// # Errors
    /// [`BindError`].
    pub fn bind_private(path: &Path) -> Result<Self, BindError> {
        Self::open(path, |_| None, false)
    }

    fn open(path: &Path, binary: BinaryDecoder<Q>, is_public: bool) -> Result<Self, BindError> {
        let system = |source| BindError::System {
            path: path.to_owned(),
            source,
        };
        if let Some(directory) = path.parent() {
            files::make_directory(directory, files::PUBLIC_DIRECTORY).map_err(system)?;
        }
        let instance = instance_lock(path)?;
        let bind = |mode| listener::bind(path, SockType::Stream, mode).map_err(system);
        let (private, public) = if is_public {
            let private = listener::bind_privileged(path, SockType::Stream);
            (private, Some(bind(listener::PUBLIC)?))
        } else {
            (Some(bind(files::PRIVATE_FILE)?), None)
        };
        let clients = Clients::default();
        let (inputs, inbox) = mpsc::channel(INBOX_LIMIT);
        let budget = Budget::default();
        let (admission, acceptor) =
            Admission::start(private, public, budget.clone()).map_err(system)?;
        let accept = connection::accept(admission, clients.clone(), inputs, binary);
        let accepting = tokio::spawn(accept);
        Ok(Self {
            path: path.to_owned(),
            #[cfg(test)]
            budget,
            clients,
            inbox,
            accepting,
            acceptor,
            _instance: instance,
        })
    }

    /// The next thing a client did. Safe to cancel.
    pub async fn next(&mut self) -> Input<Q> {
        while let Some(posted) = self.inbox.recv().await {
            if !self.is_abandoned(&posted) {
                return posted.input;
            }
        }
        // The accepting task holds a sender for as long as this server lives.
        std::future::pending().await
    }

    /// The next thing a client did, if there is one already.
    pub fn try_next(&mut self) -> Option<Input<Q>> {
        loop {
            let posted = self.inbox.try_recv().ok()?;
            if !self.is_abandoned(&posted) {
                return Some(posted.input);
            }
        }
    }

    fn is_abandoned(&self, posted: &Posted<Q>) -> bool {
        match posted.input {
            Input::Request { client, .. } => posted.awaited && !self.is_connected(client),
            Input::Gone { .. } => false,
        }
    }
}

impl<Q> Server<Q> {
    /// Answers a request. A client that is gone meanwhile gets nothing.
    pub fn reply<R: Serialize>(&self, client: ClientId, id: u64, reply: Result<R, Refusal>) {
        send(
            &self.clients,
            client,
            &ServerFrame::<R, ()>::Reply { id, reply },
        );
    }

    /// Tells a client what happened.
    pub fn event<E: Serialize>(&self, client: ClientId, event: E) {
        send(&self.clients, client, &ServerFrame::<(), E>::Event(event));
    }

    /// A handle with which another thread can answer requests.
    #[must_use]
    pub fn replier(&self) -> Replier {
        Replier(self.clients.clone())
    }

    /// Records the encoding that a client has asked for.
    pub fn set_framing(&self, client: ClientId, framing: Framing) {
        if let Some(outbox) = locked(&self.clients).get_mut(&client) {
            outbox.framing = framing;
        }
    }

    /// Sends whole frames, which `encode` makes in the client's encoding.
    pub fn frames(&self, client: ClientId, encode: impl FnOnce(Framing) -> Vec<u8>) {
        let mut clients = locked(&self.clients);
        if let Some(bytes) = clients.get(&client).map(|outbox| encode(outbox.framing)) {
            queue(&mut clients, client, bytes);
        }
    }

    /// A way to clients for another thread.
    #[must_use]
    pub fn bypass(&self) -> Bypass {
        Bypass(self.clients.clone())
    }

    /// Whether a client can still receive a reply.
    #[must_use]
    pub fn is_connected(&self, client: ClientId) -> bool {
        let clients = locked(&self.clients);
        clients.get(&client).is_some_and(|it| !it.has_hung_up())
    }

    /// Disconnects a client; [`Input::Gone`] follows.
    pub fn close(&self, client: ClientId) {
        locked(&self.clients).remove(&client);
    }

    /// Ends: no new clients, and a second at most for what is still queued.
    pub async fn shutdown(self) {
        self.accepting.abort();
        drop(self.acceptor);
        // Best effort: the next instance replaces a file that stays.
        let _ = std::fs::remove_file(privileged_path(&self.path));
        let _ = std::fs::remove_file(&self.path);
        let outboxes = std::mem::take(&mut *locked(&self.clients));
        let drained = async {
            for outbox in outboxes.into_values() {
                outbox.drain().await;
            }
        };
        let _ = tokio::time::timeout(DRAIN_TIMEOUT, drained).await;
    }
}

/// Answers requests from another thread, which also does the encoding.
#[derive(Debug, Clone)]
pub struct Replier(Clients);

impl Replier {
    /// Like [`Server::reply`]. Nothing is encoded for a client that is gone.
    pub fn reply<R: Serialize>(&self, client: ClientId, id: u64, reply: Result<R, Refusal>) {
        if locked(&self.0).contains_key(&client) {
            send(&self.0, client, &ServerFrame::<R, ()>::Reply { id, reply });
        }
    }
}

fn send<R: Serialize, E: Serialize>(clients: &Clients, client: ClientId, what: &ServerFrame<R, E>) {
    let bytes = match frame::encode(what, frame::REPLY_LIMIT) {
        Ok(bytes) => bytes,
        Err(error) => {
            tracing::error!(
                %client,
                %error,
                "cannot encode a message; disconnecting the client"
            );
            locked(clients).remove(&client);
            return;
        }
    };
    queue(&mut locked(clients), client, bytes);
}

/// Queues bytes for a client, or disconnects it if there is no room for them.
fn queue(clients: &mut BTreeMap<ClientId, Outbox>, client: ClientId, bytes: Vec<u8>) {
    if let Some(outbox) = clients.get(&client)
        && let Err(reason) = outbox.push(bytes)
    {
        let Peer { uid, pid } = outbox.peer();
        if log::is_due("client disconnected", uid) {
            tracing::warn!(%client, uid, pid, %reason, "disconnecting a client");
        }
        clients.remove(&client);
    }
}

/// Lets another thread write events to privileged clients without waking the server's thread.
#[derive(Debug)]
pub struct Bypass(Clients);

impl Bypass {
    /// Sends all the frames that `encode` makes, or none: `false` if it declines, the client is
    /// gone or has older frames waiting, or the server is busy. Use [`Server::frames`] then.
    #[must_use]
    pub fn frames(
        &self,
        client: ClientId,
        encode: impl FnOnce(Framing) -> Option<Vec<u8>>,
    ) -> bool {
        let Ok(mut clients) = self.0.try_lock() else {
            return false;
        };
        let Some(outbox) = clients.get(&client).filter(|outbox| outbox.may_bypass()) else {
            return false;
        };
        let Some(mut bytes) = encode(outbox.framing) else {
            return false;
        };
        let written = outbox.write_now(&bytes);
        if (1..bytes.len()).contains(&written) {
            queue(&mut clients, client, bytes.split_off(written));
        }
        written > 0
    }
}

/// A file lock beside the socket: unlike the socket file it cannot be stale.
fn instance_lock(path: &Path) -> Result<Flock<File>, BindError> {
    let lock = path.with_extension("lock");
    let file = files::open_lock(&lock).map_err(|source| BindError::System {
        path: lock.clone(),
        source,
    })?;
    Flock::lock(file, FlockArg::LockExclusiveNonblock).map_err(|(_, errno)| {
        if errno == nix::errno::Errno::EWOULDBLOCK {
            let path = path.to_owned();
            return BindError::Running { path };
        }
        BindError::System {
            path: lock,
            source: errno.into(),
        }
    })
}

#[cfg(test)]
mod tests;
