// SPDX-License-Identifier: GPL-2.0-only
//! The reason why a request cannot succeed now.

#[derive(Debug)]
pub(crate) struct Obstacle {
    pub(crate) text: String,
    /// Waiting would not help.
    pub(crate) is_final: bool,
}

/// The request keeps waiting. The text becomes its error if it times out.
pub(crate) fn wait<T>(text: impl Into<String>) -> Result<T, Obstacle> {
    Err(Obstacle {
        text: text.into(),
        is_final: false,
    })
}

/// The request fails at once.
pub(crate) fn refuse<T>(text: impl Into<String>) -> Result<T, Obstacle> {
    Err(Obstacle {
        text: text.into(),
        is_final: true,
    })
}

/// Combines checks. A final obstacle comes before any other.
pub(crate) fn all(checks: impl Iterator<Item = Result<(), Obstacle>>) -> Result<(), Obstacle> {
    let obstacles = checks.filter_map(Result::err);
    match obstacles.min_by_key(|obstacle| !obstacle.is_final) {
        Some(obstacle) => Err(obstacle),
        None => Ok(()),
    }
}

/// The answer to a request with this result; `None` if it keeps waiting.
pub(crate) fn answer(
    result: Result<(), Obstacle>,
    has_timed_out: bool,
) -> Option<Result<(), String>> {
    match result {
        Ok(()) => Some(Ok(())),
        Err(obstacle) if obstacle.is_final || has_timed_out => Some(Err(obstacle.text)),
        Err(_) => None,
    }
}
