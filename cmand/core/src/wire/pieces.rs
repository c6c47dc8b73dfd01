// SPDX-License-Identifier: GPL-2.0-only
//! Cuts messages into bodies of packets and puts them together again.

use std::collections::VecDeque;

use super::Malformed;
use super::Reader;
use super::Writer;

/// Bytes before a piece.
pub(crate) const PREFIX: usize = 8;

/// Most pieces of a message: the largest group table and everything around it, in the smallest
/// packets.
const PIECES: u16 = 256;

/// The pieces of all unfinished messages of a sender. Older messages are dropped, and sent again.
/// A whole batch of the flush must fit, or reordering stalls the ballot and evicts the receiver.
const UNFINISHED: usize = 4 * PIECES as usize;

/// An unfinished message is dropped after this many later ones, long before its number is reused.
const AGE_LIMIT: i32 = 1 << 20;

/// The bodies that carry a message, each no longer than `room`.
///
/// # Panics
/// If the message is longer than the limits of its parts allow, or the room too small for any.
#[must_use]
pub fn pieces(number: u32, message: &[u8], room: usize) -> Vec<Vec<u8>> {
    let piece = room - PREFIX;
    let count = message.len().div_ceil(piece).max(1);
    let count = u16::try_from(count).expect("limits are far below 65536 pieces");
    assert!(count <= PIECES, "the limits of all parts fit the pieces");
    let parts = (0..count).map(|index| {
        let begin = usize::from(index) * piece;
        let part = &message[begin..message.len().min(begin + piece)];
        let mut out = Writer(Vec::with_capacity(PREFIX + part.len()));
        out.u32(number);
        out.u16(index);
        out.u16(count);
        out.raw(part);
        out.0
    });
    parts.collect()
}

/// Puts the pieces of one sender together.
#[derive(Debug, Default)]
pub struct Assembly {
    /// In the order in which their first pieces came: numbers wrap.
    unfinished: VecDeque<Unfinished>,
}

#[derive(Debug)]
struct Unfinished {
    number: u32,
    parts: Vec<Option<Vec<u8>>>,
    missing: usize,
}

impl Assembly {
    fn size(&self) -> usize {
        self.unfinished.iter().map(|it| it.parts.len()).sum()
    }

    /// Takes a body; gives a message when it is whole.
    ///
    /// # Errors
    /// [`Malformed`].
    pub fn take(&mut self, body: &[u8]) -> Result<Option<Vec<u8>>, Malformed> {
        let mut reader = Reader(body);
        let number = reader.u32()?;
        let index = usize::from(reader.u16()?);
        let count = reader.u16()?;
        let part = reader.0.to_vec();
        if count == 0 || count > PIECES || index >= usize::from(count) {
            return Err(Malformed);
        }
        let is_old = |it: &mut Unfinished| number.wrapping_sub(it.number).cast_signed() > AGE_LIMIT;
        while self.unfinished.pop_front_if(is_old).is_some() {}
        if count == 1 {
            return Ok(Some(part));
        }
        let known = self
            .unfinished
            .iter()
            .rposition(|other| other.number == number);
        let at = known.unwrap_or_else(|| {
            self.unfinished.push_back(Unfinished {
                number,
                parts: vec![None; usize::from(count)],
                missing: usize::from(count),
            });
            self.unfinished.len() - 1
        });
        let message = &mut self.unfinished[at];
        if message.parts.len() != usize::from(count) {
            return Err(Malformed);
        }
        if message.parts[index].replace(part).is_none() {
            message.missing -= 1;
        }
        if message.missing > 0 {
            while known.is_none() && self.size() > UNFINISHED {
                self.unfinished.pop_front();
            }
            return Ok(None);
        }
        let whole = self.unfinished.remove(at);
        let parts = whole.map(|message| message.parts).unwrap_or_default();
        Ok(Some(parts.into_iter().flatten().flatten().collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seal::BODY_LIMIT;
    use crate::seal::SMALLEST;

    const PIECE: usize = BODY_LIMIT - PREFIX;

    #[test]
    fn a_message_of_any_length_comes_back_in_any_order() {
        for length in [0, 1, PIECE, PIECE + 1, 10 * PIECE - 1] {
            let message: Vec<u8> = (0..length).map(|byte| (byte % 251) as u8).collect();
            let mut bodies = pieces(7, &message, BODY_LIMIT);
            assert!(bodies.iter().all(|body| body.len() <= BODY_LIMIT));
            bodies.reverse();
            let mut assembly = Assembly::default();
            let last = bodies.pop().unwrap();
            for body in &bodies {
                assert_eq!(assembly.take(body).unwrap(), None);
                assert_eq!(assembly.take(body).unwrap(), None);
            }
            assert_eq!(assembly.take(&last).unwrap(), Some(message));
            assert!(assembly.unfinished.is_empty());
        }
    }

    #[test]
    fn the_largest_message_fits_the_smallest_packets() {
        // An accepted view with a full group table and all nodes in it, twice.
        let message = vec![1; crate::wire::GROUPS_LIMIT + 4 * 64 * 32];
        let room = SMALLEST - crate::seal::HEADER - crate::seal::TAG;
        let bodies = pieces(1, &message, room);
        assert!(bodies.iter().all(|body| body.len() <= room));
    }

    #[test]
    fn a_batch_of_the_flush_survives_interleaving() {
        let batch = 1..=crate::order::last_fetched(1, u64::MAX) as u32;
        let batch = Vec::from_iter(batch.map(|number| pieces(number, &[0; PIECE], SMALLEST)));
        let mut assembly = Assembly::default();
        let bodies = (0..batch[0].len()).flat_map(|index| batch.iter().map(move |it| &it[index]));
        let whole = bodies.filter_map(|body| assembly.take(body).unwrap());
        assert_eq!(whole.count(), batch.len());
    }

    #[test]
    fn numbers_that_wrap_lose_no_message() {
        let mut assembly = Assembly::default();
        let abandoned = [u32::MAX - 4, u32::MAX - 3, u32::MAX - 2, u32::MAX - 1];
        for number in abandoned {
            let bodies = pieces(number, &[0; PIECE + 1], BODY_LIMIT);
            assert_eq!(assembly.take(&bodies[0]).unwrap(), None);
        }
        let message = vec![7; PIECE + 1];
        let bodies = pieces(0, &message, BODY_LIMIT);
        assert_eq!(assembly.take(&bodies[0]).unwrap(), None);
        assert_eq!(assembly.take(&bodies[1]).unwrap(), Some(message));
    }

    #[test]
    fn unfinished_messages_are_bounded_and_nonsense_is_refused() {
        let mut assembly = Assembly::default();
        for number in 0..1000 {
            let bodies = pieces(number, &[0; PIECE + 1], BODY_LIMIT);
            assembly.take(&bodies[0]).unwrap();
            assert!(assembly.size() <= UNFINISHED);
        }
        assembly.take(&pieces(1 << 21, &[], BODY_LIMIT)[0]).unwrap();
        assert_eq!(assembly.size(), 0);
        for (index, count) in [(0_u16, 0_u16), (1, 1), (0, PIECES + 1), (5, 2)] {
            let mut out = Writer::default();
            out.u32(1);
            out.u16(index);
            out.u16(count);
            assert_eq!(assembly.take(&out.0), Err(Malformed));
        }
    }
}
