// SPDX-License-Identifier: GPL-2.0-only
//! Counts tests, for the last line of a run: `N passed, N failed`.

use anyhow::Result;
use anyhow::ensure;

/// How many tests have passed and failed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Tally {
    pub(crate) passed: u64,
    pub(crate) failed: u64,
}

impl Tally {
    /// Counts the results of test programs and scenarios in a command's output. A command that
    /// prints none is one test, and a failed command has at least one failure.
    pub(crate) fn of_output(text: &str, is_success: bool) -> Tally {
        let count = |verdict: &str, word: &str| {
            let of_line = |line: &str| match line.strip_prefix("test result: ") {
                Some(rest) => rest.split_once(word)?.0.rsplit(' ').next()?.parse().ok(),
                None => line.starts_with(verdict).then_some(1),
            };
            text.lines().filter_map(of_line).reduce(u64::saturating_add)
        };
        Tally {
            passed: count("PASS ", " passed;").unwrap_or(is_success.into()),
            failed: count("FAIL ", " failed;")
                .unwrap_or(0)
                .max((!is_success).into()),
        }
    }

    pub(crate) fn add(&mut self, other: Tally) {
        self.passed += other.passed;
        self.failed += other.failed;
    }

    /// Prints and counts the result of one check.
    pub(crate) fn check(&mut self, name: &str, result: Result<()>) {
        self.add(Tally::of_output("", result.is_ok()));
        match result {
            Ok(()) => println!("PASS {name}"),
            Err(error) => println!("FAIL {name}: {error:#}"),
        }
    }

    /// Prints the last line; fails if a test has failed.
    pub(crate) fn close(self) -> Result<()> {
        println!("{} passed, {} failed", self.passed, self.failed);
        ensure!(self.failed == 0, "see the failures above");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_of_all_kinds_are_counted() {
        let mixed = "test result: ok. 12 passed; 0 failed; 1 ignored\n\
                     test result: FAILED. 3 passed; 2 failed; 0 ignored\n\
                     PASS boot@uml 3.4s\nFAIL boot@qemu 12.0s: n1\na line that says PASS somewhere";
        for (text, is_success, passed, failed) in [
            (mixed, false, 16, 3),
            ("", true, 1, 0),
            ("", false, 0, 1),
            ("test result: ok. 5 passed; 0 failed;", false, 5, 1),
        ] {
            assert_eq!(Tally::of_output(text, is_success), Tally { passed, failed });
        }
    }
}
