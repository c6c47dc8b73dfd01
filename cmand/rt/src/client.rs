// SPDX-License-Identifier: GPL-2.0-only
//! The client's side of a control socket: requests with an id, replies with the
//! same id, and events without one in between.
//!
//! [`call`] is for tools: one call at a time, with a timeout.
//! `connect` is for daemons: replies and events arrive in one ordered
//! stream, because their order is what a group member relies on.

#[cfg(feature = "daemon")]
mod connection;

use std::io;
use std::io::Read;
use std::io::Write;
use std::os::fd::AsRawFd;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::path::PathBuf;
use std::time::Duration;
use std::time::Instant;

use nix::sys::socket::AddressFamily;
use nix::sys::socket::SockFlag;
use nix::sys::socket::SockType;
use nix::sys::socket::UnixAddr;
use nix::sys::socket::connect as connect_socket;
use nix::sys::socket::socket;
use serde::Deserialize;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::frame;
use crate::frame::Decoder;
use crate::frame::FrameError;
use crate::stand_in;

#[cfg(feature = "daemon")]
pub use connection::*;

/// How long a tool waits for one reply before it says that the daemon hangs, unless it is told
/// otherwise. Daemons that work answer in milliseconds; a person waits this long without wondering.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// A frame that a client sends.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ClientFrame<Q> {
    /// Chosen by the client; the reply carries it back.
    pub id: u64,
    /// The client's request.
    pub request: Q,
}

/// A [`ClientFrame`] with the field that [`call`] adds.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Envelope<Q> {
    pub(crate) id: u64,
    pub(crate) request: Q,
    /// The client keeps the connection open until the reply. If it is closed when the daemon gets
    /// to the request, the client has reported a failure, so the daemon discards the request.
    #[serde(default)]
    pub(crate) awaited: bool,
}

/// A frame that a daemon sends.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ServerFrame<R, E> {
    /// The answer to the request with this id.
    Reply {
        /// Id of the request.
        id: u64,
        /// The answer, or why the daemon refused the request.
        reply: Result<R, Refusal>,
    },
    /// Something that happened; only to clients that asked for events.
    Event(E),
}

/// A request was not accepted and changed nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct Refusal {
    /// Class of the refusal, for programs; `message` is for people.
    pub kind: RefusalKind,
    /// The error and its remedy, in one line.
    pub message: String,
}

impl Refusal {
    /// A refusal of this kind.
    pub fn new(kind: RefusalKind, message: impl Into<String>) -> Self {
        Self {
            kind,
            message: message.into(),
        }
    }
}

/// Classes of refusal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RefusalKind {
    /// The caller's user id may not do this.
    Permission,
    /// An argument is wrong.
    Invalid,
    /// The named node, group or lockspace does not exist.
    NotFound,
    /// Not possible in the present state; may be later.
    Busy,
}

/// Why a call had no answer.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// Nobody listens on the socket.
    #[error("{daemon} is not running ({path}: {source}); start it with `systemctl start {daemon}`")]
    NotRunning {
        /// Name of the daemon.
        daemon: &'static str,
        /// Path of the control socket that was tried.
        path: PathBuf,
        /// The system's reason.
        source: std::io::Error,
    },
    /// The socket is there and may not be used by this user.
    #[error("cannot connect to {daemon} ({path}): permission denied; run as root")]
    Permission {
        /// Name of the daemon.
        daemon: &'static str,
        /// Path of the control socket that was tried.
        path: PathBuf,
    },
    /// The daemon exists but does not answer. It discards the request unless it has begun to
    /// carry it out.
    #[error(
        "{daemon} does not answer ({path}, nothing within {} s); it may be stopped or hung: see \
         `systemctl status {daemon}`. It will not start the request later, but completes one \
         that it has begun",
        limit.as_secs()
    )]
    NoAnswer {
        /// Name of the daemon.
        daemon: &'static str,
        /// Path of the control socket that was tried.
        path: PathBuf,
        /// How long it was waited for.
        limit: Duration,
    },
    /// The connection broke.
    #[error(
        "lost the connection to {daemon}: {source}; it has exited or is restarting: see \
         `systemctl status {daemon}`"
    )]
    Broken {
        /// Name of the daemon.
        daemon: &'static str,
        /// The system's reason.
        source: std::io::Error,
    },
    /// The daemon sent something this client does not understand.
    #[error(
        "protocol error on the connection to {daemon}: {source}; the client and the daemon may be \
         from different releases"
    )]
    Frame {
        /// Name of the daemon.
        daemon: &'static str,
        /// The error in the frame.
        source: FrameError,
    },
    /// The daemon understood and refused.
    #[error(transparent)]
    Refused(#[from] Refusal),
}

fn connect_error(daemon: &'static str, path: &Path, source: std::io::Error) -> CallError {
    let path = path.to_owned();
    if source.kind() == std::io::ErrorKind::PermissionDenied {
        return CallError::Permission { daemon, path };
    }
    CallError::NotRunning {
        daemon,
        path,
        source,
    }
}

/// Asks one thing and waits so long for the answer; events on the way are skipped.
///
/// # Errors
/// Any [`CallError`]. After [`CallError::Broken`] the request may have been
/// carried out. Under `conclave-local`, a socket of the node's own cluster is refused.
pub fn call<Q, R, E>(
    daemon: &'static str,
    path: &Path,
    limit: Duration,
    request: &Q,
) -> Result<R, CallError>
where
    Q: Serialize,
    R: DeserializeOwned,
    E: DeserializeOwned,
{
    stand_in::protect(path)
        .map_err(|refused| Refusal::new(RefusalKind::Permission, refused.to_string()))?;
    let deadline = Instant::now() + limit;
    let late = || CallError::NoAnswer {
        daemon,
        path: path.to_owned(),
        limit,
    };
    let broken = |source: io::Error| {
        if is_late(&source) {
            return late();
        }
        CallError::Broken { daemon, source }
    };
    let unframed = |source| CallError::Frame { daemon, source };
    let connected = connect_preferred(path, |path| connect_in_time(path, limit));
    let connected = connected.map(Hangup).map_err(|source| {
        if is_late(&source) {
            return late();
        }
        connect_error(daemon, path, source)
    })?;
    let mut stream = &connected.0;
    let envelope = Envelope {
        id: 1,
        request,
        awaited: true,
    };
    let bytes = frame::encode(&envelope, frame::REQUEST_LIMIT).map_err(unframed)?;
    // A client that is refused is told before it has said anything, and then cannot.
    let sent = stream.write_all(&bytes);
    let mut decoder = Decoder::new(frame::REPLY_LIMIT);
    let mut buffer = [0; 16 * 1024];
    loop {
        while let Some(answer) = decoder.take::<ServerFrame<R, E>>().map_err(unframed)? {
            match answer {
                ServerFrame::Reply { id: 1, reply } => return Ok(reply?),
                // To nothing that was asked: the connection is refused, or ends.
                ServerFrame::Reply {
                    reply: Err(refusal),
                    ..
                } => return Err(refusal.into()),
                ServerFrame::Reply { .. } | ServerFrame::Event(_) => {}
            }
        }
        let left = deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Err(late());
        }
        stream.set_read_timeout(Some(left)).map_err(broken)?;
        match stream.read(&mut buffer) {
            Ok(0) => {
                let end = || io::ErrorKind::UnexpectedEof.into();
                return Err(broken(sent.err().unwrap_or_else(end)));
            }
            Ok(n) => decoder.feed(&buffer[..n]),
            // A read with a timeout fails when the process is stopped and continued.
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(broken(sent.err().unwrap_or(error))),
        }
    }
}

/// Ends the connection on drop, even if a child that another thread is starting has a copy of it.
struct Hangup(std::os::unix::net::UnixStream);

impl Drop for Hangup {
    fn drop(&mut self) {
        let _ = self.0.shutdown(std::net::Shutdown::Both);
    }
}

/// The twin of a daemon's public socket to which only privileged clients can connect, so that no
/// other user can fill its listen queue.
#[must_use]
pub fn privileged_path(public: &Path) -> PathBuf {
    public.with_added_extension("root")
}

/// Connects to the [`privileged_path`] if the daemon has one and this user may use it, and
/// otherwise to the public socket.
///
/// # Errors
/// Those of `connect`.
pub fn connect_preferred<T>(
    public: &Path,
    connect: impl Fn(&Path) -> io::Result<T>,
) -> io::Result<T> {
    match connect(&privileged_path(public)) {
        Err(error) if !is_late(&error) => connect(public),
        result => result,
    }
}

/// Whether the error is a socket timeout, or a full listen queue.
fn is_late(error: &io::Error) -> bool {
    let kinds = [io::ErrorKind::WouldBlock, io::ErrorKind::TimedOut];
    kinds.contains(&error.kind())
}

fn stream_socket(flags: SockFlag) -> nix::Result<OwnedFd> {
    let flags = flags | SockFlag::SOCK_CLOEXEC;
    socket(AddressFamily::Unix, SockType::Stream, flags, None)
}

/// Connects, or gives up: the queue of a daemon that is stopped fills, and then waits.
fn connect_in_time(path: &Path, limit: Duration) -> io::Result<std::os::unix::net::UnixStream> {
    let socket = stream_socket(SockFlag::empty())?;
    let stream = std::os::unix::net::UnixStream::from(socket);
    // Connecting counts as sending.
    stream.set_write_timeout(Some(limit))?;
    connect_socket(stream.as_raw_fd(), &UnixAddr::new(path)?)?;
    Ok(stream)
}
