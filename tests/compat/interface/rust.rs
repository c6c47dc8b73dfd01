// SPDX-License-Identifier: GPL-2.0-only
//! Extracts public items from Rust source. It relies on the indentation that rustfmt produces.

/// The signature at the start of `text`, on one line and without parameter names.
fn signature(text: &str) -> String {
    let head = text.split('{').next().unwrap().replace('(', "( ");
    let words = head.split_whitespace().filter(|word| !word.ends_with(':'));
    let line = Vec::from_iter(words).join(" ");
    line.replace("( ", "(").replace(", )", ")")
}

/// The symbols that the module exports, each with its signature.
pub(super) fn exports(source: &str) -> Vec<String> {
    let (_, names) = source.split_once("\nexport_symbol_gpl!(").unwrap();
    let names = names.split(')').next().unwrap().split(',').map(str::trim);
    let definition = |name| {
        let at = source.find(&format!("fn {name}(")).expect(name);
        let text = source[at..].split(") is ").next().unwrap();
        let is_whole = text.contains('{');
        signature(text).replace("kernel::ffi::", "") + if is_whole { "" } else { ")" }
    };
    let names = names.filter(|name| !name.is_empty());
    // The macro `posix!` has the parameters that the `dlm_posix_*` functions share.
    names.chain(["$name"]).map(definition).collect()
}

/// Types, fields, variants, constants, functions and re-exports.
pub(super) fn items(source: &str) -> Vec<String> {
    let source = source.split("#[cfg(test)]").next().unwrap();
    let mut facts = Vec::new();
    let (mut owner, mut variant, mut rest) = ("", "", source);
    while let Some((line, next)) = rest.split_once('\n') {
        let item = line.trim().trim_end_matches([' ', '{', ',', ';']);
        let depth = (line.len() - line.trim_start().len()) / 4;
        if depth == 0 && !item.is_empty() {
            owner = if line.ends_with('{') { item } else { "" };
        }
        let name = owner.rsplit(' ').next().unwrap();
        let is_member = item.starts_with(char::is_alphabetic) && depth > 0;
        if item.starts_with("pub ") && item.contains("fn ") {
            let name = if depth == 0 { "" } else { name };
            facts.push(format!("{name} {}", signature(rest)).trim().to_owned());
        } else if item.starts_with("pub use ") {
            facts.push(format!("pub use {}", item.rsplit("::").next().unwrap()));
        } else if item.starts_with("pub ") && depth == 0 {
            facts.push(item.to_owned());
        } else if item.starts_with("pub ") && owner.starts_with("pub struct") {
            facts.push(format!("{name} {item}"));
        } else if is_member && owner.starts_with("pub enum") {
            if depth == 1 {
                variant = item;
                facts.push(format!("{name}::{item}"));
            } else if item.split(' ').next().unwrap().ends_with(':') && line.ends_with(',') {
                facts.push(format!("{name}::{variant} {item}"));
            }
        }
        rest = next;
    }
    facts
}
