// SPDX-License-Identifier: GPL-2.0-only
//! The terminal in full-screen mode, which shows styled lines.

use std::io;
use std::io::Write;

use crossterm::cursor;
use crossterm::execute;
use crossterm::queue;
use crossterm::style::PrintStyledContent;
use crossterm::style::StyledContent;
use crossterm::terminal;
use unicode_width::UnicodeWidthChar;

/// Text of one style.
pub(super) type Span = StyledContent<String>;

/// One row of the screen.
pub(super) type Line = Vec<Span>;

/// Dropping it restores the terminal, also after a panic.
pub(super) struct Terminal {
    /// The output that made the screen. Repeating it would flicker, and cost traffic over ssh.
    shown: Vec<u8>,
}

impl Terminal {
    pub(super) fn open() -> io::Result<Self> {
        terminal::enable_raw_mode()?;
        let opened = Terminal { shown: Vec::new() };
        execute!(io::stdout(), terminal::EnterAlternateScreen, cursor::Hide)?;
        Ok(opened)
    }

    /// Makes the next [`Terminal::show`] draw even the same lines, as a resize requires.
    pub(super) fn invalidate(&mut self) {
        self.shown.clear();
    }

    /// Shows one line in each row, cut off after `width` columns.
    pub(super) fn show(&mut self, lines: &[Line], width: usize) -> io::Result<()> {
        let mut output = Vec::new();
        for (row, line) in (0..).zip(lines) {
            let clear = terminal::Clear(terminal::ClearType::CurrentLine);
            queue!(output, cursor::MoveTo(0, row), clear)?;
            for span in clip(line, width) {
                queue!(output, PrintStyledContent(span))?;
            }
        }
        if output != self.shown {
            io::stdout().write_all(&output)?;
            io::stdout().flush()?;
            self.shown = output;
        }
        Ok(())
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        // These fail only if the terminal is gone.
        let _ = execute!(io::stdout(), terminal::LeaveAlternateScreen, cursor::Show);
        let _ = terminal::disable_raw_mode();
    }
}

/// The start of a line that fits into `width` columns, without control characters.
fn clip(line: &Line, width: usize) -> Line {
    let mut used = 0;
    let mut clipped = Line::new();
    for span in line {
        let mut text = String::new();
        for character in span.content().chars().filter(|c| !c.is_control()) {
            used += character.width().unwrap_or(0);
            if used <= width {
                text.push(character);
            }
        }
        clipped.push(span.style().apply(text));
    }
    clipped
}

#[cfg(test)]
mod tests {
    use crossterm::style::Stylize;

    use super::*;

    #[test]
    fn a_line_is_cut_between_characters_and_loses_its_control_characters() {
        let line = vec!["a\x1b".to_owned().bold(), "日本b".to_owned().dim()];
        let expected = vec!["a".to_owned().bold(), "日".to_owned().dim()];
        assert_eq!(clip(&line, 4), expected);
    }
}
