// SPDX-License-Identifier: GPL-2.0-only
//! Binary frames for group messages, which save the cost of JSON and base64.
//!
//! They share the connection and the `u32` length prefix with JSON frames. cmand always accepts
//! them, and sends them after [`Request::Binary`]. Integers are little-endian. The body is:
//!
//! | Offset | Type | Field |
//! | --- | --- | --- |
//! | 0 | `u8` | 0 |
//! | 1 | `u32` | node id of the sender; 0 in a frame to cmand |
//! | 5 | `u32` | length of the group name |
//! | 9 | UTF-8 | group name |
//! | after the name | bytes | payload, up to the end of the frame |

use cluster_rt::frame;

use crate::NodeId;
use crate::Request;

/// The sender in a frame to cmand. No node has this id.
const LOCAL: NodeId = NodeId(0);

/// Appends the whole frame for a [`Request::GroupSend`]. A refusal is a JSON reply with id 0.
pub fn encode_send(out: &mut Vec<u8>, group: &str, payload: &[u8]) {
    encode_message(out, group, LOCAL, payload);
}

/// The request in the body of a frame from [`encode_send`]; `None` for any other body.
#[must_use]
pub fn decode_send(body: &[u8]) -> Option<Request> {
    let (group, from, payload) = decode_message(body)?;
    (from == LOCAL).then(|| Request::GroupSend {
        group: group.to_owned(),
        payload: payload.to_vec(),
    })
}

/// Appends the whole frame for a [`crate::Event::Message`].
pub fn encode_message(out: &mut Vec<u8>, group: &str, from: NodeId, payload: &[u8]) {
    let from = from.0.to_le_bytes();
    let length = u32::try_from(group.len()).unwrap_or(u32::MAX).to_le_bytes();
    frame::append(
        out,
        &[&[frame::BINARY], &from, &length, group.as_bytes(), payload],
    );
}

/// The group, sender and payload in the body of a frame. `None`: parse the body as JSON, which
/// also reports a malformed binary body.
#[must_use]
pub fn decode_message(body: &[u8]) -> Option<(&str, NodeId, &[u8])> {
    let (from, rest) = body.strip_prefix(&[frame::BINARY])?.split_first_chunk()?;
    let (length, rest) = rest.split_first_chunk()?;
    let (group, payload) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
    let group = std::str::from_utf8(group).ok()?;
    Some((group, NodeId(u32::from_le_bytes(*from)), payload))
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOLDEN: &[u8] = b"\x0c\0\0\0\0\x03\0\0\0\x02\0\0\0ab\xff";

    #[test]
    fn a_message_has_its_golden_bytes() {
        let mut bytes = Vec::new();
        encode_message(&mut bytes, "ab", NodeId(3), &[255]);
        assert_eq!(bytes, GOLDEN);
        assert_eq!(
            decode_message(&bytes[4..]),
            Some(("ab", NodeId(3), &[255][..]))
        );
    }

    #[test]
    fn truncated_bodies_and_forged_senders_are_refused() {
        for end in 4..GOLDEN.len() - 1 {
            assert_eq!(decode_message(&GOLDEN[4..end]), None);
        }
        assert!(decode_send(&GOLDEN[4..]).is_none());
    }
}
