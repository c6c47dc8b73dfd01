// SPDX-License-Identifier: GPL-2.0 WITH Linux-syscall-note
//! The values that a cluster daemon writes into the module's files in configfs and sysfs.
//!
//! Numbers are text in C notation: decimal, `0x` and hexadecimal, or `0` and octal. A text ends at
//! a zero byte: daemons write the byte that ends their strings, too.
//!
//! | Off | Size | An address (`struct sockaddr_storage`, 128 bytes) |
//! |---|---|---|
//! | 0 | 2 | family: 2 IPv4, 10 IPv6; byte order of the machine |
//! | 2 | 2 | port: 0 |
//! | 4 | 4 | IPv4: the address |
//! | 8 | 16 | IPv6: the address |

/// Bytes of an address.
pub const ADDRESS_LEN: usize = 128;

const AF_INET: u16 = 2;
const AF_INET6: u16 = 10;

/// The text of a write: without the zero byte that ends it, and without one line end.
pub fn text(written: &[u8]) -> &[u8] {
    let end = written.iter().position(|byte| *byte == 0);
    let text = written.get(..end.unwrap_or(written.len())).unwrap_or(&[]);
    text.strip_suffix(b"\n").unwrap_or(text)
}

/// A number that is written into a file. `None`: it is none, or does not fit.
pub fn number(written: &[u8]) -> Option<i64> {
    let text = text(written);
    let (negative, digits) = match text {
        [b'-', rest @ ..] => (true, rest),
        [b'+', rest @ ..] => (false, rest),
        _unsigned => (false, text),
    };
    let (radix, digits) = match digits {
        [b'0', b'x' | b'X', rest @ ..] => (16, rest),
        [b'0', rest @ ..] if !rest.is_empty() => (8, rest),
        _decimal => (10, digits),
    };
    if digits.is_empty() {
        return None;
    }
    let mut value = 0_i64;
    for digit in digits {
        let digit = char::from(*digit).to_digit(radix)?;
        value = value
            .checked_mul(i64::from(radix))?
            .checked_add(i64::from(digit))?;
    }
    Some(if negative { -value } else { value })
}

/// The same, for a word without a sign.
pub fn unsigned(written: &[u8]) -> Option<u32> {
    number(written).and_then(|value| u32::try_from(value).ok())
}

/// An address of a node: its 4 or 16 bytes in network order. `None`: another length or family, or a
/// port, which the module chooses.
pub fn address(written: &[u8]) -> Option<&[u8]> {
    if written.len() != ADDRESS_LEN {
        return None;
    }
    let (family, rest) = written.split_first_chunk()?;
    let (port, _) = rest.split_first_chunk::<2>()?;
    if *port != [0; 2] {
        return None;
    }
    match u16::from_ne_bytes(*family) {
        AF_INET => written.get(4..8),
        AF_INET6 => written.get(8..24),
        _other => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_read_as_c_reads_them() {
        let cases: [(&[u8], Option<i64>); 18] = [
            (b"0", Some(0)),
            (b"1\n", Some(1)),
            (b"21064\0", Some(21064)),
            (b"7\n\0rest", Some(7)),
            (b"0x10", Some(16)),
            (b"0XfF\n", Some(255)),
            (b"010", Some(8)),
            (b"-22", Some(-22)),
            (b"+5", Some(5)),
            (b"", None),
            (b"\n", None),
            (b"-", None),
            (b"0x", None),
            (b"08", None),
            (b" 1", None),
            (b"1 ", None),
            (b"1\n\n", None),
            (b"99999999999999999999", None),
        ];
        for (written, value) in cases {
            assert_eq!(number(written), value, "{written:?}");
        }
        assert_eq!(unsigned(b"4294967295"), Some(u32::MAX));
        assert_eq!(unsigned(b"4294967296"), None);
        assert_eq!(unsigned(b"-1"), None);
    }

    #[test]
    fn an_address_has_one_length_a_family_and_no_port() {
        let mut written = [0_u8; ADDRESS_LEN];
        written[..2].copy_from_slice(&AF_INET.to_ne_bytes());
        written[4..8].copy_from_slice(&[192, 0, 2, 1]);
        assert_eq!(address(&written), Some(&[192, 0, 2, 1][..]));
        assert_eq!(address(&written[..127]), None);
        assert_eq!(address(b""), None);
        written[3] = 1;
        assert_eq!(address(&written), None);
        written[3] = 0;
        written[..2].copy_from_slice(&AF_INET6.to_ne_bytes());
        assert_eq!(address(&written).map(<[u8]>::len), Some(16));
        written[..2].copy_from_slice(&1_u16.to_ne_bytes());
        assert_eq!(address(&written), None);
    }
}
