// SPDX-License-Identifier: GPL-2.0-only
//! Colour for the few words that carry a verdict. The words alone must say the same.

use std::io;
use std::io::Write;

use anstyle::AnsiColor;
use anstyle::Style;

/// How good the state is that a word names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Colour {
    /// Working.
    Green,
    /// Degraded.
    Yellow,
    /// Failed.
    Red,
}

impl Colour {
    pub(crate) fn style(self) -> Style {
        match self {
            Self::Green => AnsiColor::Green.on_default(),
            Self::Yellow => AnsiColor::Yellow.on_default().bold(),
            Self::Red => AnsiColor::Red.on_default().bold(),
        }
    }
}

/// An output that may show colours.
pub trait Screen: Write {
    /// Writes a text in a colour, if the output has colours.
    fn paint(&mut self, _colour: Colour, text: &str) -> io::Result<()> {
        self.write_all(text.as_bytes())
    }
}

impl Screen for Vec<u8> {}
