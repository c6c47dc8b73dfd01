// SPDX-License-Identifier: GPL-2.0-only
//! The input files: their encodings, places in them, and the error for one that cannot be parsed.

use schemars::JsonSchema;
use serde::Serialize;

/// One of the input files.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(super) enum Origin {
    Corosync,
    Cib,
    Dlm,
    Sbd,
}

impl Origin {
    /// The name by which remarks refer to the file.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Corosync => "corosync.conf",
            Self::Cib => "CIB",
            Self::Dlm => "dlm.conf",
            Self::Sbd => "sbd's file",
        }
    }

    pub(super) fn at(self, line: usize) -> Place {
        let origin = Some(self);
        Place { origin, line }
    }
}

/// A line of an input file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
pub(super) struct Place {
    /// The input that the line is in. Absent if there is no line.
    #[serde(rename = "source", skip_serializing_if = "Option::is_none")]
    pub(super) origin: Option<Origin>,
    /// Counted from 1; 0 if there is none.
    pub(super) line: usize,
}

impl Place {
    /// For a remark about the result as a whole.
    pub(super) const NONE: Self = Self {
        origin: None,
        line: 0,
    };

    pub(super) fn malformed(self, message: impl Into<String>) -> Malformed {
        Malformed {
            place: self,
            message: message.into(),
        }
    }
}

/// A file is truncated, or is not in the expected format.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Malformed {
    pub(super) place: Place,
    pub(super) message: String,
}

/// The text of a file, with `\n` as line ending.
///
/// Undecodable bytes become U+FFFD. They are harmless in comments, and a translated value that
/// has one becomes a TO DO.
pub(super) fn decode(bytes: &[u8], origin: Origin) -> Result<String, Malformed> {
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] => utf8(rest),
        _ if declares_latin1(bytes) => bytes.iter().copied().map(char::from).collect(),
        _ => utf8(bytes),
    };
    // DOS editors end a file with Ctrl-Z.
    let text = text.trim_end_matches('\u{1a}');
    let text = if text.contains('\n') {
        text.replace("\r\n", "\n")
    } else {
        text.replace('\r', "\n")
    };
    match text.lines().position(|line| line.contains('\0')) {
        Some(index) => {
            let message = "NUL byte: the file is damaged, or is not a text file";
            Err(origin.at(index + 1).malformed(message))
        }
        None => Ok(text),
    }
}

fn utf8(bytes: &[u8]) -> String {
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        match chunk.invalid() {
            [] => {}
            // A Latin-1 no-break space, which corosync accepts as indentation.
            [0xa0] => text.push('\u{a0}'),
            _ => text.push(char::REPLACEMENT_CHARACTER),
        }
    }
    text
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> String {
    let (pairs, rest) = bytes.as_chunks();
    let mut units: Vec<u16> = pairs.iter().copied().map(unit).collect();
    units.extend(rest.iter().map(|_| 0xfffd));
    String::from_utf16_lossy(&units)
}

fn declares_latin1(bytes: &[u8]) -> bool {
    let first = bytes.split(|byte| *byte == b'>').next().unwrap_or_default();
    let first = String::from_utf8_lossy(first).to_ascii_lowercase();
    let names = ["iso-8859-1\"", "iso-8859-1'", "latin1"];
    first.starts_with("<?xml") && names.iter().any(|name| first.contains(name))
}
