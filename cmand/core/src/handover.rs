// SPDX-License-Identifier: GPL-2.0-only
//! Hands a new key to the members so that it stays secret from who has the old one and only
//! listens, now or later to a recording: that is most often why a key is changed.
//!
//! The wire between members is sealed with the old key, so the new one is sealed once more. Each
//! member makes a pair of keys for this one time and tells the public half (X25519); who hands over
//! does the same. A *wrap* of 32 random bytes goes to each member under what only the two can
//! compute, and the new key goes to all under that wrap. Nothing here is kept.
//!
//! This does not stop somebody who has the old key and can *change* packets between the members in
//! that moment, since only the old key says whose a public half is.

use hkdf::Hkdf;
use sha2::Sha256;
use x25519_dalek::X25519_BASEPOINT_BYTES;
use x25519_dalek::x25519;

use crate::NodeId;
use crate::aead;

/// Random bytes of which nobody hears; for one handover.
pub type Private = [u8; 32];

/// The public half that belongs to the private bytes.
pub type Public = [u8; 32];

/// A new key on its way to all members.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Parcel {
    /// The public half of who hands over.
    from: Public,
    /// The wrap for each member.
    wraps: Vec<(NodeId, Vec<u8>)>,
    /// The new key under the wrap.
    key: Vec<u8>,
}

/// The public half of what somebody keeps to itself.
#[must_use]
pub fn public(private: &Private) -> Public {
    x25519(*private, X25519_BASEPOINT_BYTES)
}

/// Seals a key for all members. `private` and `wrap` are random, and for this once.
#[must_use]
pub fn pack(key: &[u8], private: &Private, wrap: &[u8; 32], to: &[(NodeId, Public)]) -> Parcel {
    let from = public(private);
    let wraps = to.iter().map(|(node, other)| {
        let shared = shared(private, other, (&from, other), *node);
        (*node, seal(&shared, wrap))
    });
    Parcel {
        from,
        wraps: wraps.collect(),
        key: seal(wrap, key),
    }
}

impl Parcel {
    /// The key, for a member that kept the private half of what it told. None: it is not for this
    /// member, or not what was sent.
    #[must_use]
    pub fn open(&self, me: NodeId, private: &Private) -> Option<Vec<u8>> {
        let (_, wrap) = self.wraps.iter().find(|(node, _)| *node == me)?;
        let own = public(private);
        let shared = shared(private, &self.from, (&self.from, &own), me);
        let wrap = open(&shared, wrap)?;
        open(wrap.first_chunk()?, &self.key)
    }
}

/// The secret that only the two parties can compute, bound to both halves and to the recipient.
fn shared(private: &Private, other: &Public, halves: (&Public, &Public), to: NodeId) -> [u8; 32] {
    let secret = x25519(*private, *other);
    let extracted = Hkdf::<Sha256>::new(Some(b"conclave key handover 1"), &secret);
    let info = [&halves.0[..], &halves.1[..], &to.0.to_le_bytes()].concat();
    let mut key = [0; 32];
    extracted
        .expand(&info, &mut key)
        .expect("32 bytes are within what HKDF can give");
    key
}

/// Each key seals one thing, so the nonce is always the same.
fn seal(key: &[u8; 32], plain: &[u8]) -> Vec<u8> {
    let mut sealed = plain.to_vec();
    let tag = aead::seal(key, &aead::Nonce::default(), &[], &mut sealed);
    sealed.extend(tag);
    sealed
}

fn open(key: &[u8; 32], sealed: &[u8]) -> Option<Vec<u8>> {
    aead::open(key, &aead::Nonce::default(), &[], sealed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_member_gets_the_key_and_nobody_else_does() {
        let privates = [(NodeId(1), [1; 32]), (NodeId(2), [2; 32])];
        let publics = privates.map(|(node, private)| (node, public(&private)));
        let key = vec![9; 4096];
        let parcel = pack(&key, &[3; 32], &[4; 32], &publics);
        for (node, private) in privates {
            assert_eq!(parcel.open(node, &private), Some(key.clone()));
        }
        // Another member's half, a node that is none, and a parcel that was changed.
        assert_eq!(parcel.open(NodeId(1), &[2; 32]), None);
        assert_eq!(parcel.open(NodeId(3), &[3; 32]), None);
        let mut changed = parcel.clone();
        changed.key[7] ^= 1;
        assert_eq!(changed.open(NodeId(1), &[1; 32]), None);
        let mut other = parcel;
        other.from = public(&[5; 32]);
        assert_eq!(other.open(NodeId(1), &[1; 32]), None);
    }
}
