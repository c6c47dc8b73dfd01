// SPDX-License-Identifier: GPL-2.0-only
//! The kernel series that the module supports.
//!
//! The kernel's Rust interface changes between series without notice, so a series is listed only
//! after the tests have passed on it. docs/testing.md has the steps to add one.

use std::fmt;
use std::path::Path;
use std::str::FromStr;

/// The supported series, oldest first.
pub(crate) const SUPPORTED: [Series; 2] = [Series::new(7, 2), Series::new(7, 3)];

/// The newest supported series.
pub(crate) const NEWEST: Series = SUPPORTED[SUPPORTED.len() - 1];

/// A kernel series, such as 7.3.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Series {
    major: u32,
    minor: u32,
}

impl Series {
    /// The series `major.minor`.
    pub(crate) const fn new(major: u32, minor: u32) -> Series {
        Series { major, minor }
    }

    /// The series of a release such as `7.2.12+deb13-amd64`.
    pub(crate) fn of_release(release: &str) -> Option<Series> {
        let mut numbers = release.split(|c: char| !c.is_ascii_digit()).map(str::parse);
        Some(Series::new(numbers.next()?.ok()?, numbers.next()?.ok()?))
    }

    /// Whether the tests have passed on this series.
    pub(crate) fn is_supported(self) -> bool {
        SUPPORTED.contains(&self)
    }

    /// The error for a failed build of `what`, if this series is unsupported.
    pub(crate) fn unsupported(self, what: &str, log: &Path) -> Option<anyhow::Error> {
        (!self.is_supported()).then(|| {
            anyhow::anyhow!(
                "{what} failed on kernel {self}, which this version of Conclave does not support \
                 (it supports {}); update Conclave, or port it as docs/testing.md describes, \
                 starting from the errors in {}",
                joined(" and "),
                log.display()
            )
        })
    }
}

impl fmt::Display for Series {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}.{}", self.major, self.minor)
    }
}

impl FromStr for Series {
    type Err = String;

    fn from_str(text: &str) -> Result<Series, String> {
        Series::of_release(text)
            .filter(|series| series.to_string() == text)
            .ok_or_else(|| format!("expected a kernel series, such as {}", joined(" or ")))
    }
}

/// The supported series with `separator` between them: `7.2 or 7.3`.
pub(crate) fn joined(separator: &str) -> String {
    SUPPORTED.map(|series| series.to_string()).join(separator)
}

/// A regular expression that matches the releases of the supported series.
pub(crate) fn pattern() -> String {
    format!("^({})[.]", joined("|").replace('.', "[.]"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_series_is_two_numbers_and_sorts_numerically() {
        assert_eq!("7.3".parse(), Ok(Series::new(7, 3)));
        assert!(Series::new(7, 10) > Series::new(7, 9));
        for wrong in ["7", "7.3.4", "7-3", "new", ""] {
            assert!(wrong.parse::<Series>().is_err(), "{wrong}");
        }
        let series = Series::of_release("7.2.12+deb13-amd64");
        assert_eq!(series, Some(Series::new(7, 2)));
    }
}
