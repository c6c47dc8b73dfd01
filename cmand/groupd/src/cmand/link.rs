// SPDX-License-Identifier: GPL-2.0-only
//! A non-blocking socket to cmand, and the membership in one group through it.

use std::io;
use std::io::Read;
use std::io::Write;
use std::os::unix::net::UnixStream;
use std::path::Path;

use anyhow::Result;
use anyhow::bail;
use cluster_rt::client::ClientFrame;
use cluster_rt::frame;
use cmand_client::Event;
use cmand_client::NodeId;
use cmand_client::Refusal;
use cmand_client::Request;
use cmand_client::Session;
use rustix::net;

/// The id of join requests, which cmand refuses until the previous groupd's failure is agreed.
const JOIN_ID: u64 = 1;
const OTHER_ID: u64 = 2;

/// Holds the core's whole send window, as far as `net.core.wmem_max` allows.
const BUFFER_BYTES: usize = 256 * 1024;

#[derive(Debug)]
pub(crate) struct Link {
    socket: UnixStream,
    input: Vec<u8>,
    decoder: frame::Decoder,
    output: Vec<u8>,
    session: Session,
}

impl Link {
    /// Subscribes, and asks for the configuration. `answers` is a promise to answer pings.
    pub(crate) fn connect(
        path: &Path,
        node: NodeId,
        group: &str,
        answers: bool,
    ) -> io::Result<Self> {
        let (family, flags) = (net::AddressFamily::UNIX, net::SocketFlags::NONBLOCK);
        let socket = net::socket_with(family, net::SocketType::STREAM, flags, None)?;
        net::sockopt::set_socket_send_buffer_size(&socket, BUFFER_BYTES)?;
        let connect = |path: &Path| Ok(net::connect(&socket, &net::SocketAddrUnix::new(path)?)?);
        cluster_rt::client::connect_preferred(path, connect)?;
        let mut link = Self {
            socket: socket.into(),
            input: vec![0; BUFFER_BYTES],
            decoder: frame::Decoder::new(frame::REPLY_LIMIT),
            output: Vec::new(),
            session: Session::new(node, group),
        };
        let subscribe = Session::subscribe(group, answers);
        for request in [Request::Binary, subscribe, Request::Config] {
            link.ask(request);
        }
        Ok(link)
    }

    pub(crate) fn socket(&self) -> &UnixStream {
        &self.socket
    }

    pub(crate) fn ask(&mut self, request: Request) {
        self.queue(OTHER_ID, request);
    }

    fn queue(&mut self, id: u64, request: Request) {
        let bytes = frame::encode(&ClientFrame { id, request }, frame::REQUEST_LIMIT);
        self.output
            .extend(bytes.expect("groupd's requests are short"));
    }

    /// Joins the group, if that is due.
    pub(crate) fn join(&mut self) {
        if let Some(request) = self.session.join_stateless() {
            self.queue(JOIN_ID, request);
        }
    }

    /// Leaves the group, and returns whether that is complete.
    pub(crate) fn leave(&mut self) -> bool {
        if let Some(request) = self.session.leave() {
            self.ask(request);
        }
        !self.session.is_leaving()
    }

    pub(crate) fn handle_event(&mut self, event: &Event) {
        if let Some(answer) = self.session.handle_event(event) {
            self.ask(answer);
        }
    }

    /// Sends the core's frames and all queued requests. Returns false if some must wait.
    pub(crate) fn flush(&mut self, frames: &[u8]) -> bool {
        if self.session.is_joined() {
            self.output.extend_from_slice(frames);
        }
        if !self.output.is_empty() {
            // If cmand is gone, the next read shows it.
            let written = self.socket.write(&self.output).unwrap_or(0);
            self.output.drain(..written);
        }
        self.output.is_empty()
    }

    /// Reads once from the socket, which must be readable.
    pub(crate) fn read(&mut self) -> Result<()> {
        match self.socket.read(&mut self.input)? {
            0 => bail!("cmand closed the connection"),
            length => self.decoder.feed(&self.input[..length]),
        }
        Ok(())
    }

    pub(crate) fn take_body(&mut self) -> Result<Option<&[u8]>> {
        Ok(self.decoder.take_body()?)
    }

    pub(crate) fn handle_refusal(&mut self, id: u64, refusal: &Refusal) -> Result<()> {
        if id == JOIN_ID {
            self.session.reset();
        } else if !self.session.has_ended() {
            bail!("cmand refused a request: {refusal}");
        }
        Ok(())
    }
}
