// SPDX-License-Identifier: GPL-2.0-only
//! POSIX extended regular expressions, with which Pacemaker selects nodes and resources.

use regex_automata::nfa::thompson;
use regex_automata::nfa::thompson::pikevm::PikeVM;
use regex_automata::util::syntax;

/// Bounds the memory that nested counted repetitions can take.
const SIZE_MAX: usize = 1 << 20;

/// A compiled expression.
#[derive(Debug)]
pub(super) struct Pattern(PikeVM);

impl Pattern {
    /// `None` if the expression is invalid, or might mean something else to the C library.
    pub(super) fn new(pattern: &str) -> Option<Self> {
        if !is_portable(pattern) {
            return None;
        }
        let mut builder = PikeVM::builder();
        builder.syntax(syntax::Config::new().unicode(false).utf8(false));
        builder.thompson(
            thompson::Config::new()
                .utf8(false)
                .nfa_size_limit(Some(SIZE_MAX)),
        );
        builder.build(pattern).ok().map(Self)
    }

    /// Whether the expression matches any part of `name`, with regard to case.
    pub(super) fn is_match(&self, name: &str) -> bool {
        self.0.is_match(&mut self.0.create_cache(), name)
    }
}

/// Rejects what the two dialects read differently: `\d` is a `d` in POSIX, for example.
fn is_portable(pattern: &str) -> bool {
    let different = ["(?", "+?", "}?", "&&", "~~"];
    if different.iter().any(|part| pattern.contains(part)) {
        return false;
    }
    let mut rest = pattern;
    while let Some(start) = rest.find(['\\', '[']) {
        let after = &rest[start + 1..];
        let next = if rest[start..].starts_with('[') {
            after_class(after)
        } else {
            after.strip_prefix(|c: char| ".[]()*+?{}|^$\\-wW".contains(c))
        };
        match next {
            Some(next) => rest = next,
            None => return false,
        }
    }
    true
}

/// The text after a bracket expression, given the text after its `[`.
fn after_class(class: &str) -> Option<&str> {
    let class = class.strip_prefix('^').unwrap_or(class);
    let mut rest = class.strip_prefix(']').unwrap_or(class);
    loop {
        let (plain, tail) = rest.split_at(rest.find(['\\', '[', ']'])?);
        if plain.contains("--") {
            return None;
        }
        if let Some(after) = tail.strip_prefix(']') {
            return Some(after);
        }
        rest = tail.strip_prefix("[:")?.split_once(":]")?.1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_in_posix_or_are_refused() {
        for (pattern, expected) in [
            ("n.*", Some(true)),
            ("ode", Some(true)),
            ("^ode", Some(false)),
            ("NODE", Some(false)),
            (r"^(web|node)-[[:digit:]]{2}\.lab$", Some(true)),
            ("node-[^1]", Some(false)),
            (r"node-\d+", None),
            (r"node-[\d]", None),
            ("(?i)NODE", None),
            ("node-(", None),
            ("node-[", None),
            ("((.{999}){999}){999}", None),
        ] {
            let found = Pattern::new(pattern).map(|pattern| pattern.is_match("node-12.lab"));
            assert_eq!(found, expected, "{pattern}");
        }
    }
}
