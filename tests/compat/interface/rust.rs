// SPDX-License-Identifier: GPL-2.0-only
//! Extracts public items from Rust source. It relies on the indentation that rustfmt produces.

/// The signature at the start of `text`, on one line and without parameter names.
fn signature(text: &str) -> String {
    let head = text.split('{').next().unwrap().replace('(', "( ");
    let words = head.split_whitespace().filter(|word| !word.ends_with(':'));
    let line = Vec::from_iter(words).join(" ");
    line.replace("( ", "(").replace(", )", ")")
}

/// The symbols that `list` (exports.c) exports, each with its signature in `source`.
pub(super) fn exports(list: &str, source: &str) -> Vec<String> {
    let lines = list.lines().filter(|line| line.starts_with("EXPORT"));
    let names = lines.map(|line| line.split(['(', ',']).nth(1).unwrap());
    let definition = |name| {
        let at = source.find(&format!("fn {name}(")).expect(name);
        let text = source[at..].split(") is ").next().unwrap();
        let is_whole = text.contains('{');
        signature(text).replace("kernel::ffi::", "") + if is_whole { "" } else { ")" }
    };
    // The macro `posix!` has the parameters that the `dlm_posix_*` functions share.
    names.chain(["$name"]).map(definition).collect()
}

/// A statement about one item of a module.
pub(super) struct Fact {
    /// The name of the item; for a field, variant or method, that of its type.
    pub(super) item: String,
    pub(super) text: String,
}

/// The name that a line such as `pub const fn new(` or `impl<T> Foo<T>` ends its keywords with.
fn declared(line: &str) -> &str {
    let line = line.split(['(', ':', '=']).next().unwrap();
    let line = line
        .split_once("> ")
        .filter(|_| line.starts_with("impl<"))
        .map_or(line, |it| it.1);
    line.split('<')
        .next()
        .unwrap()
        .split_whitespace()
        .next_back()
        .unwrap_or("")
}

/// A source file up to its unit tests.
pub(super) fn without_tests(source: &str) -> &str {
    source.split("#[cfg(test)]\nmod tests {").next().unwrap()
}

/// Types, fields, variants, constants, functions, re-exports and implemented traits.
pub(super) fn items(source: &str) -> Vec<Fact> {
    let source = without_tests(source);
    let mut facts = traits(source);
    let (mut owner, mut variant, mut rest) = ("", "", source);
    while let Some((line, next)) = rest.split_once('\n') {
        let item = line.trim().trim_end_matches([' ', '{', ',', ';']);
        let depth = (line.len() - line.trim_start().len()) / 4;
        if depth == 0 && !item.is_empty() {
            owner = if line.ends_with('{') { item } else { "" };
        }
        let name = owner.rsplit(' ').next().unwrap();
        let is_member = item.starts_with(char::is_alphabetic) && depth > 0;
        let mut subject = declared(if depth == 0 { item } else { owner });
        let mut texts = Vec::new();
        if owner.starts_with("macro_rules!") {
            // Its items count where it is used.
        } else if item.starts_with("pub ") && item.contains("fn ") {
            let name = if depth == 0 { "" } else { name };
            texts.push(format!("{name} {}", signature(rest)).trim().to_owned());
        } else if item.starts_with("fn ") && item.split('(').next().unwrap().contains(", ") {
            texts.extend(calls(rest).map(|call| format!("{name} {call}")));
        } else if item.starts_with("pub use ") {
            subject = item.rsplit("::").next().unwrap();
            texts.push(format!("pub use {subject}"));
        } else if item.starts_with("pub ") && depth == 0 {
            texts.push(without_private_fields(item).to_owned());
        } else if item.starts_with("pub const ") {
            texts.push(format!("{name} {}", item.split(" =").next().unwrap()));
        } else if item.starts_with("pub ") && owner.starts_with("pub struct") {
            texts.push(format!("{name} {item}"));
        } else if is_member && owner.starts_with("pub enum") {
            if depth == 1 {
                variant = item;
                texts.push(format!("{name}::{item}"));
            } else if item.split(' ').next().unwrap().ends_with(':') && line.ends_with(',') {
                texts.push(format!("{name}::{variant} {item}"));
            }
        }
        let item = || subject.to_owned();
        facts.extend(texts.into_iter().map(|text| Fact { item: item(), text }));
        rest = next;
    }
    facts
}

/// Removes the fields from the declaration of a tuple struct that has no public ones.
fn without_private_fields(fact: &str) -> &str {
    let split = fact.split_once('(');
    let split =
        split.filter(|(head, fields)| head.contains("pub struct ") && !fields.contains("pub "));
    split.map_or(fact, |(head, _)| head)
}

/// The two functions that the library's macro `calls!` makes of `fn a, a_async(..) -> T = ..`.
fn calls(text: &str) -> [String; 2] {
    let head = signature(text.split("= |").next().unwrap());
    let (names, rest) = head.trim_start_matches("fn ").split_once('(').unwrap();
    let (blocking, not_blocking) = names.split_once(", ").unwrap();
    let (parameters, output) = rest.rsplit_once(") -> ").unwrap();
    [
        format!("pub fn {blocking}({parameters}, Option<Duration>) -> Result<{output}>"),
        format!("pub async fn {not_blocking}({parameters}) -> Result<{output}>"),
    ]
}

/// The traits of the public types, whether derived or implemented by hand.
fn traits(source: &str) -> Vec<Fact> {
    let is_type = |line: &&str| line.starts_with("pub struct ") || line.starts_with("pub enum ");
    let mut pairs = Vec::new();
    for text in source.split("\n#[derive(").skip(1) {
        let (list, rest) = text.split_once(")]\n").unwrap();
        let item = rest
            .lines()
            .find(|line| line.starts_with(char::is_alphabetic));
        if let Some(item) = item.filter(is_type) {
            pairs.extend(list.split(',').map(|name| (item, name.trim())));
        }
    }
    for line in source.lines().filter(|line| line.starts_with("impl")) {
        if let Some((head, item)) = line.split_once(" for ") {
            let end = if head.starts_with("impl<") { "> " } else { " " };
            pairs.push((item, head.split_once(end).unwrap().1));
        }
    }
    let named = |line| declared(str::trim_end_matches(line, [' ', '{', '}', ';']));
    let types = Vec::from_iter(source.lines().filter(is_type).map(named));
    let fact = |(item, path): (_, &str)| {
        let (item, name) = (named(item), path.rsplit("::").next().unwrap());
        (types.contains(&item) && !["", "Drop"].contains(&name)).then(|| Fact {
            item: item.to_owned(),
            text: format!("{item} is {name}"),
        })
    };
    pairs.into_iter().filter_map(fact).collect()
}
