// SPDX-License-Identifier: GPL-2.0-only
//! Options of a fence agent, some of them secret.
//!
//! A secret value is written to the agent's standard input and nowhere else: it has no `Debug`,
//! and [`Options::scrub`] takes it out of whatever an agent printed.

use std::collections::BTreeMap;
use std::fmt;

/// Shown in place of a secret value.
const HIDDEN: &str = "***";

/// Longest line of a file with options, bytes: what the library of the stock agents reads.
const LINE_LIMIT: usize = 4096;

/// Values of switches, as agents read them.
const SWITCHES: [&str; 4] = ["yes", "on", "true", "false"];

/// The opening and closing quotes of shells and word processors. Agents remove only `"`.
const OTHER_QUOTES: [(char, char); 3] = [
    ('\'', '\''),
    ('\u{2018}', '\u{2019}'),
    ('\u{201c}', '\u{201d}'),
];

#[derive(Clone, PartialEq, Eq)]
struct Value {
    text: String,
    is_secret: bool,
    /// Its line, if it is from a secrets file.
    line: Option<usize>,
    is_name_secret: bool,
}

/// Options by name, in the order of names.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Options {
    values: BTreeMap<String, Value>,
    /// There are more that are not known here.
    is_partial: bool,
}

/// A line that is no option.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line} is not name=value in UTF-8")]
pub struct OptionsError {
    /// Number of the line, from 1. Its content is not repeated: it may be secret.
    pub line: usize,
}

/// Whether the name of an option says that its value is secret: a password, a script that prints
/// one, a token, an SNMP community or key material.
#[must_use]
pub fn is_secret(name: &str) -> bool {
    let name = name.to_ascii_lowercase().replace('-', "_");
    let parts = ["passw", "secret", "token"];
    let ends = ["_script", "_key", "_kg", "apikey"];
    let names = ["community", "key"];
    parts.iter().any(|part| name.contains(part))
        || ends.iter().any(|end| name.ends_with(end))
        || names.contains(&name.as_str())
}

/// Whether an agent reads `name=value` as exactly this one option. Otherwise it might find another
/// action in it, and report success for a node that still runs.
pub(super) fn is_one_option(name: &str, value: &str) -> bool {
    let is_legal = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    !name.is_empty() && name.chars().all(is_legal) && !value.contains(['\n', '\r', '\0'])
}

/// Why a value in a secrets file may include more than its author meant.
fn why_suspicious(text: &str) -> Option<&'static str> {
    let trimmed = text.trim();
    let inside = |open, close| trimmed.strip_prefix(open)?.strip_suffix(close);
    let is_double_quoted = inside('"', '"').is_some_and(|inner| !inner.contains('"'));
    let starts_comment = |word: &str| word.starts_with(['#', ';']) || word.starts_with("//");
    let has_comment = text.split(char::is_whitespace).skip(1).any(starts_comment);
    let has_other_quotes = OTHER_QUOTES
        .into_iter()
        .any(|(open, close)| inside(open, close).is_some());
    if has_comment && !is_double_quoted {
        Some("seems to end in a comment, which is part of the value; move it to a line of its own")
    } else if has_other_quotes {
        Some("has quotes that agents take as part of the value; use plain double quotes or none")
    } else if trimmed != text {
        Some("has a space around its value, which agents may keep; remove it if it is not meant")
    } else {
        None
    }
}

impl Options {
    /// Sets an option; the last value of a name wins. It is secret if its name says so, or
    /// `is_secret_too`.
    pub fn set(&mut self, name: &str, text: &str, is_secret_too: bool) {
        let value = Value {
            text: text.to_owned(),
            is_secret: is_secret_too || is_secret(name),
            line: None,
            is_name_secret: false,
        };
        self.values.insert(name.to_owned(), value);
    }

    /// There are more that are not known here: none of them is missing.
    pub fn set_partial(&mut self) {
        self.is_partial = true;
    }

    /// See [`Options::set_partial`].
    #[must_use]
    pub fn is_partial(&self) -> bool {
        self.is_partial
    }

    /// Removes an option, and returns its value if it was there.
    pub fn remove(&mut self, name: &str) -> Option<String> {
        self.values.remove(name).map(|value| value.text)
    }

    /// Adds the options of a file, all of them secret: `name=value` lines, comments with `#`.
    /// A value keeps its spaces, unless the line is written as `name = value`.
    ///
    /// # Errors
    /// The first line that is none of these; nothing was added then.
    pub fn add_secret_lines(&mut self, file: &[u8]) -> Result<(), OptionsError> {
        let mut read = Vec::new();
        for (at, line) in crate::decode(file).lines().enumerate() {
            let line = line.trim_start().trim_end_matches('\r');
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let error = OptionsError { line: at + 1 };
            let (name, value) = line
                .split_once('=')
                .filter(|(name, value)| is_one_option(name.trim(), value))
                .filter(|_| line.len() <= LINE_LIMIT && !line.contains(char::REPLACEMENT_CHARACTER))
                .ok_or(error)?;
            let is_spaced = name.ends_with(char::is_whitespace);
            let value = Value {
                text: if is_spaced { value.trim() } else { value }.to_owned(),
                is_secret: true,
                line: Some(at + 1),
                is_name_secret: false,
            };
            read.push((name.trim().to_owned(), value));
        }
        self.values.extend(read);
        Ok(())
    }

    /// The first line of a secrets file that has only a password with base64 padding, such as
    /// `c2VjcmV0==`. It parses as an option, but no agent could log in with it.
    #[must_use]
    pub fn bare_password_line(&self) -> Option<usize> {
        let is_padding = |text: &str| !text.is_empty() && text.chars().all(|c| c == '=');
        let values = self.values.values();
        let bare = values.filter(|value| is_padding(&value.text));
        bare.filter_map(|value| value.line).min()
    }

    /// The lines of a secrets file whose value may not be what its author meant, each with the
    /// reason. A password can have any of these forms, so the value is used as it is.
    #[must_use]
    pub fn suspicious_lines(&self) -> BTreeMap<usize, &'static str> {
        let values = self.values.values();
        values
            .filter_map(|value| value.line.zip(why_suspicious(&value.text)))
            .collect()
    }

    /// The line of an option that is from a secrets file.
    #[must_use]
    pub fn line_of(&self, name: &str) -> Option<usize> {
        self.values.get(name)?.line
    }

    /// Makes the unknown names from a secrets file secret. One may be part of a bare password.
    pub fn hide_names(&mut self, is_known: impl Fn(&str) -> bool) {
        for (name, value) in &mut self.values {
            value.is_name_secret = value.line.is_some() && !is_known(name);
        }
    }

    /// Adds all options of `other`; they win.
    pub fn extend(&mut self, other: &Self) {
        let is_partial = other.is_partial;
        let other = other.values.iter();
        let other = other.map(|(name, value)| (name.clone(), value.clone()));
        self.values.extend(other);
        self.is_partial |= is_partial;
    }

    /// Whether any value is secret.
    #[must_use]
    pub fn has_secrets(&self) -> bool {
        self.values.values().any(|value| value.is_secret)
    }

    /// Names of all options.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.values.keys().map(String::as_str)
    }

    /// The value of an option that is not secret.
    #[must_use]
    pub fn open(&self, name: &str) -> Option<&str> {
        let value = self.values.get(name).filter(|value| !value.is_secret)?;
        Some(&value.text)
    }

    /// The agent's input: one option a line.
    #[must_use]
    pub fn lines(&self) -> String {
        let lines = self.values.iter();
        lines
            .map(|(name, value)| format!("{name}={}\n", value.text))
            .collect()
    }

    /// The same with an action. It comes last, where it wins over whatever else an agent may take
    /// for one; `option`, its name of old, is left out.
    #[must_use]
    pub fn lines_with(&self, action: &str) -> String {
        let mut others = self.clone();
        others.remove("action");
        others.remove("option");
        format!("{}action={action}\n", others.lines())
    }

    /// Length of the longest secret, bytes.
    #[must_use]
    pub fn longest_secret(&self) -> usize {
        self.secrets().map(str::len).max().unwrap_or(0)
    }

    fn secrets(&self) -> impl Iterator<Item = &str> {
        let secret = self.values.values().filter(|value| value.is_secret);
        let names = self
            .values
            .iter()
            .filter(|(_, it)| it.is_name_secret)
            .map(|(name, _)| name);
        let texts = secret
            .map(|value| &value.text)
            .chain(names)
            .map(|it| it.trim());
        // A switch in a file of secrets hides nothing, and every other word contains it.
        texts.filter(|text| text.len() > 1 && !SWITCHES.contains(&text.to_lowercase().as_str()))
    }

    /// `text` without any secret value, quoted or not.
    #[must_use]
    pub fn scrub(&self, text: &str) -> String {
        let mut secrets: Vec<&str> = self.secrets().collect();
        // One may be a part of another.
        secrets.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
        let mut clean = text.to_owned();
        for secret in secrets {
            let bare = secret
                .strip_prefix('"')
                .and_then(|secret| secret.strip_suffix('"'))
                .filter(|bare| !bare.is_empty());
            clean = clean.replace(secret, HIDDEN);
            if let Some(bare) = bare {
                clean = clean.replace(bare, HIDDEN);
            }
        }
        clean
    }
}

impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = self.values.iter().map(|(name, value)| {
            let text = if value.is_secret { HIDDEN } else { &value.text };
            (name, text)
        });
        f.debug_map().entries(shown).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options() -> Options {
        let mut options = Options::default();
        options.set("ip", "192.0.2.1", false);
        options.set("password", "hunter2", false);
        options.set("pin", "1234", true);
        options
    }

    #[test]
    fn names_of_stock_agents_that_carry_secrets_are_known() {
        for name in [
            "password",
            "passwd",
            "password-script",
            "passwd_script",
            "snmp_priv_passwd",
            "snmp_priv_passwd_script",
            "identity_key",
            "secret_key",
            "token",
            "hexadecimal_kg",
            "community",
            "api_key",
            "key",
        ] {
            assert!(is_secret(name), "{name}");
        }
        for name in [
            "ip",
            "username",
            "plug",
            "key_file",
            "action",
            "power_timeout",
            "method",
        ] {
            assert!(!is_secret(name), "{name}");
        }
    }

    #[test]
    fn a_secret_is_in_the_lines_for_the_agent_and_nowhere_else() {
        let options = options();
        assert_eq!(
            options.lines(),
            "ip=192.0.2.1\npassword=hunter2\npin=1234\n"
        );
        let debug = format!("{options:?}");
        assert!(
            !debug.contains("hunter2") && !debug.contains("1234"),
            "{debug}"
        );
        assert_eq!(options.open("password"), None);
        assert_eq!(options.open("ip"), Some("192.0.2.1"));
        let said = options.scrub("login with hunter2 and 'hunter2', pin 1234, to 192.0.2.1");
        assert_eq!(said, "login with *** and '***', pin ***, to 192.0.2.1");
    }

    #[test]
    fn no_option_replaces_the_action() {
        let mut options = Options::default();
        options
            .add_secret_lines(b"action=on\noption=status\nplug=1\n")
            .unwrap();
        assert_eq!(options.lines_with("off"), "plug=1\naction=off\n");
        assert!(options.add_secret_lines(b"x=1\raction=status\n").is_err());
    }

    #[test]
    fn the_longer_secret_is_taken_out_first_and_quotes_hide_nothing() {
        let mut options = Options::default();
        options.set("password", "abc", false);
        options.set("token", "abcdef", false);
        options.set("secret", "\"quoted one\"", false);
        assert_eq!(options.scrub("abcdef abc quoted one"), "*** *** ***");
    }

    #[test]
    fn a_file_of_options_is_read_whole_or_not_at_all() {
        let mut options = Options::default();
        let text = "# power of rack 4\n\nusername = admin\npassword=a=b c\r\n";
        options.add_secret_lines(text.as_bytes()).unwrap();
        assert_eq!(options.lines(), "password=a=b c\nusername=admin\n");
        assert_eq!(options.open("username"), None, "all of it is secret");
        options.set("ssl", "1", true);
        options.set("lanplus", "on", true);
        assert_eq!(
            options.scrub("port 161 on"),
            "port 161 on",
            "switches are left alone"
        );
        let mut none = Options::default();
        let error = none.add_secret_lines(b"a=1\nhunter2\n").unwrap_err();
        assert_eq!(error, OptionsError { line: 2 });
        assert!(!error.to_string().contains("hunter2"));
        assert_eq!(none, Options::default());
    }

    #[test]
    fn a_secrets_file_is_read_as_typed_or_questioned() {
        let read = |text: &str| {
            let mut options = Options::default();
            options.add_secret_lines(text.as_bytes()).unwrap();
            options
        };
        for text in ["\u{feff}password=x y", "  # note\n\tpassword = x y \r\n"] {
            assert_eq!(read(text).lines(), "password=x y\n");
            assert!(read(text).suspicious_lines().is_empty());
        }
        for value in ["x#y", "#x", "\"x # y\"", "http://x", "it's", "eA=="] {
            let options = read(&format!("password={value}"));
            assert!(options.suspicious_lines().is_empty(), "{value}");
            assert_eq!(options.bare_password_line(), None, "{value}");
        }
        for (value, reason) in [
            ("x # rack 4", "comment"),
            ("x\t#rack", "comment"),
            ("x ; rack 4", "comment"),
            ("\"x\" # rack \"4\"", "comment"),
            (" x", "space"),
            ("x ", "space"),
            ("'x'", "quotes"),
            ("\u{201c}x\u{201d}", "quotes"),
        ] {
            let line = format!("password={value}\n");
            let options = read(&format!("\n{line}"));
            assert!(options.suspicious_lines()[&2].contains(reason), "{value}");
            assert_eq!(options.lines(), line);
        }
        assert_eq!(read("\nc2VjcmV0==").bare_password_line(), Some(2));
        let mut bare = read("hunter=22\nusername=ada");
        bare.hide_names(|name| name == "username");
        assert_eq!(bare.scrub("username: hunter=22"), "username: ***=***");
    }
}
