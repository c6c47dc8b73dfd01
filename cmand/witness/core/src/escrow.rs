// SPDX-License-Identifier: GPL-2.0-only
//! How nodes keep an enrolment's key without a second secret file.
//!
//! The configuration has the key, encrypted under a *wrapping key* that is derived from the cluster
//! key and the enrolment's id. A key rotation appends the wrapping key to the new cluster key:
//!
//! ```text
//! new key | "conclave-witness" | id (16 bytes, big-endian) | wrapping key (32 bytes)
//! ```
//!
//! So a rotation changes neither the configuration nor the witness. A later enrolment has a
//! different id, and its wrapping key cannot be derived from a retired cluster key.

use chacha20poly1305::ChaCha20Poly1305;
use chacha20poly1305::KeyInit;
use chacha20poly1305::aead::Aead;
use hkdf::Hkdf;
use sha2::Sha256;

use crate::EnrolmentId;
use crate::Key;

/// An encrypted [`Key`] and its tag.
pub type SealedKey = [u8; 48];

/// A wrapping key encrypts only one value.
const NONCE: [u8; 12] = [0; 12];

fn label(id: EnrolmentId) -> Vec<u8> {
    [*b"conclave-witness", id.0.to_be_bytes()].concat()
}

fn wrapping_key(cluster_key: &[u8], id: EnrolmentId) -> [u8; 32] {
    if let Some((rest, carried)) = cluster_key.split_last_chunk()
        && rest.ends_with(&label(id))
    {
        return *carried;
    }
    let mut key = [0; 32];
    let derived = Hkdf::<Sha256>::new(None, cluster_key).expand(&label(id), &mut key);
    derived.expect("HKDF can produce 32 bytes");
    key
}

fn cipher(cluster_key: &[u8], id: EnrolmentId) -> ChaCha20Poly1305 {
    ChaCha20Poly1305::new(&wrapping_key(cluster_key, id).into())
}

/// Encrypts an enrolment's key for the configuration.
#[must_use]
pub fn seal(cluster_key: &[u8], id: EnrolmentId, key: &Key) -> SealedKey {
    let sealed = cipher(cluster_key, id).encrypt(&NONCE.into(), &key.0[..]);
    let sealed = sealed.ok().and_then(|sealed| sealed.try_into().ok());
    sealed.expect("a key and a tag have 48 bytes")
}

/// Decrypts it. `None` if it was sealed for another cluster key or id, or was modified.
#[must_use]
pub fn open(cluster_key: &[u8], id: EnrolmentId, sealed: &SealedKey) -> Option<Key> {
    let key = cipher(cluster_key, id).decrypt(&NONCE.into(), &sealed[..]);
    key.ok()?.try_into().ok().map(Key)
}

/// Extends a new cluster key so that it opens what the old one opens for this enrolment.
pub fn carry_over(old: &[u8], id: EnrolmentId, new: &mut Vec<u8>) {
    let wrapping = wrapping_key(old, id);
    if wrapping_key(new, id) != wrapping {
        new.extend(label(id));
        new.extend(wrapping);
    }
}
