// SPDX-License-Identifier: GPL-2.0-only
//! The asynchronous client: one connection that carries requests, replies and events.

use std::io;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::time::Duration;

use nix::sys::socket::SockFlag;
use nix::sys::socket::UnixAddr;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use super::CALL_TIMEOUT;
use super::CallError;
use super::ClientFrame;
use super::ServerFrame;
use super::connect_error;
use super::connect_preferred;
use super::is_late;
use super::stream_socket;
use crate::frame;
use crate::frame::Decoder;
use crate::listener::Socket;
use crate::stream;
use crate::stream::Incoming;
use crate::stream::Outgoing;

/// The kernel does not announce room in a listen queue to a socket that must not block.
const CONNECT_PAUSE: Duration = Duration::from_millis(1);

/// The sending half of a daemon's connection to another daemon.
#[derive(Debug)]
pub struct Sender {
    daemon: &'static str,
    stream: Outgoing,
    next_id: u64,
    /// Requests that go with the next write.
    queued: Vec<u8>,
}

/// The receiving half: replies and events in the order the daemon sent them.
#[derive(Debug)]
pub struct Receiver<R, E> {
    daemon: &'static str,
    stream: Incoming,
    decoder: Decoder,
    kind: std::marker::PhantomData<fn() -> (R, E)>,
}

/// Connects to a daemon's control socket.
///
/// # Errors
/// [`CallError::NotRunning`] or [`CallError::Permission`]; [`CallError::NoAnswer`] if the daemon's
/// listen queue stays full.
pub async fn connect<R, E>(
    daemon: &'static str,
    path: &Path,
) -> Result<(Sender, Receiver<R, E>), CallError> {
    let deadline = Instant::now() + CALL_TIMEOUT;
    let stream = loop {
        match connect_preferred(path, connect_now) {
            Ok(socket) => break socket,
            Err(source) if !is_late(&source) => return Err(connect_error(daemon, path, source)),
            Err(_) if Instant::now() < deadline => tokio::time::sleep(CONNECT_PAUSE).await,
            Err(_) => {
                return Err(CallError::NoAnswer {
                    daemon,
                    path: path.to_owned(),
                    limit: CALL_TIMEOUT,
                });
            }
        }
    };
    let (read, write) =
        stream::split(stream).map_err(|source| CallError::Broken { daemon, source })?;
    Ok((
        Sender {
            daemon,
            stream: write,
            next_id: 1,
            queued: Vec::new(),
        },
        Receiver {
            daemon,
            stream: read,
            decoder: Decoder::new(frame::REPLY_LIMIT),
            kind: std::marker::PhantomData,
        },
    ))
}

fn connect_now(path: &Path) -> io::Result<Socket> {
    let socket = stream_socket(SockFlag::SOCK_NONBLOCK)?;
    nix::sys::socket::connect(socket.as_raw_fd(), &UnixAddr::new(path)?)?;
    Socket::new(socket.into())
}

impl Sender {
    /// Sends a request and returns its id.
    ///
    /// # Errors
    /// [`CallError::Broken`], or [`CallError::Frame`] for a request over the limit.
    pub async fn send<Q: Serialize>(&mut self, request: &Q) -> Result<u64, CallError> {
        let id = self.queue(request)?;
        self.flush().await?;
        Ok(id)
    }

    /// Keeps a request for the next [`Self::flush`] or [`Self::send`], and returns its id. A
    /// real-time daemon takes the processor at each write, so a burst is best written at once.
    ///
    /// # Errors
    /// [`CallError::Frame`] for a request over the limit.
    pub fn queue<Q: Serialize>(&mut self, request: &Q) -> Result<u64, CallError> {
        let daemon = self.daemon;
        let id = self.next_id;
        self.next_id += 1;
        let bytes = frame::encode(&ClientFrame { id, request }, frame::REQUEST_LIMIT)
            .map_err(|source| CallError::Frame { daemon, source })?;
        self.queued.extend(bytes);
        Ok(id)
    }

    /// Writes all requests that are kept.
    ///
    /// # Errors
    /// [`CallError::Broken`].
    pub async fn flush(&mut self) -> Result<(), CallError> {
        let (daemon, bytes) = (self.daemon, std::mem::take(&mut self.queued));
        let sent = self.stream.write_all(&bytes).await;
        sent.map_err(|source| CallError::Broken { daemon, source })
    }
}

impl<R: DeserializeOwned, E: DeserializeOwned> Receiver<R, E> {
    /// The next reply or event. Safe to cancel: no bytes are lost.
    ///
    /// # Errors
    /// [`CallError::Broken`] also when the daemon closed the connection.
    pub async fn next(&mut self) -> Result<ServerFrame<R, E>, CallError> {
        let daemon = self.daemon;
        let mut buffer = [0; 16 * 1024];
        loop {
            let whole = self.decoder.take();
            if let Some(answer) = whole.map_err(|source| CallError::Frame { daemon, source })? {
                return Ok(answer);
            }
            let read = self.stream.read(&mut buffer).await;
            match read.map_err(|source| CallError::Broken { daemon, source })? {
                0 => {
                    let source = std::io::ErrorKind::UnexpectedEof.into();
                    return Err(CallError::Broken { daemon, source });
                }
                n => self.decoder.feed(&buffer[..n]),
            }
        }
    }
}
