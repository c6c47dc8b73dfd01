// SPDX-License-Identifier: GPL-2.0-only
//! The Differentiated Services code point, by which switches give cluster traffic priority.

use crate::corosync;

/// The highest code point. It has six bits.
pub const MAX: u8 = 63;

/// Parses a value of corosync's `ip_dscp`: a number as in C, or a name such as `cs6`, `af41`, `ef`.
#[must_use]
pub fn parse(text: &str) -> Option<u8> {
    let value = match *text.to_ascii_lowercase().as_bytes() {
        [b'e', b'f'] => 46,
        [b'c', b's', class @ b'0'..=b'7'] => (class - b'0') << 3,
        [b'a', b'f', class @ b'1'..=b'4', drop @ b'1'..=b'3'] => {
            (class - b'0') << 3 | (drop - b'0') << 1
        }
        [b'0', b'x', ..] => u8::from_str_radix(&text[2..], 16).ok()?,
        [b'0', _, ..] => u8::from_str_radix(text, 8).ok()?,
        _ => text.parse().ok()?,
    };
    (value <= MAX).then_some(value)
}

/// The code point that a `corosync.conf` asks for, if it has a valid one.
#[must_use]
pub fn of_corosync_conf(file: &[u8]) -> Option<u8> {
    let lines = corosync::lines(file);
    let mut values = lines
        .iter()
        .filter_map(|line| line.strip_prefix("ip_dscp:"));
    parse(values.next_back()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_numbers_are_those_of_corosync() {
        let values = ["ef", "CS6", "af41", "af13", "46", "0x2e", "010", "0"].map(parse);
        assert_eq!(values, [46, 48, 34, 14, 46, 46, 8, 0].map(Some));
        assert_eq!(["64", "cs8", "af51", "", "-1", "0x"].map(parse), [None; 6]);
    }

    #[test]
    fn the_last_line_that_is_no_comment_counts() {
        let file = b"totem {\r\n\tip_dscp: cs1\r\n\tip_dscp :  ef\r\n\t# ip_dscp: cs2\r\n}\r\n";
        assert_eq!(of_corosync_conf(file), Some(46));
        assert_eq!(of_corosync_conf(b"totem {\n}\n"), None);
    }
}
