// SPDX-License-Identifier: GPL-2.0-only
//! The file that a witness keeps for each enrolment. Later releases must read it.
//!
//! | Offset | Bytes | Content, little-endian |
//! | --- | --- | --- |
//! | 0 | 12 | `CWIT-RECORD\n` |
//! | 12 | 4 | format version, 1 |
//! | 16 | 16 | enrolment id |
//! | 32 | 32 | key |
//! | 64 | 64 | cluster name, padded with zeros |
//! | 128 | 352 | latest grant: view number (8), tag (8), node ids (4 each); padded with zeros |
//! | 480 | 32 | SHA-256 of all of the above |
//!
//! The file is one sector, and is overwritten in place. It has no second copy to fall back on: an
//! older record would allow a second grant.

use std::fmt;

use sha2::Digest;
use sha2::Sha256;

use crate::Enrolment;
use crate::EnrolmentId;
use crate::Key;
use crate::Request;
use crate::enrolment::NAME_LIMIT;
use crate::record::NODE_LIMIT;

/// The length of the file.
pub const LENGTH: usize = 512;

const MAGIC: &[u8; 12] = b"CWIT-RECORD\n";
const VERSION: u32 = 1;
const GRANT_AT: usize = 128;
const CHECKSUM_AT: usize = LENGTH - 32;

const _: () = assert!(NAME_LIMIT <= 64 && GRANT_AT + 16 + 4 * NODE_LIMIT <= CHECKSUM_AT);

/// Why a file cannot be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unusable {
    /// It is truncated or corrupt, or is not a record.
    Damaged,
    /// It has this unknown format version.
    Version(u32),
}

impl fmt::Display for Unusable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Damaged => f.write_str(
                "the record is damaged; enrol the cluster again, and never restore a copy",
            ),
            Self::Version(version) => {
                write!(
                    f,
                    "the record has the unknown format {version}; upgrade witnessd"
                )
            }
        }
    }
}

impl std::error::Error for Unusable {}

/// The file of an enrolment with its latest grant.
#[must_use]
pub fn encode(enrolment: &Enrolment, latest: Option<&Request>) -> Vec<u8> {
    let mut bytes = MAGIC.to_vec();
    bytes.extend(VERSION.to_le_bytes());
    bytes.extend(enrolment.id.0.to_le_bytes());
    bytes.extend(enrolment.key.0);
    bytes.extend(enrolment.cluster().bytes());
    bytes.resize(GRANT_AT, 0);
    bytes.extend(Request::encode(latest));
    bytes.resize(CHECKSUM_AT, 0);
    bytes.extend(Sha256::digest(&bytes));
    bytes
}

/// Reads such a file.
///
/// # Errors
/// [`Unusable`].
pub fn decode(bytes: &[u8]) -> Result<(Enrolment, Option<Request>), Unusable> {
    let rest = bytes.strip_prefix(MAGIC).ok_or(Unusable::Damaged)?;
    let (version, rest) = rest.split_first_chunk().ok_or(Unusable::Damaged)?;
    match u32::from_le_bytes(*version) {
        // Encoding again checks the length, the padding and the checksum.
        VERSION => fields(rest)
            .filter(|(enrolment, latest)| encode(enrolment, latest.as_ref()) == bytes)
            .ok_or(Unusable::Damaged),
        other => Err(Unusable::Version(other)),
    }
}

fn fields(bytes: &[u8]) -> Option<(Enrolment, Option<Request>)> {
    let (id, rest) = bytes.split_first_chunk()?;
    let (key, rest) = rest.split_first_chunk()?;
    let (name, rest) = rest.split_first_chunk::<64>()?;
    let name = str::from_utf8(name).ok()?.trim_end_matches('\0');
    let enrolment = Enrolment::new(name, EnrolmentId(u128::from_le_bytes(*id)), Key(*key))?;
    let latest = Request::decode(rest.get(..CHECKSUM_AT - GRANT_AT)?)?;
    Some((enrolment, latest))
}
