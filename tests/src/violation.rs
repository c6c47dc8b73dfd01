// SPDX-License-Identifier: GPL-2.0-only
//! What the checkers report.

/// A rule was broken.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation(pub String);

impl std::fmt::Display for Violation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

/// A violation as a result.
pub(crate) fn broken<T>(what: String) -> Result<T, Violation> {
    Err(Violation(what))
}

/// Describes what is not at rest. That is checked after each event, so the text is made on demand.
pub(crate) type Unrest<'a> = Box<dyn FnOnce() -> String + 'a>;

pub(crate) fn why<'a>(text: impl FnOnce() -> String + 'a) -> Option<Unrest<'a>> {
    Some(Box::new(text))
}
