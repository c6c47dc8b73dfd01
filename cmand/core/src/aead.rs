// SPDX-License-Identifier: GPL-2.0-only
//! ChaCha20-Poly1305 (RFC 8439, section 2.8), from the ChaCha20 of one crate and the Poly1305 of
//! another.
//!
//! The `chacha20poly1305` crate selects an AVX2 Poly1305 that costs 1.5 µs per packet, and only
//! `RUSTFLAGS` can turn that off. The ChaCha20 of `cryptoxide` takes twice as long for a full
//! packet. This pair is fast at every size and with any compiler flags. The tests compare it with
//! `chacha20poly1305`, byte for byte.

use chacha20::ChaCha20;
use chacha20::cipher::KeyIvInit;
use chacha20::cipher::StreamCipher;
use cryptoxide::poly1305::Poly1305;
use cryptoxide::poly1305::Tag;

/// A key of the cipher.
pub(crate) type Key = [u8; 32];

/// Must never repeat under one key.
pub(crate) type Nonce = [u8; 12];

/// Encrypts `body` in place, and returns the tag that authenticates it and `associated`.
pub(crate) fn seal(key: &Key, nonce: &Nonce, associated: &[u8], body: &mut [u8]) -> [u8; 16] {
    let (mut cipher, mac) = start(key, nonce);
    cipher.apply_keystream(body);
    tag(mac, associated, body).0
}

/// Decrypts a ciphertext that is followed by its tag. `None` if it is not authentic.
pub(crate) fn open(key: &Key, nonce: &Nonce, associated: &[u8], sealed: &[u8]) -> Option<Vec<u8>> {
    let (ciphertext, claimed) = sealed.split_last_chunk()?;
    let (mut cipher, mac) = start(key, nonce);
    // `Tag` compares in constant time; an array does not.
    if tag(mac, associated, ciphertext) != Tag(*claimed) {
        return None;
    }
    let mut body = ciphertext.to_vec();
    cipher.apply_keystream(&mut body);
    Some(body)
}

/// Block 0 of the key stream provides the one-time key of the MAC; the body begins at block 1.
fn start(key: &Key, nonce: &Nonce) -> (ChaCha20, Poly1305) {
    let mut cipher = ChaCha20::new(key.into(), nonce.into());
    let mut block = [[0; 32]; 2];
    cipher.apply_keystream(block.as_flattened_mut());
    (cipher, Poly1305::new(&block[0]))
}

fn tag(mut mac: Poly1305, associated: &[u8], ciphertext: &[u8]) -> Tag {
    for part in [associated, ciphertext] {
        mac.update_mut(part);
        mac.update_mut(&[0; 16][..part.len().next_multiple_of(16) - part.len()]);
    }
    let lengths = [associated, ciphertext].map(|part| (part.len() as u64).to_le_bytes());
    mac.update_mut(lengths.as_flattened());
    mac.finalize()
}

#[cfg(test)]
mod tests {
    use chacha20poly1305::ChaCha20Poly1305;
    use chacha20poly1305::KeyInit;
    use chacha20poly1305::aead::Aead;
    use chacha20poly1305::aead::Payload;

    use super::*;
    use crate::seal::DATAGRAM_LIMIT;

    #[test]
    fn every_length_gives_the_bytes_of_an_independent_implementation() {
        for length in 0..=DATAGRAM_LIMIT {
            let bytes = |step: usize| move |at: usize| (at * step + length) as u8;
            let key: Key = std::array::from_fn(bytes(3));
            let nonce: Nonce = std::array::from_fn(bytes(5));
            let aad: &Vec<u8> = &(0..length % 67).map(bytes(7)).collect();
            let msg: &Vec<u8> = &(0..length).map(bytes(11)).collect();
            let reference = ChaCha20Poly1305::new(&key.into());
            let expected = reference.encrypt(&nonce.into(), Payload { msg, aad });

            let mut sealed = msg.clone();
            let tag = seal(&key, &nonce, aad, &mut sealed);
            sealed.extend(tag);
            assert_eq!(sealed, expected.unwrap(), "length {length}");
            assert_eq!(open(&key, &nonce, aad, &sealed).as_ref(), Some(msg));
        }
    }
}
