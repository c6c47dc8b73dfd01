// SPDX-License-Identifier: GPL-2.0-only
//! Text in aligned columns.

use std::io;

use unicode_width::UnicodeWidthStr;

use crate::Colour;
use crate::Screen;
use crate::one_line;

/// A field of a [`Table`], on one line. It is aligned to the left by default.
#[derive(Debug)]
pub struct Cell {
    text: String,
    is_right: bool,
    colour: Option<Colour>,
}

impl<T: ToString> From<T> for Cell {
    fn from(text: T) -> Self {
        Self {
            text: one_line(&text.to_string()),
            is_right: false,
            colour: None,
        }
    }
}

impl Cell {
    /// A field that is aligned to the right.
    pub fn right(text: impl ToString) -> Self {
        Self {
            is_right: true,
            ..text.into()
        }
    }

    /// A field in a colour.
    pub fn painted(colour: Colour, text: &str) -> Self {
        Self {
            colour: Some(colour),
            ..text.into()
        }
    }
}

/// Columns that are two spaces apart. The last field of a row widens no column, so a row with one
/// field is a heading. An empty first field indents a row.
#[derive(Debug, Default)]
pub struct Table {
    rows: Vec<Vec<Cell>>,
}

impl Table {
    /// Appends a row.
    pub fn push<const N: usize>(&mut self, row: [Cell; N]) {
        self.rows.push(row.into());
    }

    /// Writes all rows.
    pub fn write(&self, out: &mut impl Screen) -> io::Result<()> {
        let mut widths = Vec::new();
        for (_, padded) in self.rows.iter().filter_map(|row| row.split_last()) {
            widths.resize(widths.len().max(padded.len()), 0);
            for (width, cell) in widths.iter_mut().zip(padded) {
                *width = cell.text.width().max(*width);
            }
        }
        for row in &self.rows {
            for (column, cell) in row.iter().enumerate() {
                let is_last = column + 1 == row.len();
                let gap = if is_last {
                    0
                } else {
                    widths[column] - cell.text.width()
                };
                let (before, after) = if cell.is_right { (gap, 0) } else { (0, gap) };
                write!(out, "{}", " ".repeat(before))?;
                match cell.colour {
                    Some(colour) => out.paint(colour, &cell.text)?,
                    None => write!(out, "{}", cell.text)?,
                }
                write!(
                    out,
                    "{}{}",
                    " ".repeat(after),
                    if is_last { "\n" } else { "  " }
                )?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_as_wide_as_a_terminal_shows_them() {
        let mut table = Table::default();
        table.push(["A long heading".into()]);
        table.push(["".into(), "日本".into(), Cell::right(7), "x".into()]);
        table.push(["".into(), "é\n".into(), Cell::right(100), "y".into()]);
        let mut out = Vec::new();
        table.write(&mut out).unwrap();
        let expected = "A long heading\n  日本    7  x\n  é\\n   100  y\n";
        assert_eq!(String::from_utf8(out).unwrap(), expected);
    }
}
