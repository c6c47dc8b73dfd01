// SPDX-License-Identifier: GPL-2.0-only
//! Cuts an offered configuration file into parts, and puts it together again.
//!
//! Nothing acknowledges an offer, and a long file takes hundreds of packets. So the receiver keeps
//! the parts that arrived: the next offer of the same file fills the gaps, whoever sends it.

use std::collections::BTreeMap;
use std::collections::VecDeque;

use sha2::Digest;
use sha2::Sha256;

use crate::wire::FILE_LIMIT;
use crate::wire::FilePart;
use crate::wire::PART_LIMIT;

/// The interval at which a file is offered to a node that does not adopt it.
pub(crate) const OFFER_MS: u64 = 10_000;

/// Files that are collected at once. Nodes that were stopped at different times offer different
/// ones; the one that began first makes room.
const FILES: usize = 4;

fn digest(text: &[u8]) -> u64 {
    let hash = Sha256::digest(text);
    let first = hash.first_chunk::<8>();
    first.map_or(0, |bytes| u64::from_le_bytes(*bytes))
}

/// The parts of a file; none if it is longer than [`FILE_LIMIT`].
pub(crate) fn cut(text: &str) -> Vec<FilePart> {
    if text.len() > FILE_LIMIT {
        return Vec::new();
    }
    let digest = digest(text.as_bytes());
    let chunks = text.as_bytes().chunks(PART_LIMIT);
    let count = u16::try_from(chunks.len()).expect("the limit is far below 65536 parts");
    let part = |(index, bytes): (u16, &[u8])| FilePart {
        digest,
        count,
        index,
        bytes: bytes.to_vec(),
    };
    (0..).zip(chunks).map(part).collect()
}

/// The parts that have arrived of files that are not whole yet, by digest and index.
#[derive(Debug, Default)]
pub(crate) struct FileParts(VecDeque<(u64, BTreeMap<u16, Vec<u8>>)>);

impl FileParts {
    /// Takes a part; gives the file when it is whole and has its digest.
    pub(crate) fn take(&mut self, part: FilePart) -> Option<String> {
        let known = self.0.iter().position(|(digest, _)| *digest == part.digest);
        let at = known.unwrap_or_else(|| {
            if self.0.len() == FILES {
                self.0.pop_front();
            }
            self.0.push_back((part.digest, BTreeMap::new()));
            self.0.len() - 1
        });
        let (_, parts) = &mut self.0[at];
        parts.insert(part.index, part.bytes);
        if parts.len() < usize::from(part.count) {
            return None;
        }
        let (_, parts) = self.0.remove(at)?;
        let text = String::from_utf8(parts.into_values().flatten().collect()).ok()?;
        (digest(text.as_bytes()) == part.digest).then_some(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_offer_fills_the_gaps_of_the_first_beside_another_file() {
        // Characters of three bytes lie across the ends of parts.
        let text = "\u{20ac}".repeat(FILE_LIMIT / 3);
        let other = cut(&"x".repeat(FILE_LIMIT));
        let mut parts = FileParts::default();
        for (part, other) in cut(&text).into_iter().zip(other).skip(1) {
            assert_eq!((parts.take(part), parts.take(other)), (None, None));
        }
        assert!(parts.take(cut(&text).remove(0)) == Some(text));
        assert_eq!(cut(&"x".repeat(FILE_LIMIT + 1)), []);
    }

    #[test]
    fn a_file_without_its_digest_is_dropped_and_few_are_kept() {
        let mut parts = FileParts::default();
        let mut part = cut("[cluster]").remove(0);
        part.bytes.push(b'x');
        assert_eq!(parts.take(part.clone()), None);
        part.count = 2;
        for digest in 0..100 {
            part.digest = digest;
            parts.take(part.clone());
        }
        assert_eq!(parts.0.len(), FILES);
    }
}
