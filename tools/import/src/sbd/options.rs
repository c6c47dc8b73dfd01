// SPDX-License-Identifier: GPL-2.0-only
//! Splits sbd's command line, the value of `SBD_OPTS`, as getopt(3) does.

use crate::document::Form;
use crate::document::Item;

/// The options that take an argument.
const WITH_ARGUMENT: &str = "CFISdnprstw12345";

/// One setting for each option, with a name like `-d`. Any other word becomes a name.
pub(super) fn parse(line: &Item) -> Vec<Item> {
    let words = line.peek().split_whitespace();
    let mut words = words.map(|word| word.trim_matches(['"', '\'']));
    let mut items = Vec::new();
    let mut add = |name: &str, value| items.push(Item::new(line.place, Form::Setting, name, value));
    while let Some(word) = words.next() {
        let letters = word.strip_prefix('-');
        let Some(letters) = letters.filter(|it| !it.is_empty() && !it.starts_with('-')) else {
            add(word, "");
            continue;
        };
        let mut letters = letters.chars();
        while let Some(letter) = letters.next() {
            let name = format!("-{letter}");
            if !WITH_ARGUMENT.contains(letter) {
                add(&name, "");
                continue;
            }
            let attached = Some(letters.as_str()).filter(|rest| !rest.is_empty());
            match attached.or_else(|| words.next()) {
                Some(argument) => add(&name, argument),
                None => add(&format!("{name} without an argument"), ""),
            }
            break;
        }
    }
    items
}
