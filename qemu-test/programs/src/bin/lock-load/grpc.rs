// SPDX-License-Identifier: GPL-2.0-only
//! Just enough gRPC for etcd: one call at a time, with small messages, on one HTTP/2 connection.
//!
//! etcd's JSON gateway would make etcd look slower than it is, and a gRPC library would add dozens
//! of crates to every build of the workspace. The frames are those of RFC 9113.

use std::io::BufReader;
use std::io::Read;
use std::io::Write;
use std::net::TcpStream;

use anyhow::Context;
use anyhow::Result;
use anyhow::bail;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;

const ACK: u8 = 1;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

/// More bytes than a run receives, so the window is opened only once.
const WINDOW: u32 = 1 << 30;

/// A connection to a server.
pub(crate) struct Channel {
    socket: BufReader<TcpStream>,
    next_stream: u32,
}

impl Channel {
    pub(crate) fn connect(address: &str) -> Result<Self> {
        let mut socket = TcpStream::connect(address).context("cannot connect to etcd")?;
        socket.set_nodelay(true)?;
        socket.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")?;
        socket.write_all(&frame(SETTINGS, 0, 0, &[]))?;
        socket.write_all(&frame(WINDOW_UPDATE, 0, 0, &WINDOW.to_be_bytes()))?;
        Ok(Self {
            socket: BufReader::new(socket),
            next_stream: 1,
        })
    }

    /// Sends a request and returns the response, both encoded as protocol buffers.
    pub(crate) fn call(&mut self, method: &str, request: &[u8]) -> Result<Vec<u8>> {
        let stream = self.next_stream;
        self.next_stream += 2;
        let message = [&[0][..], &(request.len() as u32).to_be_bytes(), request].concat();
        let mut frames = frame(HEADERS, END_HEADERS, stream, &headers(method));
        frames.extend(frame(DATA, END_STREAM, stream, &message));
        self.socket.get_mut().write_all(&frames)?;
        let mut response = Vec::new();
        loop {
            let mut head = [0; 9];
            self.socket.read_exact(&mut head)?;
            let [high, middle, low, kind, flags, ..] = head;
            let mut payload = vec![0; u32::from_be_bytes([0, high, middle, low]) as usize];
            self.socket.read_exact(&mut payload)?;
            match kind {
                DATA => response.extend(payload),
                HEADERS if flags & END_STREAM != 0 => break,
                SETTINGS | PING if flags & ACK == 0 => {
                    let echo = if kind == PING { &payload[..] } else { &[] };
                    self.socket
                        .get_mut()
                        .write_all(&frame(kind, ACK, 0, echo))?;
                }
                GOAWAY => bail!("{method}: the server closed the connection"),
                _ => {}
            }
        }
        // A failed call has a status in its trailers, and no message.
        let message = response.get(5..).map(<[u8]>::to_vec);
        message.with_context(|| format!("{method} failed; see the server's log"))
    }
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = (payload.len() as u32).to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// Literal header fields without indexing (RFC 7541).
fn headers(method: &str) -> Vec<u8> {
    let fields = [
        (":method", "POST"),
        (":scheme", "http"),
        (":authority", "localhost"),
        (":path", method),
        ("content-type", "application/grpc"),
    ];
    let string = |text: &str| [&[text.len() as u8], text.as_bytes()].concat();
    let fields = fields.map(|(name, value)| [vec![0], string(name), string(value)].concat());
    fields.concat()
}

/// Encodes an integer field.
pub(crate) fn integer(field: u8, mut value: u64) -> Vec<u8> {
    let mut encoded = vec![field << 3];
    while value >= 0x80 {
        encoded.push(value as u8 | 0x80);
        value >>= 7;
    }
    encoded.push(value as u8);
    encoded
}

/// Encodes a field of fewer than 128 bytes.
pub(crate) fn bytes(field: u8, value: &[u8]) -> Vec<u8> {
    [&[field << 3 | 2, value.len() as u8], value].concat()
}

/// Finds a field: its integer value or length, and its bytes. A field that is zero is absent.
pub(crate) fn find(mut message: &[u8], field: u64) -> Option<(u64, &[u8])> {
    loop {
        let (tag, value) = (varint(&mut message)?, varint(&mut message)?);
        let length = if tag & 7 == 2 { value as usize } else { 0 };
        let content = message.split_off(..length)?;
        if tag >> 3 == field {
            return Some((value, content));
        }
    }
}

fn varint(input: &mut &[u8]) -> Option<u64> {
    let last = input.iter().position(|byte| *byte < 0x80)?;
    let digits = input.split_off(..=last)?.iter();
    Some(digits.rfold(0, |value, byte| value << 7 | u64::from(byte & 0x7f)))
}
