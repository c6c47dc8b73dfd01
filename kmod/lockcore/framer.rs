// SPDX-License-Identifier: GPL-2.0-only
//! Cuts the byte stream of one socket into packets.
//!
//! The socket's reader fills [`Framer::space`] and says how much it filled; then it takes packets
//! out until there is none. A stream in which a packet has an impossible length is not one of
//! packets: the connection must be given up.

use super::wire::compress::Decompressor;
use super::wire::header::{packet_length, Malformed};
use super::wire::PACKET_MAX;
use crate::platform::{KVec, Result, GFP_MAY_WAIT};

/// Bytes of a reader's buffer: room for the largest packet behind what is left of another.
pub(super) const BUFFER_LEN: usize = 4 * PACKET_MAX;

/// The unread part of a byte stream.
pub(super) struct Buffer {
    bytes: KVec<u8>,
    /// Where the unread part begins.
    start: usize,
    /// Where it ends.
    end: usize,
}

impl Buffer {
    /// With room for so many bytes.
    pub(super) fn new(len: usize) -> Result<Self> {
        Ok(Self {
            bytes: KVec::from_elem(0, len, GFP_MAY_WAIT)?,
            start: 0,
            end: 0,
        })
    }

    /// Where the next bytes of the stream go.
    pub(super) fn space(&mut self) -> &mut [u8] {
        if self.start > 0 {
            self.bytes.copy_within(self.start..self.end, 0);
            self.end -= self.start;
            self.start = 0;
        }
        self.bytes.get_mut(self.end..).unwrap_or(&mut [])
    }

    /// The first `count` bytes of the last [`Buffer::space`] were filled.
    pub(super) fn filled(&mut self, count: usize) {
        self.end = self.end.saturating_add(count).min(self.bytes.len());
    }

    /// Fills the beginning of the space with these, as far as they fit.
    pub(super) fn begin_with(&mut self, bytes: &[u8]) {
        let count = bytes.len();
        if let Some(place) = self.space().get_mut(..count) {
            place.copy_from_slice(bytes);
            self.filled(count);
        }
    }

    /// The bytes that were received and not yet consumed.
    pub(super) fn unread(&self) -> &[u8] {
        self.bytes.get(self.start..self.end).unwrap_or(&[])
    }

    /// Consumes the first `count` bytes of it, and returns them.
    pub(super) fn take(&mut self, count: usize) -> &[u8] {
        let start = self.start;
        self.start = start.saturating_add(count).min(self.end);
        self.bytes.get(start..self.start).unwrap_or(&[])
    }
}

/// Length of the first packet of a stream that is not compressed, if it is there as a whole.
fn whole_length(stream: &[u8]) -> Result<Option<usize>, Malformed> {
    let length = packet_length(stream).transpose()?;
    Ok(length.filter(|length| *length <= stream.len()))
}

/// Cuts packets out of a byte stream.
pub struct Framer {
    buffer: Buffer,
    /// Is there if the packets come compressed.
    decompressor: Option<Decompressor>,
}

impl Framer {
    /// Creates the framer for a new connection.
    pub fn new() -> Result<Self> {
        Ok(Self {
            buffer: Buffer::new(BUFFER_LEN)?,
            decompressor: None,
        })
    }

    /// The same for a connection whose packets are compressed.
    pub fn compressed() -> Result<Self> {
        Ok(Self {
            decompressor: Some(Decompressor::new()?),
            ..Self::new()?
        })
    }

    /// Where the next bytes of the stream go; never empty once [`Framer::next_packet`] found no
    /// whole packet.
    pub fn space(&mut self) -> &mut [u8] {
        self.buffer.space()
    }

    /// The first `count` bytes of the last [`Framer::space`] were filled.
    pub fn filled(&mut self, count: usize) {
        self.buffer.filled(count);
    }

    /// The first bytes of the stream came elsewhere.
    pub(super) fn begin_with(&mut self, bytes: &[u8]) {
        self.buffer.begin_with(bytes);
    }

    /// Whether there is a whole packet.
    pub(super) fn has_packet(&self) -> Result<bool, Malformed> {
        Ok(match &self.decompressor {
            Some(decompressor) => decompressor.measure(self.buffer.unread())?.is_some(),
            None => whole_length(self.buffer.unread())?.is_some(),
        })
    }

    /// Takes the first packet out, if it is there as a whole.
    pub fn next_packet(&mut self) -> Result<Option<&[u8]>, Malformed> {
        let Self {
            buffer,
            decompressor,
        } = self;
        let Some(decompressor) = decompressor else {
            return Ok(whole_length(buffer.unread())?.map(|length| buffer.take(length)));
        };
        let Some(extent) = decompressor.measure(buffer.unread())? else {
            return Ok(None);
        };
        let packet = decompressor.restore(buffer.take(extent.compressed), extent);
        packet.map(Some).ok_or(Malformed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lockcore::members::NodeId;
    use crate::lockcore::wire::header::{Command, Header};

    fn packet(length: usize, fill: u8) -> Vec<u8> {
        let mut packet = Header::new(Command::Message, 1, NodeId(1), length)
            .encode()
            .to_vec();
        packet.resize(length, fill);
        packet
    }

    /// Feeds `stream` in pieces of `size`, and collects the packets.
    fn cut(stream: &[u8], size: usize) -> Vec<Vec<u8>> {
        let mut framer = Framer::new().unwrap();
        let mut packets = Vec::new();
        let mut rest = stream;
        while !rest.is_empty() {
            let space = framer.space();
            let count = size.min(rest.len()).min(space.len());
            assert!(count > 0, "no room");
            space[..count].copy_from_slice(&rest[..count]);
            framer.filled(count);
            rest = &rest[count..];
            while let Some(packet) = framer.next_packet().unwrap() {
                packets.push(packet.to_vec());
            }
        }
        packets
    }

    #[test]
    fn packets_come_out_as_they_went_in_whatever_the_pieces() {
        let packets: Vec<Vec<u8>> = [16, 4096, 17, 88, 4096, 4095, 4096, 4096, 112, 16]
            .into_iter()
            .enumerate()
            .map(|(n, length)| packet(length, n as u8))
            .collect();
        let stream = packets.concat();
        for size in [1, 2, 15, 16, 17, 100, 1000, 4095, 4096, 5000, 100_000] {
            assert_eq!(cut(&stream, size), packets, "pieces of {size}");
        }
    }

    #[test]
    fn impossible_lengths_end_the_stream() {
        for length in [0_u16, 15, 4097, u16::MAX] {
            let mut framer = Framer::new().unwrap();
            framer.space()[12..14].copy_from_slice(&length.to_le_bytes());
            framer.filled(14);
            assert_eq!(framer.next_packet(), Err(Malformed));
        }
    }
}
