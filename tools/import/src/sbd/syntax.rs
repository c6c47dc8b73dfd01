// SPDX-License-Identifier: GPL-2.0-only
//! The syntax of sbd's environment file.
//!
//! systemd reads the file for the daemon, and a shell reads it for `external/sbd`. This parser
//! accepts the assignments of both: `A = b c` and `A=b;c` as systemd does, `export A=b # c` as a
//! shell does. It runs and expands nothing.

use super::options;
use crate::document::Form;
use crate::document::Item;
use crate::remarks::Remarks;
use crate::source;
use crate::source::Malformed;
use crate::source::Origin;

/// The names of the sections that stand for what is not a plain assignment.
const COMMAND: &str = "command";
const EXPANSION: &str = "expansion";
const SHELL_ONLY: &str = "shell syntax";

/// The value of an assignment.
#[derive(Debug, Default)]
struct Value {
    text: String,
    has_expansion: bool,
    /// Whether a comment or another statement follows on its line.
    is_followed: bool,
}

/// The variables as settings, followed by the options in `SBD_OPTS`.
pub(crate) fn parse(bytes: &[u8]) -> Result<Item, Malformed> {
    let text = source::decode(bytes, Origin::Sbd)?;
    let mut root = Item::new(Origin::Sbd.at(1), Form::Section, Origin::Sbd.name(), "");
    let (mut rest, mut has_assignment) = (text.trim_start(), false);
    let (mut line, mut counted) = (1, 0);
    while !rest.is_empty() {
        let offset = text.len() - rest.len();
        line += text[counted..offset].matches('\n').count();
        counted = offset;
        let place = Origin::Sbd.at(line);
        let mut add = |form, name: &str, value: &str| {
            root.children.push(Item::new(place, form, name, value));
        };
        let exported = after_export(rest);
        if let Some((name, after)) = assignment(exported.unwrap_or(rest)) {
            let message = format!("a quote in {name} is not closed; is the file truncated?");
            let value;
            (value, rest) = self::value(after).ok_or_else(|| place.malformed(message))?;
            has_assignment = true;
            if value.has_expansion {
                add(Form::Section, EXPANSION, name);
            } else {
                add(Form::Setting, name, value.text.trim());
            }
            if exported.is_some() || value.is_followed {
                add(Form::Section, SHELL_ONLY, name);
            }
        } else {
            if !rest.starts_with(['#', ';']) && exported.is_none() {
                add(Form::Section, COMMAND, "");
            }
            rest = rest.split_once('\n').map_or("", |(_, next)| next);
        }
        rest = rest.trim_start();
    }
    if let Some(first) = root.children.first().filter(|_| !has_assignment) {
        let message = "expected NAME=VALUE; is this sbd's environment file?";
        return Err(first.place.malformed(message));
    }
    let line = root.settings().rfind(|item| item.name == "SBD_OPTS");
    let options = line.map(options::parse).unwrap_or_default();
    root.children.extend(options);
    Ok(root)
}

/// Remarks on the lines that are not plain assignments.
pub(super) fn remark_on_shell(root: &Item, remarks: &mut Remarks) {
    for item in root.named(COMMAND) {
        let message = "this line is not an assignment and was left out; if it sets variables, \
                       write them as NAME=VALUE and import again";
        remarks.todo(item.cover(), message);
    }
    for item in root.named(EXPANSION) {
        let message = format!(
            "{} has a shell expansion and was left out; write its value and import again",
            item.peek()
        );
        remarks.todo(item.cover(), message);
    }
    for item in root.named(SHELL_ONLY) {
        let message = format!(
            "{} was read as a shell reads it. systemd does not understand `export`, or text after \
             a value, so sbd may have run with another value",
            item.peek()
        );
        remarks.note(item.cover(), message);
    }
}

fn is_blank(c: char) -> bool {
    c.is_whitespace() && c != '\n'
}

fn after_export(text: &str) -> Option<&str> {
    let rest = text.strip_prefix("export")?.strip_prefix(is_blank)?;
    Some(rest.trim_start_matches(is_blank))
}

/// The name at the start of the text, and what follows its `=`.
fn assignment(text: &str) -> Option<(&str, &str)> {
    let length = text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_')?;
    let (name, rest) = text.split_at(length);
    let rest = rest.trim_start_matches(is_blank).strip_prefix('=')?;
    (!name.is_empty()).then_some((name, rest))
}

/// The value at the start of the text, and the text after it. `None`: a quote is not closed.
fn value(text: &str) -> Option<(Value, &str)> {
    let is_separator = |c| is_blank(c) || c == ';';
    let (mut value, mut quote, mut chars) = (Value::default(), None, text.chars());
    while let Some(c) = chars.next() {
        match (quote, c) {
            (None, '\n') => break,
            (None, '"' | '\'') => quote = Some(c),
            (Some(open), _) if open == c => quote = None,
            (Some('\''), _) => value.text.push(c),
            (_, '\\') => match chars.next() {
                None | Some('\n') => {}
                Some(next) if quote.is_none() || "\"\\`$".contains(next) => value.text.push(next),
                Some(next) => value.text.extend([c, next]),
            },
            (_, '$' | '`') => value.has_expansion = true,
            (None, _) if is_separator(c) => {
                let next = chars.as_str().trim_start_matches(is_separator);
                value.is_followed = next.starts_with('#')
                    || after_export(next).is_some()
                    || assignment(next).is_some();
                let is_last = next.is_empty() || next.starts_with('\n');
                if value.is_followed || (is_last && !value.text.trim().is_empty()) {
                    return Some((value, next));
                }
                value.text.push(c);
            }
            _ => value.text.push(c),
        }
    }
    quote.is_none().then_some((value, chars.as_str()))
}
