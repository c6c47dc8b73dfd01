// SPDX-License-Identifier: GPL-2.0-only
//! The protocol: one UDP datagram to the witness, and one back.
//!
//! | Offset | Bytes | Content, little-endian |
//! | --- | --- | --- |
//! | 0 | 5 | `CWIT`, then the version, 1. Other versions are dropped. |
//! | 5 | 1 | 0 query, 1 reply, or a [`Rejection`] |
//! | 6 | 16 | enrolment id |
//! | 22 | 24 | nonce |
//! | 46 | | body, encrypted with XChaCha20-Poly1305, which also authenticates the header |
//!
//! A query's body is a view number (8), a tag (8) and node ids (4 each); a ping has 16 zeros. A
//! reply's body is the answer (1) and the latest granted view number (8). A reply's MAC covers
//! the query's nonce, so it cannot be replayed for another query. A replayed query is harmless,
//! because it is the same as a delayed one.
//!
//! A rejection is the query's header alone. It cannot be authenticated, so it is only a diagnostic.
//! Every response is shorter than its query, so the witness does not amplify traffic.

use chacha20poly1305::KeyInit;
use chacha20poly1305::XChaCha20Poly1305;
use chacha20poly1305::aead::Aead;
use chacha20poly1305::aead::Payload;

use crate::Answer;
use crate::EnrolmentId;
use crate::Key;
use crate::Request;
use crate::record::NODE_LIMIT;

const MAGIC: &[u8; 5] = b"CWIT\x01";
const QUERY: u8 = 0;
const REPLY: u8 = 1;
const HEADER_LENGTH: usize = 46;
const PING_LENGTH: usize = HEADER_LENGTH + 16 + 16;

/// The longest datagram.
pub const DATAGRAM_LIMIT: usize = PING_LENGTH + 4 * NODE_LIMIT;

/// An answer's code is its index.
const ANSWERS: [Option<Answer>; 4] = [
    None,
    Some(Answer::Granted),
    Some(Answer::Refused),
    Some(Answer::Unavailable),
];

/// A source of unique nonces: a random prefix and a counter.
#[derive(Debug)]
pub struct Nonces([u8; 16], u64);

impl Nonces {
    /// `random` must never be used twice.
    #[must_use]
    pub fn new(random: [u8; 16]) -> Self {
        Self(random, 0)
    }

    fn draw(&mut self) -> [u8; 24] {
        self.1 += 1;
        let mut nonce = [0; 24];
        nonce[..16].copy_from_slice(&self.0);
        nonce[16..].copy_from_slice(&self.1.to_le_bytes());
        nonce
    }
}

/// The witness's authenticated response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reply {
    /// For a ping, `None` or [`Answer::Unavailable`].
    pub answer: Option<Answer>,
    /// The number of the latest granted view, or 0.
    pub latest: u64,
}

/// Why the witness does not reply to a query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rejection {
    /// It has no record with this id.
    NotEnrolled = 2,
    /// It cannot read the record.
    Unusable = 3,
    /// The query is not authentic.
    WrongKey = 4,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Header {
    kind: u8,
    id: EnrolmentId,
    nonce: [u8; 24],
}

impl Header {
    fn encode(self) -> Vec<u8> {
        [
            &MAGIC[..],
            &[self.kind],
            &self.id.0.to_le_bytes(),
            &self.nonce,
        ]
        .concat()
    }

    fn decode(datagram: &[u8]) -> Option<Self> {
        let (kind, rest) = datagram.strip_prefix(MAGIC)?.split_first()?;
        let (id, rest) = rest.split_first_chunk()?;
        Some(Self {
            kind: *kind,
            id: EnrolmentId(u128::from_le_bytes(*id)),
            nonce: *rest.first_chunk()?,
        })
    }

    fn seal(self, key: &Key, context: &[u8], msg: &[u8]) -> Vec<u8> {
        let aad = &[&self.encode(), context].concat();
        let cipher = XChaCha20Poly1305::new(&key.0.into());
        let body = cipher.encrypt(&self.nonce.into(), Payload { msg, aad });
        [self.encode(), body.expect("the body is short")].concat()
    }

    fn open(self, key: &Key, context: &[u8], datagram: &[u8]) -> Option<Vec<u8>> {
        let aad = &[&self.encode(), context].concat();
        let msg = datagram.get(HEADER_LENGTH..)?;
        let cipher = XChaCha20Poly1305::new(&key.0.into());
        cipher
            .decrypt(&self.nonce.into(), Payload { msg, aad })
            .ok()
    }
}

/// An encrypted request or ping.
#[derive(Debug, Clone)]
pub struct Query {
    header: Header,
    datagram: Vec<u8>,
}

impl Query {
    /// A query with this request, or a ping.
    ///
    /// # Panics
    /// Unless the request has 1 to 64 nodes in ascending order.
    #[must_use]
    pub fn new(id: EnrolmentId, key: &Key, nonces: &mut Nonces, request: Option<&Request>) -> Self {
        let (kind, nonce) = (QUERY, nonces.draw());
        let header = Header { kind, id, nonce };
        let datagram = header.seal(key, &[], &Request::encode(request));
        Self { header, datagram }
    }

    /// A received query, not yet authenticated.
    #[must_use]
    pub fn parse(datagram: &[u8]) -> Option<Self> {
        let fits = (PING_LENGTH..=DATAGRAM_LIMIT).contains(&datagram.len());
        let header = Header::decode(datagram).filter(|header| fits && header.kind == QUERY)?;
        let datagram = datagram.to_vec();
        Some(Self { header, datagram })
    }

    /// The bytes to send.
    #[must_use]
    pub fn datagram(&self) -> &[u8] {
        &self.datagram
    }

    /// The enrolment that the query claims to belong to.
    #[must_use]
    pub fn id(&self) -> EnrolmentId {
        self.header.id
    }

    /// The request, or `None` for a ping.
    ///
    /// # Errors
    /// The query is not authentic, or is malformed.
    pub fn open(&self, key: &Key) -> Result<Option<Request>, Rejection> {
        let body = self.header.open(key, &[], &self.datagram);
        let request = body.and_then(|body| Request::decode(&body));
        request.ok_or(Rejection::WrongKey)
    }

    /// The datagram that answers this query.
    #[must_use]
    pub fn reply(&self, key: &Key, nonces: &mut Nonces, reply: Reply) -> Vec<u8> {
        let code = ANSWERS.iter().position(|answer| *answer == reply.answer);
        let mut body = vec![code.expect("every answer has a code") as u8];
        body.extend(reply.latest.to_le_bytes());
        let (kind, id, nonce) = (REPLY, self.id(), nonces.draw());
        Header { kind, id, nonce }.seal(key, &self.header.nonce, &body)
    }

    /// The datagram that rejects this query.
    #[must_use]
    pub fn reject(&self, rejection: Rejection) -> Vec<u8> {
        let mut header = self.header;
        header.kind = rejection as u8;
        header.encode()
    }

    /// Reads a response. `None` if the datagram is not a response to this query.
    #[must_use]
    pub fn response(&self, key: &Key, datagram: &[u8]) -> Option<Result<Reply, Rejection>> {
        let header = Header::decode(datagram)?;
        if header.kind != REPLY {
            let all = [
                Rejection::NotEnrolled,
                Rejection::Unusable,
                Rejection::WrongKey,
            ];
            return all
                .into_iter()
                .find(|why| self.reject(*why) == datagram)
                .map(Err);
        }
        let body = header.open(key, &self.header.nonce, datagram)?;
        let (code, latest) = body.split_first()?;
        Some(Ok(Reply {
            answer: *ANSWERS.get(usize::from(*code))?,
            latest: u64::from_le_bytes(latest.try_into().ok()?),
        }))
    }
}
