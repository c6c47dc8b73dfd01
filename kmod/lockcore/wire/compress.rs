// SPDX-License-Identifier: GPL-2.0-only
//! Header compression: a packet is sent as its difference from the one before it on the connection.
//!
//! This is an extension of the protocol, for sealed connections whose ends have both announced it
//! (`secure.rs`). The *head* of a packet is its first [`HEAD_LEN`] bytes: the envelope and the
//! fields of a lock message. It has 28 words of four bytes, and about five of them change from one
//! message to the next. Before the first packet the head is all zeroes.
//!
//! | Field of a compressed packet | Bytes |
//! |---|---|
//! | a bit for each word of the head that is sent; bit 0 is clear | 4 |
//! | these words, in order | 4 each |
//! | the bytes of the packet behind the last whole word of its head | |
//!
//! Word 0 is the version, which is always 3.2. The bits take its place, so no packet grows. Names
//! and value blocks of lock messages lie behind the head and are sent as they are: the length of a
//! record says nothing of what is in them.

use super::header::{packet_length, Malformed, Version};
use super::message::MESSAGE_LEN;
use super::options::OPTIONS_LEN;
use super::{bytes_at, put, u32_at, PACKET_MAX};
use crate::platform::{KVec, Result, GFP_MAY_WAIT};

/// Bytes of a packet that are compared with the one before.
const HEAD_LEN: usize = OPTIONS_LEN + MESSAGE_LEN;

/// Bytes of a word.
const WORD: usize = 4;

/// The word of a header that holds the length of the packet.
const LENGTH_WORD: usize = 3;

/// The first word of every packet.
const VERSION: [u8; WORD] = Version::V3_2.to_raw().to_le_bytes();

const _: () = assert!(HEAD_LEN / WORD < u32::BITS as usize);

/// Whole words in the head of a packet of this length.
fn head_words(length: usize) -> usize {
    length.min(HEAD_LEN) / WORD
}

/// Compresses what is sent on one connection.
pub struct Compressor {
    /// The head as the other end has it.
    head: [u8; HEAD_LEN],
}

impl Default for Compressor {
    fn default() -> Self {
        let head = [0; HEAD_LEN];
        Self { head }
    }
}

impl Compressor {
    /// Compresses whole packets where they are, and returns how many bytes are left of them.
    /// `None`: these are no packets of version 3.2, and the connection must be given up.
    pub fn compress(&mut self, packets: &mut [u8]) -> Option<usize> {
        let (mut read, mut written) = (0, 0);
        while read < packets.len() {
            let length = packet_length(packets.get(read..)?)?.ok()?;
            let packet = packets.get(read..read + length)?;
            let mut difference = [0; HEAD_LEN];
            let len = self.difference(packet, &mut difference)?;
            let tail = read + head_words(length) * WORD..read + length;
            put(packets, written, difference.get(..len)?);
            packets.copy_within(tail.clone(), written + len);
            written += len + tail.len();
            read += length;
        }
        Some(written)
    }

    /// Writes the bits and the changed words of a packet to `out`, and returns their length.
    fn difference(&mut self, packet: &[u8], out: &mut [u8; HEAD_LEN]) -> Option<usize> {
        if !packet.starts_with(&VERSION) {
            return None;
        }
        let (mut changed, mut len) = (0_u32, WORD);
        for index in 1..head_words(packet.len()) {
            let word: [u8; WORD] = bytes_at(packet, index * WORD)?;
            if bytes_at(&self.head, index * WORD) != Some(word) {
                changed |= 1 << index;
                put(out, len, &word);
                len += WORD;
            }
        }
        put(out, 0, &changed.to_le_bytes());
        put(&mut self.head, 0, packet.get(..HEAD_LEN).unwrap_or(packet));
        Some(len)
    }
}

/// Restores the packets that come on one connection.
pub struct Decompressor {
    /// The last packet, on top of what is left of those before it.
    packet: KVec<u8>,
}

/// The sizes of a compressed packet that is there as a whole, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct Extent {
    /// As it is in the stream.
    pub compressed: usize,
    restored: usize,
}

impl Decompressor {
    /// For a connection on which no packet has come yet.
    pub fn new() -> Result<Self> {
        let mut packet = KVec::from_elem(0, PACKET_MAX, GFP_MAY_WAIT)?;
        put(&mut packet, 0, &VERSION);
        Ok(Self { packet })
    }

    /// Measures the packet at the beginning of `stream`; `None`: more of it has to come.
    pub fn measure(&self, stream: &[u8]) -> Result<Option<Extent>, Malformed> {
        let Some(changed) = u32_at(stream, 0) else {
            return Ok(None);
        };
        let Some(restored) = self.length(changed, stream).transpose()? else {
            return Ok(None);
        };
        let words = head_words(restored);
        if changed & 1 != 0 || changed >> words != 0 {
            return Err(Malformed);
        }
        let compressed = WORD + changed.count_ones() as usize * WORD + restored - words * WORD;
        Ok((compressed <= stream.len()).then_some(Extent {
            compressed,
            restored,
        }))
    }

    /// The length of the next packet: it is among the changed words, or that of the last one.
    fn length(&self, changed: u32, stream: &[u8]) -> Option<Result<usize, Malformed>> {
        if changed & 1 << LENGTH_WORD == 0 {
            return packet_length(&self.packet);
        }
        let before = (changed & !(u32::MAX << LENGTH_WORD)).count_ones() as usize;
        let word: [u8; WORD] = bytes_at(stream, WORD + before * WORD)?;
        let mut header = [0; (LENGTH_WORD + 1) * WORD];
        put(&mut header, LENGTH_WORD * WORD, &word);
        packet_length(&header)
    }

    /// Restores the packet at the beginning of `stream`, which was measured last.
    pub fn restore(&mut self, stream: &[u8], extent: Extent) -> Option<&[u8]> {
        let mut changed = u32_at(stream, 0)?;
        let mut rest = stream.get(WORD..extent.compressed)?;
        while changed != 0 {
            let (word, behind) = rest.split_first_chunk::<WORD>()?;
            let at = changed.trailing_zeros() as usize * WORD;
            put(&mut self.packet, at, word);
            changed &= changed - 1;
            rest = behind;
        }
        put(&mut self.packet, head_words(extent.restored) * WORD, rest);
        self.packet.get(..extent.restored)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lockcore::members::NodeId;
    use crate::lockcore::wire::header::{ack, Command, Header};
    use crate::lockcore::wire::message::{Message, MessageKind};
    use crate::lockcore::wire::options;

    fn compressed(packets: &[Vec<u8>]) -> Vec<u8> {
        let mut bytes = packets.concat();
        let len = Compressor::default().compress(&mut bytes).unwrap();
        bytes.truncate(len);
        bytes
    }

    fn restored(mut stream: &[u8]) -> Result<Vec<Vec<u8>>, Malformed> {
        let (mut decompressor, mut packets) = (Decompressor::new().unwrap(), Vec::new());
        while let Some(extent) = decompressor.measure(stream)? {
            packets.push(decompressor.restore(stream, extent).unwrap().to_vec());
            stream = &stream[extent.compressed..];
        }
        Ok(packets)
    }

    fn request(seq: u32, name: &[u8]) -> Vec<u8> {
        let message = Message {
            pid: seq,
            extra: name,
            ..Message::new(MessageKind::Request)
        };
        let inner = message.encode(9, NodeId(1)).parts().concat();
        let envelope = options::encode(NodeId(1), seq, Command::Message, inner.len());
        [&envelope[..], &inner].concat()
    }

    #[test]
    fn golden_bytes() {
        let acks = [5, 5, 6].map(|seq| ack(NodeId(2), seq).to_vec());
        let expected = [
            &[0x0e, 0, 0, 0, 5, 0, 0, 0, 2, 0, 0, 0, 16, 0, 4, 0][..],
            &[0, 0, 0, 0],
            &[0x02, 0, 0, 0, 6, 0, 0, 0],
        ];
        assert_eq!(compressed(&acks), expected.concat());
        assert_eq!(restored(&expected.concat()).unwrap(), acks);
    }

    #[test]
    fn a_message_costs_its_changed_words_and_its_name_whatever_that_is() {
        let first = compressed(&[request(1, b"door")]).len();
        for name in [b"door", b"gate"] {
            let both = compressed(&[request(1, b"door"), request(2, name)]);
            assert_eq!(both.len() - first, 3 * WORD + name.len());
        }
    }

    #[test]
    fn packets_of_every_length_come_back_and_none_grows() {
        // Short ones leave bytes in the middle of a word, which longer ones are compared with.
        let lengths = (16..=HEAD_LEN + 5).flat_map(|length| [length, HEAD_LEN, PACKET_MAX]);
        let packet = |(n, length): (usize, usize)| {
            let header = Header::new(Command::Rcom, n as u32, NodeId(1), length);
            let mut packet = header.encode().to_vec();
            packet.resize(length, u8::from(n % 3 == 0));
            packet
        };
        let packets: Vec<Vec<u8>> = lengths.enumerate().map(packet).collect();
        assert_eq!(restored(&compressed(&packets)).unwrap(), packets);
        let mut all_new = packet((3, HEAD_LEN));
        assert_eq!(Compressor::default().compress(&mut all_new), Some(HEAD_LEN));
    }

    #[test]
    fn a_packet_is_restored_only_when_all_of_it_is_there() {
        let stream = compressed(&[request(1, b"door")]);
        for len in 0..stream.len() {
            assert_eq!(restored(&stream[..len]), Ok(Vec::new()), "{len}");
        }
    }

    #[test]
    fn impossible_bits_and_lengths_end_the_stream() {
        for (changed, length) in [
            (0b0000_u32, 16_u32),
            (0b1000, 15),
            (0b1000, 4097),
            (0b1_1000, 16),
            (0b1000 | 1 << 28, 4096),
            (0b1001, 16),
        ] {
            let stream = [changed, length, length, 0].map(u32::to_le_bytes).concat();
            assert_eq!(restored(&stream), Err(Malformed), "{changed:b} {length}");
        }
    }

    #[test]
    fn only_whole_packets_of_our_version_are_compressed() {
        let packet = request(1, b"door");
        let mut other = packet.clone();
        other[0] = 1;
        for mut bytes in [other, packet[..100].to_vec(), packet[..10].to_vec()] {
            assert_eq!(Compressor::default().compress(&mut bytes), None);
        }
    }
}
