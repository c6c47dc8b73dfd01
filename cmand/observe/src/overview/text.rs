// SPDX-License-Identifier: GPL-2.0-only
//! Text that is safe to display, and its emphasis.

use cluster_rt::text::one_line;

use crate::health::Severity;

/// The most bytes of one text.
const LIMIT: usize = 600;

/// A bounded string of printable characters.
#[derive(Debug)]
pub struct Text(String);

impl Text {
    pub(super) fn new(text: &str) -> Self {
        let mut text = one_line(text);
        if text.len() > LIMIT {
            text = format!("{}…", &text[..text.floor_char_boundary(LIMIT)]);
        }
        Self(text)
    }
}

impl std::ops::Deref for Text {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

/// How good a state is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tone {
    /// Neutral or unknown.
    Plain,
    /// Working.
    Good,
    /// Degraded.
    Warn,
    /// Failed or blocked.
    Bad,
}

impl Tone {
    /// A character that conveys the tone without colour.
    #[must_use]
    pub fn symbol(self) -> &'static str {
        match self {
            Self::Plain => "·",
            Self::Good => "✓",
            Self::Warn => "!",
            Self::Bad => "✕",
        }
    }
}

impl From<Severity> for Tone {
    fn from(severity: Severity) -> Self {
        match severity {
            Severity::Ok => Self::Good,
            Severity::Warning => Self::Warn,
            Severity::Critical => Self::Bad,
        }
    }
}

pub(super) fn count(count: usize, noun: &str) -> String {
    match count {
        0 => format!("no {noun}s"),
        1 => format!("1 {noun}"),
        _ => format!("{count} {noun}s"),
    }
}
