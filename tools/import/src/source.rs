// SPDX-License-Identifier: GPL-2.0-only
//! The input files: their text, places in them, and the error for one that cannot be parsed.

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
    let text = cmand_config::decode(bytes).replace("\r\n", "\n");
    match text.lines().position(|line| line.contains('\0')) {
        Some(index) => {
            let message = "NUL byte: the file is damaged, or must be converted to UTF-8 with iconv";
            Err(origin.at(index + 1).malformed(message))
        }
        None => Ok(text),
    }
}
