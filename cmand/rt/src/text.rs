// SPDX-License-Identifier: GPL-2.0-only
//! Text for people: durations, and names that come from programs or other nodes.

use std::borrow::Cow;

/// Whether a character controls a terminal or the direction of writing, or takes no space.
#[must_use]
pub fn is_invisible(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}')
        || matches!(c, '\u{2060}'..='\u{206f}' | '\u{feff}')
}

/// Escapes the invisible characters, so that a text cannot begin a line of its own.
#[must_use]
pub fn one_line(text: &str) -> String {
    escape(text, is_invisible, |c| c.escape_debug().collect()).into_owned()
}

/// Escapes the control characters other than newlines and tabs. The other invisible ones stay,
/// because the text may be a file that is read again.
#[must_use]
pub fn printable(text: &str) -> Cow<'_, str> {
    let is_command = |c: char| c.is_control() && c != '\n' && c != '\t';
    escape(text, is_command, |c| c.escape_debug().collect())
}

/// Escapes the invisible characters that JSON and TOML permit in quotes, in their own syntax.
#[must_use]
pub fn printable_source(source: &str) -> Cow<'_, str> {
    escape(
        source,
        |c| is_invisible(c) && c != '\n',
        |c| format!("\\u{:04x}", u32::from(c)),
    )
}

fn escape(text: &str, is_escaped: fn(char) -> bool, spell: fn(char) -> String) -> Cow<'_, str> {
    if !text.contains(is_escaped) {
        return Cow::Borrowed(text);
    }
    let shown = |c: char| if is_escaped(c) { spell(c) } else { c.into() };
    Cow::Owned(text.chars().map(shown).collect())
}

/// A duration in at most two units, rounded down.
#[must_use]
pub fn duration(ms: u64) -> String {
    let two = |(large, unit): (u64, &str), (small, small_unit): (u64, &str)| match small {
        0 => format!("{large} {unit}"),
        _ => format!("{large} {unit} {small} {small_unit}"),
    };
    match (ms / 1000, ms % 1000 / 100) {
        (0, _) if ms > 0 => format!("{ms} ms"),
        (s @ ..120, 0) => format!("{s} s"),
        (s @ ..120, tenths) => format!("{s}.{tenths} s"),
        (s @ ..7200, _) => two((s / 60, "min"), (s % 60, "s")),
        (s @ ..172_800, _) => two((s / 3600, "h"), (s % 3600 / 60, "min")),
        (s, _) => two((s / 86_400, "days"), (s % 86_400 / 3600, "h")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_terminal_is_given_no_commands() {
        let harmless = "\u{feff}\u{200b}e\u{301} \t£\u{a0}\"日本\" \\\n";
        assert_eq!(printable(harmless), harmless);
        let hostile = "\x1b[2J\r\x7f\u{9b}\u{202e}\n";
        assert_eq!(one_line(hostile), r"\u{1b}[2J\r\u{7f}\u{9b}\u{202e}\n");
    }

    #[test]
    fn printable_json_has_the_same_meaning() {
        let text = String::from_iter(('\0'..='\u{ffff}').filter(|c| is_invisible(*c)));
        let json = serde_json::to_string(&text).unwrap();
        let source = printable_source(&json);
        assert_eq!(printable(&source), source);
        assert_eq!(serde_json::from_str::<String>(&source).unwrap(), text);
    }

    #[test]
    fn a_duration_has_at_most_two_units() {
        for (ms, expected) in [
            (0, "0 s"),
            (250, "250 ms"),
            (5099, "5 s"),
            (119_999, "119.9 s"),
            (120_000, "2 min"),
            (7_199_000, "119 min 59 s"),
            (7_260_000, "2 h 1 min"),
            (176_400_000, "2 days 1 h"),
        ] {
            assert_eq!(duration(ms), expected);
        }
    }
}
