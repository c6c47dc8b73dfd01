// SPDX-License-Identifier: GPL-2.0-only
//! Extracts the interface of the Python module from its type stubs.

/// The exported names, and the classes with their bases, constants and methods.
pub(super) fn stubs(text: &str) -> Vec<String> {
    let code = String::from_iter(text.split("\"\"\"").step_by(2));
    let (_, all) = code.split_once("__all__ = [").unwrap();
    let all = all.split(']').next().unwrap().split('"').skip(1).step_by(2);
    let mut facts = Vec::from_iter(all.map(|name| format!("exports {name}")));
    let (mut class, mut is_property, mut rest) = ("", false, code.as_str());
    while let Some((line, next)) = rest.split_once('\n') {
        if let Some(head) = line.strip_prefix("class ") {
            class = head.split(['(', ':']).next().unwrap();
            facts.push(format!("class {}", head.split(':').next().unwrap()));
        } else if line.trim_start().starts_with("def ") {
            let kind = if is_property { "property" } else { "def" };
            let each = function(rest.trim_start().trim_start_matches("def "));
            facts.extend(each.iter().map(|fact| format!("{kind} {class}.{fact}")));
        } else if line.contains(": ClassVar[") {
            facts.push(format!("{class}.{}", line.trim()));
        }
        is_property = line.trim() == "@property";
        rest = next;
    }
    facts
}

/// Whether a fact is about a name with one leading underscore, which no program may use.
pub(super) fn is_private(fact: &str) -> bool {
    let subject = fact
        .strip_prefix("Python: ")
        .and_then(|it| it.split(' ').nth(1));
    let mut names = subject.unwrap_or_default().split('.');
    names.any(|name| name.starts_with('_') && !name.starts_with("__"))
}

/// Each parameter is a fact of its own, so a function can gain optional ones.
fn function(text: &str) -> Vec<String> {
    let (name, rest) = text.split_once('(').unwrap();
    let (parameters, rest) = rest.split_once(") -> ").unwrap();
    let mut facts = vec![format!("returns {}", rest.split(':').next().unwrap())];
    let (mut required, mut is_positional) = (0, true);
    let parameters = parameters.split(',').map(str::trim).enumerate();
    for (position, parameter) in parameters {
        is_positional &= !parameter.starts_with('*');
        // `self` and `cls` have no type.
        if parameter.contains(':') {
            required += usize::from(!parameter.contains('=') && !parameter.starts_with('*'));
            facts.push(format!("takes {parameter}"));
            facts.extend(is_positional.then(|| format!("takes at {position} {parameter}")));
        }
    }
    facts.push(format!("requires {required} arguments"));
    facts.iter().map(|fact| format!("{name} {fact}")).collect()
}
