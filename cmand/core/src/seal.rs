// SPDX-License-Identifier: GPL-2.0-only
//! Packets: who sent them, that nobody changed them, and that each comes once.
//!
//! ```text
//! offset size  field (little-endian)
//!      0    3  "CMN"
//!      3    1  version, 2
//!      4    4  sender's node id
//!      8    4  receiver's node id
//!     12    4  first bytes of SHA-256 of the cluster's name
//!     16    8  sender's incarnation
//!     24    8  counter of the sender's packets, from 1
//!     32    n  sealed body
//!   32+n   16  tag
//! ```
//! Sealed by ChaCha20-Poly1305. The key is HKDF-SHA256 of the cluster's secret
//! with the sender's node id and incarnation, so the counter may be the nonce:
//! it never repeats under one key. The header, the cluster's name and the link are
//! authenticated with the body: what was sent on one link opens on no other, so that nobody can
//! make a link that is dead look alive. Another version is dropped, never guessed at.
//!
//! Counters from 2^63 on are those of *last words*: packets without a body, sealed while an
//! incarnation lasts and sent by others when its daemon has ended. There is one for each receiver
//! and link, and both are in its counter: the receiver in the lower half, the link above. So here,
//! too, no two packets have the same counter.

pub use cmand_view::Fingerprint;
use hkdf::Hkdf;
use sha2::Digest;
use sha2::Sha256;

use crate::Incarnation;
use crate::NodeId;
use crate::aead;
use crate::endpoint::Endpoint;
use crate::endpoint::LinkId;
use crate::endpoint::Origin;

/// Bytes before the sealed body.
pub const HEADER: usize = 32;

/// Bytes of the authentication tag behind the sealed body.
pub const TAG: usize = 16;

/// Bytes of a key of the lock wire.
pub const WIRE_KEY: usize = 32;

/// Longest datagram: fits an Ethernet frame with IPv6 and some tunnel around it.
pub const DATAGRAM_LIMIT: usize = 1400;

/// Every heartbeat fits it, with 64 nodes and without padding, and it fits every link: IPv4 asks
/// for packets of 576 bytes.
pub(crate) const SMALLEST: usize = 512;

/// Longest body of one packet.
pub const BODY_LIMIT: usize = DATAGRAM_LIMIT - HEADER - TAG;

const MAGIC: [u8; 4] = *b"CMN\x02";

/// The first counter of last words.
const LAST_WORDS: u64 = 1 << 63;

/// Packets of one sender that may overtake each other and are still accepted.
/// The counter also counts packets to others, so this is generous.
const WINDOW: u64 = 1024;

/// Why a packet is dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Drop {
    /// Too short or too long to be one.
    Length,
    /// Not this protocol, or another version of it.
    Version,
    /// The packet is from a cluster with another name.
    ForeignCluster,
    /// From a node that is not configured, or from this one.
    UnknownNode,
    /// Addressed to another node than this one.
    NotForUs,
    /// Another key, or changed on the way.
    Unauthenticated,
    /// Received before, or much too late.
    Replayed,
    /// Not from the node's configured address.
    WrongAddress,
    /// From an incarnation that has ended.
    Retired,
    /// From a second incarnation beside the one that is known.
    Rival,
    /// Authentic, but its content makes no sense to this version.
    Malformed,
    /// From an address or for a node that is not configured, and too many of these.
    Unlisted,
    /// From a node whose configuration differs.
    OtherConfig,
}

impl Drop {
    /// All reasons, for tables of counters.
    pub const ALL: [Self; 13] = [
        Self::Length,
        Self::Version,
        Self::ForeignCluster,
        Self::UnknownNode,
        Self::NotForUs,
        Self::Unauthenticated,
        Self::Replayed,
        Self::WrongAddress,
        Self::Retired,
        Self::Rival,
        Self::Malformed,
        Self::Unlisted,
        Self::OtherConfig,
    ];

    /// Name under which these packets are counted, for the status.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Length => "dropped_length",
            Self::Version => "dropped_version",
            Self::ForeignCluster => "dropped_foreign_cluster",
            Self::UnknownNode => "dropped_unknown_node",
            Self::NotForUs => "dropped_not_for_us",
            Self::Unauthenticated => "dropped_unauthenticated",
            Self::Replayed => "dropped_replayed",
            Self::WrongAddress => "dropped_wrong_address",
            Self::Retired => "dropped_retired_life",
            Self::Rival => "dropped_second_life",
            Self::Malformed => "dropped_malformed",
            Self::Unlisted => "dropped_unlisted",
            Self::OtherConfig => "dropped_other_config",
        }
    }
}

impl std::fmt::Display for Drop {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

/// The header of a packet, as it claims to be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Header {
    /// Node that the packet says it comes from.
    pub from: NodeId,
    /// Node that the packet is addressed to.
    pub to: NodeId,
    /// Incarnation of the sender.
    pub incarnation: Incarnation,
    /// Number of the packet, larger for each one of that incarnation.
    pub counter: u64,
    /// The link it is sent on. Both ends know it, so it is not in the bytes, but authenticated.
    pub link: LinkId,
}

impl Header {
    pub(crate) fn origin(&self, at: Endpoint) -> Origin {
        Origin {
            at,
            node: self.from,
            incarnation: self.incarnation,
        }
    }

    /// Whether this is a last word.
    #[must_use]
    pub fn is_last_word(&self) -> bool {
        self.counter >= LAST_WORDS
    }
}

/// The cluster's secret: what is in the key file. Shows itself to nobody.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(pub Vec<u8>);

impl std::fmt::Debug for Secret {
    /// Only by its public name.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Secret({})", Fingerprint::of(&self.0))
    }
}

/// Derives keys from the cluster's secret.
#[derive(Clone)]
pub struct Keys {
    name: Fingerprint,
    extracted: Hkdf<Sha256>,
    wire: Hkdf<Sha256>,
    cluster: Vec<u8>,
    cluster_hash: [u8; 4],
}

impl std::fmt::Debug for Keys {
    /// Shows no secret.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Keys")
    }
}

/// The key of one incarnation of one sender.
#[derive(Clone)]
pub struct Key {
    bytes: aead::Key,
    /// The secret that it was derived from.
    of: Fingerprint,
}

impl Key {
    /// The secret that it was derived from.
    #[must_use]
    pub fn of(&self) -> Fingerprint {
        self.of
    }
}

impl std::fmt::Debug for Key {
    /// Shows no secret.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Key")
    }
}

fn four(bytes: &[u8], at: usize) -> [u8; 4] {
    let mut out = [0; 4];
    out.copy_from_slice(&bytes[at..at + 4]);
    out
}

fn eight(bytes: &[u8], at: usize) -> [u8; 8] {
    let mut out = [0; 8];
    out.copy_from_slice(&bytes[at..at + 8]);
    out
}

impl Keys {
    /// For a cluster with this name and secret.
    #[must_use]
    pub fn new(cluster: &str, secret: &[u8]) -> Self {
        let hash = Sha256::digest(cluster.as_bytes());
        Self {
            name: Fingerprint::of(secret),
            extracted: Hkdf::<Sha256>::new(Some(b"conclave cmand packet key 1"), secret),
            wire: Hkdf::<Sha256>::new(Some(b"conclave lock wire key 1"), secret),
            cluster: cluster.as_bytes().to_vec(),
            cluster_hash: four(&hash, 0),
        }
    }

    /// The public name of the secret.
    #[must_use]
    pub fn name(&self) -> Fingerprint {
        self.name
    }

    /// The key of one incarnation of one sender.
    #[must_use]
    pub fn key(&self, from: NodeId, incarnation: Incarnation) -> Key {
        let mut info = [0; 12];
        info[..4].copy_from_slice(&from.0.to_le_bytes());
        info[4..].copy_from_slice(&incarnation.0.to_le_bytes());
        let mut okm = [0; 32];
        self.extracted
            .expand(&info, &mut okm)
            .expect("32 bytes are within what HKDF can give");
        Key {
            bytes: okm,
            of: self.name,
        }
    }

    /// The key that two incarnations share on the lock wire: both derive the same, and nobody else
    /// can. Ordered by node id, so that it does not matter whose question it is.
    #[must_use]
    pub fn wire_key(
        &self,
        one: (NodeId, Incarnation),
        other: (NodeId, Incarnation),
    ) -> [u8; WIRE_KEY] {
        let (first, second) = if one.0 <= other.0 {
            (one, other)
        } else {
            (other, one)
        };
        let incarnations = [first, second].into_iter().flat_map(|(node, incarnation)| {
            let (node, incarnation) = (node.0.to_le_bytes(), incarnation.0.to_le_bytes());
            node.into_iter().chain(incarnation)
        });
        let info: Vec<u8> = incarnations.chain(self.cluster.iter().copied()).collect();
        let mut okm = [0; WIRE_KEY];
        self.wire
            .expand(&info, &mut okm)
            .expect("32 bytes are within what HKDF can give");
        okm
    }

    /// The packet that tells `to`, on one link, that an incarnation is over because its daemon has
    /// ended. Sending the packet early ends the incarnation early for that receiver.
    #[must_use]
    pub fn last_word(
        &self,
        from: NodeId,
        incarnation: Incarnation,
        to: NodeId,
        link: LinkId,
    ) -> Vec<u8> {
        let header = Header {
            from,
            to,
            incarnation,
            counter: LAST_WORDS | u64::from(link.0) << 32 | u64::from(to.0),
            link,
        };
        self.seal(&self.key(from, incarnation), &header, &[])
    }

    fn bytes(&self, header: &Header) -> [u8; HEADER] {
        let mut bytes = [0; HEADER];
        bytes[..4].copy_from_slice(&MAGIC);
        bytes[4..8].copy_from_slice(&header.from.0.to_le_bytes());
        bytes[8..12].copy_from_slice(&header.to.0.to_le_bytes());
        bytes[12..16].copy_from_slice(&self.cluster_hash);
        bytes[16..24].copy_from_slice(&header.incarnation.0.to_le_bytes());
        bytes[24..].copy_from_slice(&header.counter.to_le_bytes());
        bytes
    }

    /// Reads what a datagram that came on a link claims to be; nothing of it is proven yet.
    ///
    /// # Errors
    /// [`Drop::Length`], [`Drop::Version`] or [`Drop::ForeignCluster`].
    pub fn claim(&self, link: LinkId, datagram: &[u8]) -> Result<Header, Drop> {
        if datagram.len() < HEADER + TAG || datagram.len() > DATAGRAM_LIMIT {
            return Err(Drop::Length);
        }
        if datagram[..4] != MAGIC {
            return Err(Drop::Version);
        }
        if datagram[12..16] != self.cluster_hash {
            return Err(Drop::ForeignCluster);
        }
        Ok(Header {
            from: NodeId(u32::from_le_bytes(four(datagram, 4))),
            to: NodeId(u32::from_le_bytes(four(datagram, 8))),
            incarnation: Incarnation(u64::from_le_bytes(eight(datagram, 16))),
            counter: u64::from_le_bytes(eight(datagram, 24)),
            link,
        })
    }

    /// The data that is authenticated beside the body. No name has the byte 0, so no other name and
    /// link give the same bytes.
    fn associated(&self, header: &[u8], link: LinkId) -> Vec<u8> {
        let mut bytes = [header, &self.cluster].concat();
        if link != LinkId::default() {
            bytes.extend([0, link.0]);
        }
        bytes
    }

    /// Makes the whole datagram: header, sealed body and tag.
    #[must_use]
    pub fn seal(&self, key: &Key, header: &Header, body: &[u8]) -> Vec<u8> {
        assert!(body.len() <= BODY_LIMIT, "a packet's body is cut before");
        let head = self.bytes(header);
        let mut datagram = Vec::with_capacity(HEADER + body.len() + TAG);
        datagram.extend_from_slice(&head);
        datagram.extend_from_slice(body);
        let associated = self.associated(&head, header.link);
        let nonce = nonce(header.counter);
        let tag = aead::seal(&key.bytes, &nonce, &associated, &mut datagram[HEADER..]);
        datagram.extend_from_slice(&tag);
        datagram
    }

    /// The body of a datagram whose header was read by [`Self::claim`].
    ///
    /// # Errors
    /// [`Drop::Unauthenticated`].
    pub fn open(&self, key: &Key, header: &Header, datagram: &[u8]) -> Result<Vec<u8>, Drop> {
        let (head, sealed) = datagram.split_at_checked(HEADER).ok_or(Drop::Length)?;
        let associated = self.associated(head, header.link);
        let opened = aead::open(&key.bytes, &nonce(header.counter), &associated, sealed);
        opened.ok_or(Drop::Unauthenticated)
    }
}

fn nonce(counter: u64) -> aead::Nonce {
    let mut nonce = [0; 12];
    nonce[4..].copy_from_slice(&counter.to_le_bytes());
    nonce
}

/// The counters that have been seen from one sender.
#[derive(Debug, Clone)]
pub struct Replay {
    highest: u64,
    seen: [u64; (WINDOW / 64) as usize],
}

impl Default for Replay {
    fn default() -> Self {
        Self {
            highest: 0,
            seen: [0; (WINDOW / 64) as usize],
        }
    }
}

impl Replay {
    /// Takes note of a counter; to be called for authentic packets only.
    ///
    /// # Errors
    /// [`Drop::Replayed`] if it was seen, or is too old to tell.
    pub fn accept(&mut self, counter: u64) -> Result<(), Drop> {
        let index = |counter: u64| ((counter / 64 % (WINDOW / 64)) as usize, counter % 64);
        if counter > self.highest {
            // A word is reused for new counters: forget the old ones.
            let (from, to) = (self.highest / 64 + 1, counter / 64);
            for word in from..=to.min(from + WINDOW / 64 - 1) {
                self.seen[(word % (WINDOW / 64)) as usize] = 0;
            }
            self.highest = counter;
        } else if counter == 0 || counter / 64 + WINDOW / 64 <= self.highest / 64 {
            return Err(Drop::Replayed);
        }
        let (word, bit) = index(counter);
        if self.seen[word] & (1 << bit) != 0 {
            return Err(Drop::Replayed);
        }
        self.seen[word] |= 1 << bit;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn header() -> Header {
        Header {
            from: NodeId(2),
            to: NodeId(3),
            incarnation: Incarnation(0x1122_3344_5566_7788),
            counter: 9,
            link: LinkId(0),
        }
    }

    fn sealed(cluster: &str, secret: &[u8]) -> Vec<u8> {
        let keys = Keys::new(cluster, secret);
        let key = keys.key(NodeId(2), header().incarnation);
        keys.seal(&key, &header(), b"hello")
    }

    fn opened(datagram: &[u8]) -> Result<Vec<u8>, Drop> {
        opened_on(LinkId(0), datagram)
    }

    fn opened_on(link: LinkId, datagram: &[u8]) -> Result<Vec<u8>, Drop> {
        let keys = Keys::new("alpha", &[7; 32]);
        let claim = keys.claim(link, datagram)?;
        keys.open(&keys.key(claim.from, claim.incarnation), &claim, datagram)
    }

    #[test]
    fn golden_bytes() {
        let hex: String = sealed("alpha", &[7; 32])
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect();
        assert_eq!(hex, include_str!("seal_golden.txt").trim());
    }

    #[test]
    fn two_incarnations_share_a_key_of_the_lock_wire_with_nobody() {
        let keys = Keys::new("alpha", &[7; 32]);
        let incarnation = |node, incarnation| (NodeId(node), Incarnation(incarnation));
        let key = keys.wire_key(incarnation(1, 10), incarnation(2, 20));
        assert_eq!(key, keys.wire_key(incarnation(2, 20), incarnation(1, 10)));
        let hex: String = key.iter().map(|byte| format!("{byte:02x}")).collect();
        // HKDF-SHA256 of the secret, with the label as salt and the incarnations and the name as
        // info.
        assert_eq!(
            hex,
            "efc093bfebc31e22ca308a79968615a3555aaebebc28b442afa281dcdecf2058"
        );
        let others = [
            keys.wire_key(incarnation(1, 11), incarnation(2, 20)),
            keys.wire_key(incarnation(1, 10), incarnation(2, 21)),
            keys.wire_key(incarnation(1, 20), incarnation(2, 10)),
            keys.wire_key(incarnation(1, 10), incarnation(3, 20)),
            Keys::new("beta", &[7; 32]).wire_key(incarnation(1, 10), incarnation(2, 20)),
            Keys::new("alpha", &[8; 32]).wire_key(incarnation(1, 10), incarnation(2, 20)),
        ];
        assert!(!others.contains(&key));
    }

    #[test]
    fn a_secret_is_called_by_a_name_that_is_not_part_of_it() {
        let name = Fingerprint::of(&[7; 32]);
        assert_eq!(name.to_string(), "664a4fb2");
        assert_ne!(name, Fingerprint::of(&[8; 32]));
        assert_eq!(format!("{:?}", Secret(vec![7; 32])), "Secret(664a4fb2)");
        assert_eq!(Keys::new("beta", &[7; 32]).name(), name);
    }

    #[test]
    fn what_is_sealed_opens_and_nothing_else_does() {
        assert_eq!(opened(&sealed("alpha", &[7; 32])).unwrap(), b"hello");
        let wrong_key = opened(&sealed("alpha", &[8; 32]));
        assert_eq!(wrong_key, Err(Drop::Unauthenticated));
        let foreign = opened(&sealed("beta", &[7; 32]));
        assert_eq!(foreign, Err(Drop::ForeignCluster));
        let good = sealed("alpha", &[7; 32]);
        for bit in 0..good.len() * 8 {
            let mut changed = good.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            assert!(opened(&changed).is_err(), "bit {bit}");
        }
        for length in 0..good.len() {
            assert!(opened(&good[..length]).is_err(), "length {length}");
        }
    }

    #[test]
    fn what_was_sent_on_one_link_opens_on_no_other() {
        let keys = Keys::new("alpha", &[7; 32]);
        let key = keys.key(NodeId(2), header().incarnation);
        for sent in (0..8).map(LinkId) {
            let header = Header {
                link: sent,
                ..header()
            };
            let datagram = keys.seal(&key, &header, b"hello");
            for came in (0..8).map(LinkId) {
                let result = opened_on(came, &datagram);
                assert_eq!(
                    result.is_ok(),
                    sent == came,
                    "sent on {sent}, came on {came}"
                );
            }
        }
    }

    #[test]
    fn no_last_word_has_the_counter_of_another_packet() {
        let keys = Keys::new("alpha", &[7; 32]);
        let mut counters = BTreeSet::new();
        for to in [0, 1, 2, 255, 256, u32::MAX].map(NodeId) {
            for link in [0, 1, 7, u8::MAX].map(LinkId) {
                let word = keys.last_word(NodeId(2), header().incarnation, to, link);
                assert_eq!(opened_on(link, &word).unwrap(), b"");
                assert!(opened_on(LinkId(link.0 ^ 1), &word).is_err());
                let claim = keys.claim(link, &word).unwrap();
                assert!(claim.is_last_word() && claim.to == to);
                assert!(counters.insert(claim.counter), "{claim:?}");
            }
        }
        assert!(!header().is_last_word());
    }

    #[test]
    fn a_name_with_the_same_hash_would_still_not_authenticate() {
        let mut keys = Keys::new("alpha", &[7; 32]);
        keys.cluster = b"beta".to_vec();
        let key = keys.key(NodeId(2), header().incarnation);
        let datagram = keys.seal(&key, &header(), b"hello");
        assert_eq!(opened(&datagram), Err(Drop::Unauthenticated));
    }

    #[test]
    fn the_window_accepts_each_counter_once_as_a_set_would() {
        let mut replay = Replay::default();
        let mut seen = BTreeSet::new();
        let (mut state, mut highest) = (1_u64, 0_u64);
        for _ in 0..200_000 {
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1);
            let jump = (state >> 33) % 1200;
            let counter = (highest + 64).saturating_sub(jump) + state % 3;
            let too_old = counter == 0 || counter / 64 + WINDOW / 64 <= highest / 64;
            let fresh = !too_old && seen.insert(counter);
            assert_eq!(
                replay.accept(counter).is_ok(),
                fresh,
                "{counter} of {highest}"
            );
            highest = highest.max(counter);
        }
        assert!(replay.accept(u64::MAX).is_ok());
        assert!(replay.accept(u64::MAX).is_err());
    }
}
