// SPDX-License-Identifier: GPL-2.0-only
//! The report of a test run: each step with its count and time, and the sum in the last line,
//! `N passed, N failed`.

use std::path::Path;
use std::process::Command;
use std::time::Duration;
use std::time::Instant;

use anyhow::Result;
use anyhow::bail;

use crate::run;
use crate::step::seconds;

/// How many tests have passed and failed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Tally {
    pub(crate) passed: u64,
    pub(crate) failed: u64,
    /// The line that said so, for each that failed, and the first lines of a scenario's evidence.
    failures: Vec<String>,
    /// How many more indented lines belong to the last of `failures`.
    evidence_left: usize,
}

impl Tally {
    fn add(&mut self, other: Tally) {
        self.passed += other.passed;
        self.failed += other.failed;
        self.failures.extend(other.failures);
    }
}

/// Lines of a failed scenario's evidence that are repeated at the end, where people look first.
const EVIDENCE_LINES: usize = 20;

/// The steps that ran so far.
#[derive(Debug, Default)]
pub(crate) struct Report {
    total: Tally,
    times: Vec<(String, Duration)>,
    failures: Vec<String>,
}

impl Report {
    /// Runs a step that counts its own tests; one that counts nothing is one test. True if it
    /// passed.
    pub(crate) fn step(&mut self, name: &str, work: impl FnOnce(&mut Tally) -> Result<()>) -> bool {
        eprintln!("== {name}");
        let begin = Instant::now();
        let mut tally = Tally::default();
        let result = work(&mut tally);
        if tally == Tally::default() {
            tally.passed = u64::from(result.is_ok());
        }
        if let Err(error) = &result {
            eprintln!("{name}: {error:#}");
            tally.failed = tally.failed.max(1);
            self.failures.push(name.to_owned());
        }
        let (passed, failed, time) = (tally.passed, tally.failed, begin.elapsed());
        eprintln!(
            "== {name}: {passed} passed, {failed} failed ({})",
            seconds(time)
        );
        self.times.push((name.to_owned(), time));
        self.total.add(tally);
        result.is_ok()
    }

    /// The numbers of passed and failed tests.
    pub(crate) fn counts(&self) -> (u64, u64) {
        (self.total.passed, self.total.failed)
    }

    /// Whether no step has failed.
    pub(crate) fn is_passed(&self) -> bool {
        self.failures.is_empty()
    }

    /// Counts tests that have passed in an earlier run.
    pub(crate) fn add_earlier(&mut self, passed: u64) {
        self.total.passed += passed;
    }

    /// Appends the steps of another report.
    pub(crate) fn merge(&mut self, other: Report) {
        self.total.add(other.total);
        self.times.extend(other.times);
        self.failures.extend(other.failures);
    }

    /// Prints the time of each step, the failed tests and the last line; fails if a step did.
    pub(crate) fn close(self) -> Result<()> {
        let total = (
            "total".to_owned(),
            self.times.iter().map(|(_, time)| *time).sum(),
        );
        for (name, time) in self.times.iter().chain([&total]) {
            let secs = time.as_secs();
            println!("{:>4}:{:02}  {name}", secs / 60, secs % 60);
        }
        let Tally {
            passed,
            failed,
            failures,
            ..
        } = self.total;
        failures.iter().for_each(|line| println!("{line}"));
        println!("{passed} passed, {failed} failed");
        if !self.failures.is_empty() {
            bail!("failed: {}", self.failures.join(", "));
        }
        Ok(())
    }
}

/// Runs a command whose output is shown and counted.
pub(crate) fn counted(command: &mut Command, tally: &mut Tally) -> Result<()> {
    let name = Path::new(command.get_program()).display().to_string();
    run::each_line(&name, command, |line| {
        println!("{line}");
        count(line, tally);
    })
}

/// Adds what a line of `cargo test` or a scenario's verdict says.
fn count(line: &str, tally: &mut Tally) {
    let evidence_left = std::mem::take(&mut tally.evidence_left);
    if line.starts_with("    ") && evidence_left > 0 {
        tally.evidence_left = evidence_left - 1;
        tally.failures.push(line.to_owned());
    } else if line.starts_with("PASS ") {
        tally.passed += 1;
    } else if line.starts_with("FAIL ") {
        tally.failed += 1;
        tally.evidence_left = EVIDENCE_LINES;
        tally.failures.push(line.to_owned());
    } else if line.starts_with("test ") && line.ends_with(" FAILED") {
        tally.failures.push(line.to_owned());
    } else if let Some(rest) = line.strip_prefix("test result: ") {
        let words: Vec<&str> = rest.split_whitespace().collect();
        for pair in words.windows(2) {
            match (pair[0].parse::<u64>(), pair[1]) {
                (Ok(number), "passed;") => tally.passed += number,
                (Ok(number), "failed;") => tally.failed += number,
                _ => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_of_both_kinds_are_counted() {
        let mut tally = Tally::default();
        for line in [
            "test result: ok. 12 passed; 0 failed; 1 ignored; 0 measured; 0 filtered out",
            "test result: FAILED. 3 passed; 2 failed; 0 ignored; 0 measured; 0 filtered out",
            "PASS boot@uml 3.4s (boot 1.2)",
            "FAIL boot@qemu 12.0s: n1",
            "    n1.console: why",
            "test seeds::storms ... FAILED",
            "    of nobody",
            "a line that says PASS somewhere",
        ] {
            count(line, &mut tally);
        }
        assert_eq!(
            tally,
            Tally {
                passed: 16,
                failed: 3,
                failures: vec![
                    "FAIL boot@qemu 12.0s: n1".to_owned(),
                    "    n1.console: why".to_owned(),
                    "test seeds::storms ... FAILED".to_owned(),
                ],
                evidence_left: 0,
            }
        );
    }

    #[test]
    fn step_without_a_count_is_one_test() {
        let mut report = Report::default();
        report.step("good", |_| Ok(()));
        report.step("bad", |_| bail!("no"));
        report.step("counted", |tally| {
            tally.passed = 5;
            bail!("ended badly")
        });
        assert_eq!((report.total.passed, report.total.failed), (6, 2));
        assert_eq!(report.failures, ["bad", "counted"]);
        assert!(report.close().is_err());
    }
}
