// SPDX-License-Identifier: GPL-2.0-only
//! Authentication of a connection: both ends prove that they have the key of their two incarnations
//! before a lock message is taken, and every later byte is bound to this connection and this
//! direction.
//!
//! A machine without sockets, clock and cipher, one for each connection. The shell gives it what
//! arrives ([`Session::take`]) and sends what it makes ([`Session::preface`]); once the peer is
//! proven the two directions part ([`Session::proven`]), and need no common lock.
//!
//! ```text
//!  who connects                                  who accepts
//!  HELLO, fresh nonce      ──────────────────►   (says nothing before)
//!                          ◄──────────────────   HELLO, fresh nonce; an empty record
//!  an empty record; data   ──────────────────►   data
//! ```
//!
//! | Off | Size | A hello (little-endian) |
//! |---|---|---|
//! | 0 | 8 | "CONCLAVE" |
//! | 8 | 4 | version, 1 |
//! | 12 | 4 | 0: for an in-tree node this is a packet of an impossible length |
//! | 16 | 4 | node id of who says it |
//! | 20 | 4 | node id of whom it is for |
//! | 24 | 8 | incarnation of who says it |
//! | 32 | 8 | incarnation of whom it is for |
//! | 40 | 32 | nonce, never used before |
//!
//! An end that knows [`Extensions`] begins its nonce with "EXTENDS" and a byte of their bits. An
//! earlier one takes that for chance, and 24 random bytes are left. The keys depend on both hellos,
//! so nobody between the ends can change what they announce.
//!
//! | Off | Size | A record |
//! |---|---|---|
//! | 0 | 4 | bytes sealed, n, at most [`RECORD_MAX`] |
//! | 4 | n | sealed bytes |
//! | 4+n | 16 | tag, of the length and the sealed bytes |
//!
//! Each direction has its own key: HMAC-SHA256, under the key of the two incarnations, of the name
//! of the direction and of both hellos. Records are sealed by ChaCha20-Poly1305 with their number
//! as nonce, so one that is missing, comes again, or comes from elsewhere, does not open. The first
//! record that opens proves the peer: to make it, one must have the key and have heard this end's
//! nonce.
//!
//! Whatever is wrong ends the connection ([`Refusal`]); nothing is skipped or guessed.

#[cfg(test)]
pub(in crate::lockcore) mod host;
#[cfg(test)]
mod tests;

use core::marker::PhantomData;

use super::members::NodeId;
use super::wire::put;
use super::word::word;

/// Bytes of a hello.
pub const HELLO_LEN: usize = 72;

/// Bytes of a record before what is sealed.
pub const RECORD_HEAD: usize = 4;

/// Bytes of a record behind it.
pub const RECORD_TAG: usize = 16;

/// Bytes that one record holds at most: two of the largest packets, so that a reader's buffer with
/// the beginning of a packet in it has room for them.
pub const RECORD_MAX: usize = 8192;

/// Bytes of the longest record.
pub const SEALED_MAX: usize = RECORD_HEAD + RECORD_MAX + RECORD_TAG;

/// Bytes of the longest [`Session::preface`].
pub const PREFACE_MAX: usize = HELLO_LEN + RECORD_HEAD + RECORD_TAG;

/// Bytes of a nonce in a hello.
pub const NONCE_LEN: usize = 32;

const MAGIC: &[u8; 8] = b"CONCLAVE";
const VERSION: u32 = 1;

/// Where the nonce of a hello begins.
const NONCE_AT: usize = HELLO_LEN - NONCE_LEN;

/// The beginning of a nonce that announces extensions.
const EXTENDS: &[u8; 7] = b"EXTENDS";

word! {
    /// Extensions of a sealed connection. One is used when both ends have announced it.
    pub struct Extensions(u8);
    /// Packets are compressed before they are sealed (`wire/compress.rs`).
    COMPRESSION = 0x1;
}

/// The first bytes of an in-tree node's packets, without the minor version before them.
const CLEAR: [u8; 3] = [0, 3, 0];

const FROM_CONNECTOR: &[u8] = b"conclave lock wire 1: from who connects";
const FROM_ACCEPTOR: &[u8] = b"conclave lock wire 1: from who accepts";

/// A secret: of two incarnations, or of one direction of a connection. Forgotten when it is
/// dropped; cannot be shown.
#[derive(Clone)]
pub struct Key([u8; 32]);

impl Key {
    /// From its bytes.
    pub const fn new(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// The bytes of the key, for the cipher.
    pub const fn bytes(&self) -> &[u8; 32] {
        &self.0
    }
}

impl Drop for Key {
    fn drop(&mut self) {
        self.0.fill(0);
        // Observing the bytes keeps the compiler from removing the write.
        core::hint::black_box(&mut self.0);
    }
}

impl core::fmt::Debug for Key {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str("Key")
    }
}

/// The computations, which the kernel has, and tests take from elsewhere: the same bytes in both.
pub trait Cipher {
    /// Returns the HMAC-SHA256 of `data` under `key`.
    fn mac(key: &Key, data: &[u8]) -> [u8; 32];
    /// ChaCha20-Poly1305, with four zero bytes and `nonce` in little-endian order for the nonce.
    /// `out` has room for `plain` and the tag.
    fn seal(key: &Key, nonce: u64, associated: &[u8], plain: &[u8], out: &mut [u8]);
    /// The way back; false: not authentic, and `out` is not to be looked at. It has room for
    /// `sealed` without its tag.
    #[must_use]
    fn open(key: &Key, nonce: u64, associated: &[u8], sealed: &[u8], out: &mut [u8]) -> bool;
}

/// One incarnation of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeIncarnation {
    /// The node's id in the cluster.
    pub node: NodeId,
    /// The node's incarnation number.
    pub incarnation: u64,
}

/// One end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// It made the connection, and speaks first.
    Connector,
    /// It accepted it.
    Acceptor,
}

/// Why a connection is ended. Nothing of what came with it was taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// It speaks DLM in clear.
    Clear,
    /// It speaks something else, or another version of this.
    Foreign,
    /// It is another node, or speaks to another one.
    OtherNode,
    /// It is in another incarnation, or speaks to another one of this node.
    OtherIncarnation,
    /// A record longer than any.
    TooLong,
    /// A record that does not open: of another key, changed, missing one before it, or repeated.
    NotAuthentic,
}

impl Refusal {
    /// All of them.
    pub const ALL: [Self; 6] = [
        Self::Clear,
        Self::Foreign,
        Self::OtherNode,
        Self::OtherIncarnation,
        Self::TooLong,
        Self::NotAuthentic,
    ];

    /// As the log has it.
    pub const fn sentence(self) -> &'static str {
        match self {
            Self::Clear => {
                "the peer sent unencrypted DLM traffic; if it runs the in-tree module, set \
                 wire = \"in-tree\" for it in cluster.toml"
            }
            Self::Foreign => "the peer uses an unknown protocol or version",
            Self::OtherNode => "node id mismatch; check the addresses in cluster.toml",
            Self::OtherIncarnation => {
                "incarnation mismatch; one of the two nodes has probably restarted"
            }
            Self::TooLong => "the peer sent a record that is too long",
            Self::NotAuthentic => "authentication failed (wrong key, or modified or replayed data)",
        }
    }
}

/// The amount of the stream that was consumed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Taken {
    /// Bytes of the stream that are done with.
    pub used: usize,
    /// Bytes of packets that were put into the reader's buffer.
    pub plain: usize,
}

/// One direction: its key, and the number of the next record.
struct Direction<C> {
    key: Key,
    next: u64,
    cipher: PhantomData<C>,
}

impl<C: Cipher> Direction<C> {
    fn new(
        key: &Key,
        name: &[u8],
        connector: &[u8; HELLO_LEN],
        acceptor: &[u8; HELLO_LEN],
    ) -> Self {
        // Both names fit, and none begins with the other.
        let mut data = [0; 40 + 2 * HELLO_LEN];
        let (head, hellos) = data.split_at_mut(40);
        for (to, from) in head.iter_mut().zip(name) {
            *to = *from;
        }
        let (first, second) = hellos.split_at_mut(HELLO_LEN);
        first.copy_from_slice(connector);
        second.copy_from_slice(acceptor);
        Self {
            key: Key(C::mac(key, &data)),
            next: 0,
            cipher: PhantomData,
        }
    }

    /// The nonce of the next record. There are more than can ever be sent.
    fn nonce(&mut self) -> Option<u64> {
        let nonce = self.next;
        self.next = nonce.checked_add(1)?;
        Some(nonce)
    }
}

/// Makes the records of a connection whose peer is proven.
pub struct Sealer<C>(Direction<C>);

impl<C: Cipher> Sealer<C> {
    /// Bytes that [`Sealer::seal`] makes of so many.
    pub const fn sealed_len(plain: usize) -> usize {
        let records = plain.div_ceil(RECORD_MAX);
        plain + records * (RECORD_HEAD + RECORD_TAG)
    }

    /// Seals all of `plain` in as few records as it takes, into `out` of
    /// [`Sealer::sealed_len`] bytes. False: nothing may be sent any more.
    #[must_use]
    pub fn seal(&mut self, plain: &[u8], out: &mut [u8]) -> bool {
        let mut rest = out;
        for part in plain.chunks(RECORD_MAX) {
            let len = RECORD_HEAD + part.len() + RECORD_TAG;
            let Some((record, behind)) = rest.split_at_mut_checked(len) else {
                return false;
            };
            if self.record(part, record).is_none() {
                return false;
            }
            rest = behind;
        }
        rest.is_empty()
    }

    /// One record, of the length of `out`.
    fn record(&mut self, plain: &[u8], out: &mut [u8]) -> Option<()> {
        let head = u32::try_from(plain.len()).ok()?.to_le_bytes();
        let (start, rest) = out.split_at_mut_checked(RECORD_HEAD)?;
        start.copy_from_slice(&head);
        let nonce = self.0.nonce()?;
        C::seal(&self.0.key, nonce, &head, plain, rest);
        Some(())
    }
}

/// Takes the records of a connection whose peer is proven.
pub struct Opener<C>(Direction<C>);

impl<C: Cipher> Opener<C> {
    /// Takes the record at the beginning of the stream, if it is there as a whole; packets in it
    /// go to the beginning of `plain`, which has room for [`RECORD_MAX`] bytes. After a refusal
    /// the connection is to be ended.
    pub fn take(&mut self, stream: &[u8], plain: &mut [u8]) -> Result<Option<Taken>, Refusal> {
        self.take_record(stream, plain, RECORD_MAX)
    }

    fn take_record(
        &mut self,
        stream: &[u8],
        plain: &mut [u8],
        longest: usize,
    ) -> Result<Option<Taken>, Refusal> {
        let Some((head, rest)) = stream.split_first_chunk::<RECORD_HEAD>() else {
            return Ok(None);
        };
        let len = usize::try_from(u32::from_le_bytes(*head)).map_err(|_| Refusal::TooLong)?;
        if len > longest {
            return Err(Refusal::TooLong);
        }
        let Some(sealed) = rest.get(..len + RECORD_TAG) else {
            return Ok(None);
        };
        let to = plain.get_mut(..len).ok_or(Refusal::TooLong)?;
        let nonce = self.0.nonce().ok_or(Refusal::NotAuthentic)?;
        if !C::open(&self.0.key, nonce, head, sealed, to) {
            return Err(Refusal::NotAuthentic);
        }
        Ok(Some(Taken {
            used: RECORD_HEAD + sealed.len(),
            plain: len,
        }))
    }
}

/// Where a session stands.
enum State<C> {
    /// The peer's hello has not come.
    Greeting,
    /// Both hellos are known. `is_proven`: a record of the peer has opened.
    Keyed {
        sealer: Sealer<C>,
        opener: Opener<C>,
        extensions: Extensions,
        is_proven: bool,
    },
    /// Something was wrong.
    Refused(Refusal),
}

/// How a connection begins; see the head of this file.
pub struct Session<C> {
    side: Side,
    own: NodeIncarnation,
    peer: NodeIncarnation,
    key: Key,
    hello: [u8; HELLO_LEN],
    has_said_hello: bool,
    has_proven_itself: bool,
    state: State<C>,
}

impl<C: Cipher> Session<C> {
    /// Creates the session for a new connection between two incarnations that share `key`. `nonce`
    /// must be random and never used before.
    pub fn new(
        side: Side,
        own: NodeIncarnation,
        peer: NodeIncarnation,
        key: Key,
        nonce: &[u8; NONCE_LEN],
    ) -> Self {
        Self {
            side,
            own,
            peer,
            key,
            hello: hello(own, peer, nonce),
            has_said_hello: false,
            has_proven_itself: false,
            state: State::Greeting,
        }
    }

    /// Announces extensions to the peer.
    #[must_use]
    pub fn announcing(mut self, extensions: Extensions) -> Self {
        if extensions != Extensions::NONE {
            put(&mut self.hello, NONCE_AT, EXTENDS);
            put(
                &mut self.hello,
                NONCE_AT + EXTENDS.len(),
                &[extensions.raw()],
            );
        }
        self
    }

    /// The extensions that both ends have announced; none before the peer's hello.
    pub fn extensions(&self) -> Extensions {
        match self.state {
            State::Keyed { extensions, .. } => extensions,
            State::Greeting | State::Refused(_) => Extensions::NONE,
        }
    }

    /// Whether both ends have said all that comes before data, and the peer has proven that it has
    /// the key: packets may be delivered, and this connection may take the place of another.
    pub fn is_proven(&self) -> bool {
        match self.state {
            State::Keyed { is_proven, .. } => is_proven && self.has_proven_itself,
            State::Greeting | State::Refused(_) => false,
        }
    }

    /// The sealer and opener for the rest of the connection; `None` if the session is not proven.
    pub fn proven(self) -> Option<(Sealer<C>, Opener<C>)> {
        let is_proven = self.is_proven();
        match self.state {
            State::Keyed { sealer, opener, .. } if is_proven => Some((sealer, opener)),
            State::Greeting | State::Keyed { .. } | State::Refused(_) => None,
        }
    }

    /// Writes the bytes that must be sent now to `out` and returns their count. Call it after the
    /// connection was made, and after each [`Session::take`].
    #[must_use]
    pub fn preface(&mut self, out: &mut [u8; PREFACE_MAX]) -> usize {
        let mut len = 0;
        let may_greet = match (&self.state, self.side) {
            (State::Greeting, Side::Acceptor) | (State::Refused(_), _) => false,
            (State::Greeting, Side::Connector) | (State::Keyed { .. }, _) => true,
        };
        if may_greet && !self.has_said_hello {
            self.has_said_hello = true;
            if let Some(place) = out.get_mut(..HELLO_LEN) {
                place.copy_from_slice(&self.hello);
                len = HELLO_LEN;
            }
        }
        if let State::Keyed { sealer, .. } = &mut self.state {
            let proof = out.get_mut(len..len + RECORD_HEAD + RECORD_TAG);
            if let (false, Some(proof)) = (self.has_proven_itself, proof) {
                self.has_proven_itself = true;
                len += sealer
                    .record(&[], proof)
                    .map_or(0, |()| RECORD_HEAD + RECORD_TAG);
            }
        }
        len
    }

    /// Takes the hello or the proof at the beginning of the stream, if it is there as a whole, and
    /// returns how many bytes that was. The rest is for the [`Opener`].
    pub fn take(&mut self, stream: &[u8]) -> Result<Option<usize>, Refusal> {
        let taken = match &mut self.state {
            State::Greeting => self.take_hello(stream),
            State::Keyed {
                is_proven: true, ..
            } => Ok(None),
            // Before it is proven, the peer has nothing to say but its proof.
            State::Keyed {
                opener, is_proven, ..
            } => opener.take_record(stream, &mut [], 0).map(|taken| {
                *is_proven = taken.is_some();
                taken.map(|taken| taken.used)
            }),
            State::Refused(refusal) => Err(*refusal),
        };
        if let Err(refusal) = taken {
            self.state = State::Refused(refusal);
        }
        taken
    }

    fn take_hello(&mut self, stream: &[u8]) -> Result<Option<usize>, Refusal> {
        // An unknown sender is not waited for: what is there must be how a hello begins.
        if stream.get(1..4) == Some(&CLEAR[..]) {
            return Err(Refusal::Clear);
        }
        if stream.iter().zip(MAGIC).any(|(came, due)| came != due) {
            return Err(Refusal::Foreign);
        }
        let Some(theirs) = stream.first_chunk::<HELLO_LEN>() else {
            return Ok(None);
        };
        let expected = hello(self.peer, self.own, &[0; NONCE_LEN]);
        let differs = |from: usize, to: usize| theirs.get(from..to) != expected.get(from..to);
        if differs(0, 16) {
            return Err(Refusal::Foreign);
        }
        if differs(16, 24) {
            return Err(Refusal::OtherNode);
        }
        if differs(24, 40) {
            return Err(Refusal::OtherIncarnation);
        }
        let (connector, acceptor) = match self.side {
            Side::Connector => (&self.hello, theirs),
            Side::Acceptor => (theirs, &self.hello),
        };
        let direction = |name| Direction::new(&self.key, name, connector, acceptor);
        let (own, other) = match self.side {
            Side::Connector => (FROM_CONNECTOR, FROM_ACCEPTOR),
            Side::Acceptor => (FROM_ACCEPTOR, FROM_CONNECTOR),
        };
        self.state = State::Keyed {
            sealer: Sealer(direction(own)),
            opener: Opener(direction(other)),
            extensions: announced(&self.hello).among(announced(theirs)),
            is_proven: false,
        };
        Ok(Some(HELLO_LEN))
    }
}

/// The extensions that a hello announces.
fn announced(hello: &[u8; HELLO_LEN]) -> Extensions {
    let nonce = hello.get(NONCE_AT..).unwrap_or(&[]);
    let bits = nonce.strip_prefix(EXTENDS).and_then(<[u8]>::first);
    bits.map_or(Extensions::NONE, |bits| Extensions::from_raw(*bits))
}

/// A hello of `from`, for `to`.
fn hello(from: NodeIncarnation, to: NodeIncarnation, nonce: &[u8; NONCE_LEN]) -> [u8; HELLO_LEN] {
    let fields: [&[u8]; 8] = [
        MAGIC,
        &VERSION.to_le_bytes(),
        &[0; 4],
        &from.node.0.to_le_bytes(),
        &to.node.0.to_le_bytes(),
        &from.incarnation.to_le_bytes(),
        &to.incarnation.to_le_bytes(),
        nonce,
    ];
    let mut hello = [0; HELLO_LEN];
    let bytes = fields.into_iter().flatten();
    for (place, byte) in hello.iter_mut().zip(bytes) {
        *place = *byte;
    }
    hello
}
