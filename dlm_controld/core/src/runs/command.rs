// SPDX-License-Identifier: GPL-2.0-only
//! The commands that one node may have run on the others: those that the stock daemon allows.

/// Longest command line, bytes: libdlmcontrol's buffer without its terminator.
const LENGTH_MAX: usize = 1023;

/// Most words in a command line, as in the stock daemon.
const WORDS_MAX: usize = 32;

/// The first words of the allowed commands.
const ALLOWED: [&[&str]; 2] = [&["lvm", "lvchange", "--refresh"], &["lvm", "lvs"]];

/// Why a command line is refused. Nothing was run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    /// It has too many bytes or words.
    #[error("the command is longer than {LENGTH_MAX} bytes or {WORDS_MAX} words")]
    TooLong,
    /// It has a character outside printable ASCII, or an unknown escape.
    #[error("the command has an invalid character or escape")]
    Syntax,
    /// It is not on the list.
    #[error("only `lvm lvchange --refresh` and `lvm lvs` are allowed")]
    NotAllowed,
}

/// An allowed invocation of `lvm`. No shell ever interprets it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Command {
    arguments: Vec<String>,
}

impl Command {
    /// Splits a line at white space. A backslash escapes white space or a backslash.
    ///
    /// # Errors
    /// [`CommandError`]. The stock daemon truncates a malformed line and runs the rest; here it is
    /// refused, because a truncated `lvchange` could name other volumes.
    pub fn parse(line: &str) -> Result<Self, CommandError> {
        let mut words = split(line)?;
        if line.len() > LENGTH_MAX || words.len() > WORDS_MAX {
            return Err(CommandError::TooLong);
        }
        let begins = |allowed: &&[&str]| words.iter().take(allowed.len()).eq(allowed.iter());
        if !ALLOWED.iter().any(begins) {
            return Err(CommandError::NotAllowed);
        }
        let arguments = words.split_off(1);
        Ok(Self { arguments })
    }

    /// The arguments of `lvm`.
    #[must_use]
    pub fn arguments(&self) -> &[String] {
        &self.arguments
    }
}

fn split(line: &str) -> Result<Vec<String>, CommandError> {
    let (mut words, mut word) = (Vec::new(), String::new());
    let mut letters = line.chars();
    while let Some(letter) = letters.next() {
        if letter == '\\' {
            let escaped = letters.next();
            let escaped = escaped.filter(|next| *next == '\\' || next.is_ascii_whitespace());
            word.push(escaped.ok_or(CommandError::Syntax)?);
        } else if letter.is_ascii_graphic() {
            word.push(letter);
        } else if letter.is_ascii_whitespace() {
            words.push(std::mem::take(&mut word));
        } else {
            return Err(CommandError::Syntax);
        }
    }
    words.push(word);
    words.retain(|word| !word.is_empty());
    Ok(words)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn allowed_commands_are_split_without_a_shell() {
        let cases: [(&str, &[&str]); 3] = [
            (
                "lvm lvchange --refresh --partial --nolocking vg/lv",
                &["lvchange", "--refresh", "--partial", "--nolocking", "vg/lv"],
            ),
            (" lvm\tlvs ", &["lvs"]),
            (r"lvm lvs a\ b\\ ; $c", &["lvs", r"a b\", ";", "$c"]),
        ];
        for (line, arguments) in cases {
            assert_eq!(Command::parse(line).unwrap().arguments(), arguments);
        }
    }

    #[test]
    fn everything_else_is_refused() {
        let long = format!("lvm lvs {}", "a".repeat(LENGTH_MAX));
        let many = format!("lvm lvs{}", " a".repeat(WORDS_MAX - 1));
        for (line, error) in [
            ("", CommandError::NotAllowed),
            ("lvm", CommandError::NotAllowed),
            ("lvm lvchange", CommandError::NotAllowed),
            ("lvm lvchange -an --refresh vg", CommandError::NotAllowed),
            ("lvm lvscan", CommandError::NotAllowed),
            ("./lvm lvs", CommandError::NotAllowed),
            (r"lvm\ lvs", CommandError::NotAllowed),
            (r"lvm lvs a\", CommandError::Syntax),
            (r"lvm lvs a\b", CommandError::Syntax),
            ("lvm lvs a\0b", CommandError::Syntax),
            ("lvm lvs \u{e4}", CommandError::Syntax),
            (&long, CommandError::TooLong),
            (&many, CommandError::TooLong),
        ] {
            assert_eq!(Command::parse(line), Err(error), "{line}");
        }
    }
}
