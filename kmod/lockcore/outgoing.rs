// SPDX-License-Identifier: GPL-2.0-only
//! The outgoing stream of a connection whose peer is proven: packets are compressed, if both ends
//! have announced that, and sealed.
//!
//! `incoming.rs` makes it at the end of the greeting, and reads what it writes.

use super::secure::{Cipher, Sealer};
use super::wire::compress::Compressor;

/// Turns packets into the bytes of one connection.
pub struct Outgoing<C> {
    pub(super) compressor: Option<Compressor>,
    pub(super) sealer: Sealer<C>,
}

impl<C: Cipher> Outgoing<C> {
    /// The room that [`Outgoing::write`] needs for so many bytes of packets.
    pub const fn room_for(packets: usize) -> usize {
        Sealer::<C>::sealed_len(packets)
    }

    /// Writes the records for whole packets to the beginning of `out`, and returns their length.
    /// `packets` are overwritten. `None`: nothing may be sent on this connection any more.
    #[must_use]
    pub fn write(&mut self, packets: &mut [u8], out: &mut [u8]) -> Option<usize> {
        let plain = match &mut self.compressor {
            Some(compressor) => compressor.compress(packets)?,
            None => packets.len(),
        };
        let len = Sealer::<C>::sealed_len(plain);
        let (plain, out) = (packets.get(..plain)?, out.get_mut(..len)?);
        self.sealer.seal(plain, out).then_some(len)
    }
}
