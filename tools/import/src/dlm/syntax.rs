// SPDX-License-Identifier: GPL-2.0-only
//! The syntax of dlm.conf: `option=value` lines, and directives with `key=value` arguments.
//!
//! As in dlm_controld, `connect`, `unfence` and `master` lines belong to the `device` or
//! `lockspace` directly above them. Any other such line stays at the top level, where nothing
//! reads it.

use crate::document::Form;
use crate::document::Item;
use crate::source::Malformed;
use crate::source::Origin;
use crate::source::Place;
use crate::source::decode;

/// The directives, and whether a name and an agent follow the keyword.
const DIRECTIVES: [(&str, bool, bool); 8] = [
    ("device", true, true),
    ("connect", true, false),
    ("unfence", true, false),
    ("fence_all", false, true),
    ("unfence_all", false, false),
    ("lockspace", true, false),
    ("master", true, false),
    ("node", false, false),
];

pub(crate) fn parse(bytes: &[u8]) -> Result<Item, Malformed> {
    let text = decode(bytes, Origin::Dlm)?;
    let mut root = Item::new(Origin::Dlm.at(1), Form::Section, "the file", "");
    let mut is_continued = false;
    for (index, line) in text.lines().enumerate() {
        let (place, content) = (Origin::Dlm.at(index + 1), line.trim());
        if content.is_empty() || content.starts_with('#') {
            is_continued &= !content.is_empty();
            continue;
        }
        let mut item = parse_line(content, place)?;
        if line.starts_with(char::is_whitespace) {
            // dlm_controld ignores the line, which its author may not have known.
            item.name = format!("the indented line {}", item.name);
        }
        match root.children.last_mut() {
            Some(above) if is_continued && belongs_to(&item, above) => above.children.push(item),
            Some(_) | None => root.children.push(item),
        }
        is_continued = true;
    }
    Ok(root)
}

fn belongs_to(item: &Item, above: &Item) -> bool {
    let parent = match item.name.as_str() {
        "connect" | "unfence" => "device",
        "unfence_all" => "fence_all",
        "master" => "lockspace",
        _ => return false,
    };
    above.form == Form::Section && above.name == parent && above.peek() == item.peek()
}

fn parse_line(line: &str, place: Place) -> Result<Item, Malformed> {
    let mut words = line
        .split_whitespace()
        .take_while(|word| !word.starts_with('#'));
    let keyword = words.next().unwrap_or_default();
    let Some((_, has_name, has_agent)) = DIRECTIVES.iter().find(|(name, ..)| *name == keyword)
    else {
        return option(line, place);
    };
    let mut positional = |what: &str| {
        let word = words.next().filter(|word| !word.contains('='));
        word.ok_or_else(|| place.malformed(format!("{keyword} has no {what}")))
    };
    let name = if *has_name { positional("name")? } else { "" };
    let mut item = Item::new(place, Form::Section, keyword, name);
    if *has_agent {
        let agent = Item::new(place, Form::Attribute, "agent", positional("agent")?);
        item.children.push(agent);
    }
    for word in words {
        let pair = word.split_once('=').filter(|(key, _)| !key.is_empty());
        let message = || format!("the arguments of {keyword} must have the form key=value");
        let (key, value) = pair.ok_or_else(|| place.malformed(message()))?;
        item.children
            .push(Item::new(place, Form::Setting, key, value));
    }
    Ok(item)
}

fn option(line: &str, place: Place) -> Result<Item, Malformed> {
    let is_legal = |c: char| c.is_ascii_alphanumeric() || "_-".contains(c);
    let (key, value) = line.split_once('=').unwrap_or_default();
    let (key, value) = (
        key.trim(),
        value.split('#').next().unwrap_or_default().trim(),
    );
    if key.is_empty() || value.is_empty() || !key.chars().all(is_legal) {
        let message =
            "expected `option=value` or a directive such as `device`; is this a dlm.conf?";
        return Err(place.malformed(message));
    }
    Ok(Item::new(place, Form::Setting, key, value))
}
