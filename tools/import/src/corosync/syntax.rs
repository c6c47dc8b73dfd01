// SPDX-License-Identifier: GPL-2.0-only
//! The syntax of corosync.conf: `name {`, `key: value`, `}`, and comments that start with `#`.

use crate::document::Form;
use crate::document::Item;
use crate::source::Malformed;
use crate::source::Origin;
use crate::source::decode;

/// Far deeper than any real file; it bounds the recursion over the tree.
const DEPTH_MAX: usize = 32;

/// corosync takes the byte 0xa0, a no-break space in Latin-1, for a space. After ASCII, that byte
/// is no part of a character in UTF-8.
fn with_plain_spaces(bytes: &[u8]) -> Vec<u8> {
    let mut last = b' ';
    let replace = |byte: &u8| {
        last = if *byte == 0xa0 && last.is_ascii() {
            b' '
        } else {
            *byte
        };
        last
    };
    bytes.iter().map(replace).collect()
}

pub(crate) fn parse(bytes: &[u8]) -> Result<Item, Malformed> {
    let text = decode(&with_plain_spaces(bytes), Origin::Corosync)?;
    let mut current = Item::new(Origin::Corosync.at(1), Form::Section, "the file", "");
    let mut outer: Vec<Item> = Vec::new();
    let is_blank = |rest: &str| rest.trim().is_empty() || rest.trim().starts_with('#');
    for (index, line) in text.lines().enumerate() {
        let (place, line) = (Origin::Corosync.at(index + 1), line.trim());
        if is_blank(line) {
            continue;
        }
        if let Some(rest) = line.strip_prefix('}') {
            let parent = outer.pop().filter(|_| is_blank(rest));
            let message = "a } must close a section, on a line of its own";
            let parent = parent.ok_or_else(|| place.malformed(message))?;
            let closed = std::mem::replace(&mut current, parent);
            current.children.push(closed);
        } else if let Some((name, rest)) = line.split_once('{') {
            let name = name.trim_end_matches(|c: char| c == ':' || c.is_whitespace());
            if name.is_empty() || !is_blank(rest) {
                return Err(place.malformed("a section starts with `name {` on a line of its own"));
            }
            if outer.len() == DEPTH_MAX {
                return Err(place.malformed("sections are nested too deeply"));
            }
            let opened = Item::new(place, Form::Section, name, "");
            outer.push(std::mem::replace(&mut current, opened));
        } else if let Some((key, value)) = line.split_once(':').filter(|(key, _)| !key.is_empty()) {
            let setting = Item::new(place, Form::Setting, key.trim(), value.trim());
            current.children.push(setting);
        } else {
            let message = "expected `section {`, `key: value` or `}`; is this a corosync.conf?";
            return Err(place.malformed(message));
        }
    }
    if !outer.is_empty() {
        let name = &current.name;
        let message = format!("the section {name:?} is not closed; is the file truncated?");
        return Err(current.place.malformed(message));
    }
    if current.sections().next().is_none() {
        let message = "there is no section; is this a corosync.conf?";
        return Err(current.place.malformed(message));
    }
    Ok(current)
}
